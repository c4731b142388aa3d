package resp

import (
	"bytes"
	"container/list"
	"slices"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// maxQueued limits the commands of a MULTI, and maxQueuedBytes what they weigh.
const (
	maxQueued      = 1 << 20
	maxQueuedBytes = 256 << 20
)

// multi is a transaction that gathers.
type multi struct {
	list     []queued
	bytes    int
	bad      bool // a command was refused
	running  bool
	caching  bool     // it came after CLIENT CACHING
	opened   []string // the databases that were opened for it
	opens    int      // how often that was done
	seen     []*db.DB // see forgetMissing
	grew     bool     // a command has run that needs space
	rerouted bool     // see refuseSplit
	abort    error    // why what has run of it is to be taken back

	watchedIn []string // These databases had a WATCH before EXEC.
	colocated bool     // colocate has been called for it.

	postponed  []postponed
	replyBytes int // of EXEC, without theirs

	flushTarget string // FLUSHALL empties this database.
}

type queued struct {
	cmd *command
	a   [][]byte
}

// watch is a key that EXEC wants unchanged.
type watch struct {
	db      *db.DB
	key     string
	version uint64
	total   int // The watches up to this one take so many bytes.
}

func (c *conn) queue(cmd *command, a [][]byte) {
	m := c.multi
	copied := make([][]byte, len(a))
	for i := range a {
		copied[i] = bytes.Clone(a[i])
		m.bytes += len(a[i]) + 64
	}
	if len(m.list) == maxQueued || m.bytes > maxQueuedBytes {
		m.list, m.bad = nil, true
		c.fail("ERR transaction is too large")
		return
	}
	m.list = append(m.list, queued{cmd, copied})
	c.out = append(c.out, "+QUEUED\r\n"...)
}

func (c *conn) multiStart(_ *db.Tx, _ [][]byte) {
	if c.multi != nil {
		c.fail("ERR MULTI calls can not be nested")
		return
	}
	c.multi = &multi{caching: c.tracker != nil && c.tracker.caching}
	c.ok()
}

func (c *conn) discard(_ *db.Tx, _ [][]byte) {
	if c.multi == nil {
		c.fail("ERR DISCARD without MULTI")
		return
	}
	c.multi = nil
	c.forget()
	c.ok()
}

func (c *conn) watch(tx *db.Tx, a [][]byte) {
	if c.multi != nil {
		c.fail("ERR WATCH inside MULTI is not allowed")
		return
	}
	if !c.mayKeep(stateSize(a[1:], watchBytes)) {
		c.watched = []watch{{}} // A transaction that was sent without waiting for the reply must fail.
		return
	}
	for _, key := range a[1:] {
		tx.ForgetReads()
		c.watched = append(c.watched, watch{c.db.DB, string(key), tx.Version(db.None, key), c.watchedBytes() + 2*len(key) + watchBytes})
	}
	c.ok()
}

func (c *conn) unwatch(_ *db.Tx, _ [][]byte) {
	c.forget()
	c.ok()
}

// forget ends the watch of all keys.
func (c *conn) forget() {
	if c.far != nil && c.far.watching {
		c.leaveFar()
	}
	c.watched, c.watchedIn = nil, nil
}

func (c *conn) exec(_ *db.Tx, a [][]byte) {
	m := c.multi
	if m == nil {
		c.fail("ERR EXEC without MULTI")
		return
	}
	if m.bad {
		c.multi = nil
		c.forget()
		c.fail("EXECABORT Transaction discarded because of previous errors.")
		return
	}
	if c.tracker != nil {
		c.tracker.caching = m.caching
	}
	m.watchedIn, c.watchedIn = append(m.watchedIn, c.watchedIn...), nil
	if c.lostWatchElsewhere() && c.colocate(func(error) { c.exec(nil, a) }) { // The client's next try can then succeed.
		return
	}
	if c.far != nil {
		c.execRemote()
		return
	}
	c.execHere(func() { c.exec(nil, a) })
}

// wanted is what a blocked client waits for.
type wanted struct {
	db     *db.DB
	places []place
	try    func(tx *db.Tx) bool // answers if it can
	none   func()               // answers that there was nothing
	again  func()               // begins anew
	timer  *time.Timer
	bytes  int // see mayKeep

	startsOver bool // The command runs again as soon as the connection is not away.
}

// awaited is a key that clients wait for, as one kind of collection.
type awaited struct {
	key  string
	kind db.Kind
}

// place is a blocked client's place in the queue of a key.
type place struct {
	awaited
	element *list.Element
}

// waiting is what the loop knows of a database to whose changes it listens.
type waiting struct {
	feed    *db.Feed
	users   map[alias]struct{}     // who get its keyspace events
	clients map[awaited]*list.List // Each queue has the longest waiting *conn first.
	woken   bool
	retries bool // A timer will wake the loop.
	quit    chan struct{}
}

// alias is what a user has selected a database by.
type alias struct{ user, name string }

// block tries at once, and if there is nothing waits until one of the keys changes
// or the time is over. a are the arguments, which are kept.
func (c *conn) block(tx *db.Tx, a, keys [][]byte, timeout []byte, kind db.Kind, try func(*db.Tx) bool, none func()) {
	if wait, ok := c.timeout(timeout); ok {
		at := slices.IndexFunc(a, func(p []byte) bool { return len(p) > 0 && &p[0] == &timeout[0] })
		c.blockFor(tx, a, keys, wait, at, kind, try, none)
	}
}

// blockFor is block with a time that was read already from a[at]; 0 is for ever.
func (c *conn) blockFor(tx *db.Tx, a, keys [][]byte, wait time.Duration, at int, kind db.Kind, try func(*db.Tx) bool, none func()) {
	if try(tx) {
		return
	}
	if c.multi != nil && c.multi.running {
		none()
		return
	}
	if c.half || c.closed || c.leaving { // it has left already, and would wait for ever
		c.leave()
		return
	}
	size := stateSize(a, blockedArgBytes)
	if !c.mayKeep(size) {
		return
	}
	cloneAll(a)         // keys are among them
	c.parser.args = nil // they are ours now
	w := &wanted{db: c.db.DB, try: c.limitRetry(a, try), none: none, bytes: size}
	end := time.Now().Add(wait)
	w.again = func() {
		switch left := max(time.Until(end), time.Millisecond); {
		case wait == 0:
		case kind == db.Stream:
			a[at] = strconv.AppendInt(nil, left.Milliseconds(), 10)
		default:
			a[at] = strconv.AppendFloat(nil, left.Seconds(), 'f', 3, 64)
		}
		c.call(c.l.s.find(a[0]), a)
	}
	on := c.listen(tx, c.db.DB)
	for _, key := range keys {
		at := awaited{string(key), kind}
		queue := on.clients[at]
		if queue == nil {
			queue = list.New()
			on.clients[at] = queue
		}
		if last := queue.Back(); last == nil || last.Value != c { // The command may name a key twice.
			w.places = append(w.places, place{at, queue.PushBack(c)})
		}
	}
	c.wait = w
	if j := c.l.jobs.current; j != nil { // The notice precedes the reply, which may come before the job has been answered.
		j.swapOutput()
		defer j.swapOutput()
	}
	c.announceWait(a)
	if wait > 0 {
		w.timer = time.AfterFunc(wait, func() { c.l.post(func() { c.giveUp(w, w.none) }) })
	}
}

// timeout reads seconds, with a fraction.
func (c *conn) timeout(a []byte) (time.Duration, bool) {
	f, ok := parseFloat(a)
	switch {
	case !ok:
		c.fail("ERR timeout is not a float or out of range")
		return 0, false
	case f < 0:
		c.fail("ERR timeout is negative")
		return 0, false
	case f > 1e9:
		c.fail("ERR timeout is out of range")
		return 0, false
	}
	return time.Duration(f * float64(time.Second)), true
}

// giveUp answers a client that still waits for w, and lets it go on.
func (c *conn) giveUp(w *wanted, answer func()) {
	if c.wait != w || c.closed {
		return
	}
	c.unblock()
	c.join()
	from := c.end()
	if answer(); c.silent {
		c.truncate(from)
	}
	c.l.again = append(c.l.again, c)
}

// startOver has goOn run a blocked client's command again. That must not happen while the connection is away, because
// the command may go away too.
func (c *conn) startOver() {
	if !c.wait.startsOver {
		c.wait.startsOver, c.l.again = true, append(c.l.again, c)
	}
}

// unblock ends the client's wait.
func (c *conn) unblock() {
	w := c.wait
	if w == nil {
		c.endRemoteWait()
		return
	}
	c.wait = nil
	if w.timer != nil {
		w.timer.Stop()
	}
	on := c.l.blocked[w.db]
	for _, p := range w.places {
		queue := on.clients[p.awaited]
		if queue.Remove(p.element); queue.Len() == 0 {
			delete(on.clients, p.awaited)
		}
	}
}

// listen makes the loop hear of the changes of the selected database, in a turn of it.
func (c *conn) listen(tx *db.Tx, d *db.DB) *waiting {
	l, as := c.l, alias{c.user, c.dbName}
	on := l.blocked[d]
	if on != nil {
		on.users[as] = struct{}{}
		return on
	}
	on = &waiting{feed: tx.Listen(), users: map[alias]struct{}{as: {}}, clients: make(map[awaited]*list.List), quit: make(chan struct{})}
	l.blocked[d] = on
	l.wg.Go(func() {
		for {
			select {
			case <-on.quit:
				return
			case <-on.feed.C:
				l.post(func() { on.woken = true })
			}
		}
	})
	return on
}

// serveBlocked looks after databases that others have changed, and stops listening
// to those of which nobody wants to know.
func (l *loop) serveBlocked() {
	for d, on := range l.blocked {
		if d.Err() == nil && (on.woken || len(on.clients) == 0 && l.s.events == "") && l.tryTurn(d) == nil {
			l.lookAgain(on) // Another client may hold the lock for long.
			continue
		}
		if d.Err() != nil {
			for _, queue := range on.clients { // nothing was done for them, and they may wait elsewhere
				for e := queue.Front(); e != nil; e = e.Next() {
					e.Value.(*conn).startOver()
				}
			}
		} else if on.woken && l.enter(d) {
			l.serve(d)
		}
		on.woken = false
		if len(on.clients) == 0 && (l.s.events == "" || d.Err() != nil) {
			if d.Err() == nil && l.enter(d) {
				l.tx.Forget(on.feed)
			}
			close(on.quit)
			delete(l.blocked, d)
		}
	}
}

// serve answers blocked clients whose keys have changed, the longest waiting first.
// The loop has the database's turn.
func (l *loop) serve(d *db.DB) {
	on := l.blocked[d]
	for {
		events, lost := on.feed.Take()
		if len(events) == 0 && !lost {
			return
		}
		l.sources[0] = d
		for as := range on.users {
			if l.s.permits(as, d) {
				l.s.keyspace(as, events)
			} else {
				delete(on.users, as)
			}
		}
		l.sources[0] = nil
		if lost {
			for at := range on.clients {
				events = append(events, db.Event{Key: at.key})
			}
		}
		for _, e := range events {
			for _, kind := range [...]db.Kind{db.List, db.ZSet, db.Stream} {
				if at := (awaited{e.Key, kind}); on.clients[at] != nil {
					l.serveQueue(d, at, on.clients[at])
				}
			}
		}
	}
}

// serveQueue answers the clients that wait for a key, until that is empty.
func (l *loop) serveQueue(d *db.DB, at awaited, queue *list.List) {
	for e := queue.Front(); e != nil; {
		c := e.Value.(*conn)
		if e = e.Next(); c.wait == nil || c.wait.startsOver {
			continue
		}
		l.tx.Unit()
		if at.kind != db.Stream { // whose readers want to know when it is gone
			if n, err := l.tx.Len(at.kind, []byte(at.key)); n == 0 || err != nil {
				return
			}
		}
		c.join()
		from := c.end()
		if !c.wait.try(l.tx) {
			continue
		}
		c.uses(d)
		c.wrote = true
		if c.silent {
			c.truncate(from)
		}
		c.unblock()
		l.again = append(l.again, c)
	}
}

// seconds is for INFO and the like.
func seconds(d time.Duration) string { return strconv.FormatInt(int64(d/time.Second), 10) }
