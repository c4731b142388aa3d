package resp

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/mux"
	"github.com/atollstore/atoll/internal/medium/db"
)

const (
	readSize  = 64 << 10
	partAfter = 2 * time.Millisecond // a round that takes longer to be durable leaves the loop
	syncLimit = 30 * time.Second     // and after this the clients are told that nobody knows

	gatherFor  = 2 * time.Millisecond  // how long a round may stay open for more clients
	forwardFor = time.Millisecond      // and requests to a remote primary may wait for more
	gatherGap  = 50 * time.Microsecond // and how long without any coming; up to 4 times that where syncs are slow
)

// loop serves connections in rounds. Fields are used by the goroutine that leads.
type loop struct {
	s      *Server
	poller Poller
	buf    []byte

	conns map[int]*conn
	again []*conn // have more input than they could use in their last round
	round *round

	overlapped int    // overlapped counts the writes of the rounds that finishApart waits for.
	scout      parser // scout reads ahead for prefetch.

	unflushed []*mux.Link // The loop has queued bytes on these links.
	gathering bool        // Those bytes include a request that should wait for others (gatherForwarded).

	answered   []*conn // since the last round was gathered
	answeredAt time.Time
	patience   time.Duration // for them: less than gatherFor where syncs are quick

	at *db.DB // whose turn the loop has, if any
	tx *db.Tx
	// beside are the turns of more databases, while an EXEC runs.
	beside []heldTurn
	// owing are connections that are away and were told of a database in this round.
	owing []*conn
	// sources are the databases that the message being published may tell of.
	sources [2]*db.DB

	monitors map[*conn]struct{}
	tracking tracking

	jobs    jobs
	backlog backlog
	threads threads
	blocked map[*db.DB]*waiting
	reads   chan func() // to free readers, who end when it is closed

	posted struct {
		sync.Mutex
		list []func()
		done bool
	}
	leading atomic.Uint64 // the sync that the leader waits for; 0 if for none
	parting sync.Mutex    // keeps the old leader in wg until part has started the next
	syncs   uint64
	timer   *time.Timer
	reaper  *time.Timer
	now     time.Time // when the round began
	wg      sync.WaitGroup

	stop         bool // see beginStop
	stopPatience time.Duration
	stopTimer    *time.Timer
}

// round is what happened since the last replies left.
type round struct {
	conns []*conn
	marks []mark
	// writes counts the commands that may have changed something.
	writes int
}

type mark struct {
	db *db.DB
	m  db.Mark
}

type heldTurn struct {
	db *db.DB
	tx *db.Tx
}

// note makes the round wait for a mark.
func (r *round) note(m mark) {
	for i := range r.marks {
		if r.marks[i].db == m.db {
			r.marks[i].m = max(r.marks[i].m, m.m)
			return
		}
	}
	r.marks = append(r.marks, m)
}

// marksOf returns the marks that a connection's replies wait for.
func (r *round) marksOf(c *conn) (marks []mark) {
	for _, m := range r.marks {
		if c.hasUsed(m.db) {
			marks = append(marks, m)
		}
	}
	return marks
}

func newLoop(s *Server) (*loop, error) {
	poller, err := newPoller(s.o)
	if err != nil {
		return nil, err
	}
	l := &loop{s: s, poller: poller, buf: make([]byte, readSize), conns: make(map[int]*conn),
		round: &round{}, blocked: make(map[*db.DB]*waiting), reads: make(chan func()), stopPatience: stopPatience,
		monitors: make(map[*conn]struct{}), tracking: newTracking()}
	l.jobs.tick.Store(true)
	l.jobs.firstSlice, l.jobs.laterSlice = firstSlice, laterSlice
	l.backlog.budget = roundBudget
	l.threads.Threads = s.o.Threads
	l.timer = time.AfterFunc(time.Hour, l.part)
	l.reaper = time.AfterFunc(idleAfter/2, l.reap)
	return l, nil
}

// post runs fn in the loop, soon. It returns false if the loop has ended.
func (l *loop) post(fn func()) bool {
	l.posted.Lock()
	defer l.posted.Unlock()
	first := len(l.posted.list) == 0 && !l.posted.done
	if !l.posted.done {
		l.posted.list = append(l.posted.list, fn)
	}
	if first { // under the lock, so that the descriptor is still ours
		l.poller.Wake()
	}
	return !l.posted.done
}

// lead is the loop, until it ends or a round is parted from it.
func (l *loop) lead() {
	events := make([]unix.EpollEvent, 256)
	for {
		l.flushLinks()
		idle := len(l.again) == 0 && len(l.backlog.queue) == 0 && !l.jobs.anyRunnable()
		n, err := l.poller.Events(events, idle)
		if err != nil && !errors.Is(err, unix.EINTR) {
			l.s.log.Error("waiting for clients failed; restart the server", "err", err)
			return
		}
		l.now, l.threads.wrote = time.Now(), false
		l.resumeJob()
		again, awaited := l.again, len(l.answered)
		l.again = nil
		l.runBacklog()
		l.attend(events[:max(n, 0)])
		for _, c := range again {
			c.spent = false
			c.goOn()
		}
		l.gatherForwarded(events)
		l.gather(events)
		if l.threads.wrote && len(l.round.conns) == 0 && len(l.answered) == awaited { // Their replies have only now left.
			awaited = 0
		}
		l.answered = slices.Delete(l.answered, 0, awaited) // The next round awaits those whom back has just answered.
		if !l.finish() {
			return
		}
		if l.mayEnd() {
			l.end()
			return
		}
	}
}

// attend does what epoll has told of.
func (l *loop) attend(events []unix.EpollEvent) {
	batches := l.threads.worthwhile(len(events), 2)
	for _, e := range events {
		if e.Fd == Woken {
			l.runPosted()
		} else if c := l.conns[int(e.Fd)]; c != nil && c.age == e.Pad && !(batches && c.joinsBatch(e.Events)) {
			c.ready(e.Events)
			l.overlapFullRound()
		}
	}
	if batches {
		l.attendBatch()
	}
}

// gather lets clients that were just answered join a round that will wait for the disk, as long
// as they keep coming. Else busy clients fall into two halves that each wait for the other's sync
// before their own. A client that is alone waits for nobody.
func (l *loop) gather(events []unix.EpollEvent) {
	for l.awaits(gatherFor) && time.Since(l.now) < l.patience {
		l.leave()
		if !slices.ContainsFunc(l.round.marks, func(m mark) bool { return !m.db.Durable(m.m) }) {
			break
		}
		if !l.attendMore(events, min(max(l.patience/8, gatherGap), 4*gatherGap)) {
			break
		}
		l.flushLinks()
	}
}

// gatherForwarded is gather for requests to a remote primary. Writes then share a sync there, and single
// reads share a round trip. Pipelines of reads gain nothing by it.
func (l *loop) gatherForwarded(events []unix.EpollEvent) {
	for l.gathering && len(l.round.conns) == 0 && l.awaits(forwardFor) && time.Since(l.now) < forwardFor {
		if !l.attendMore(events, gatherGap) {
			break
		}
	}
	l.flushLinks()
}

// attendMore attends to further events. It returns false if there is none for a gap.
func (l *loop) attendMore(events []unix.EpollEvent, gap time.Duration) bool {
	if n, _ := l.poller.Events(events, false); n > 0 { // The method lead will see an error too.
		l.attend(events[:n])
		return true
	}
	return l.poller.Await(gap)
}

// awaits reports whether a client that was answered within some time has not come again.
func (l *loop) awaits(within time.Duration) bool {
	return l.now.Sub(l.answeredAt) < within && slices.ContainsFunc(l.answered, func(c *conn) bool { return !c.in && !c.stopped() })
}

func (l *loop) runPosted() {
	l.poller.ClearWake()
	l.posted.Lock()
	list := l.posted.list
	l.posted.list = nil
	l.posted.Unlock()
	for _, fn := range list {
		fn()
	}
}

// reap looks after idle databases and readers now and then.
func (l *loop) reap() {
	l.post(func() {
		l.s.reap(l.now)
		l.s.scripts.trim(nil)
		close(l.reads)
		l.reads = make(chan func())
		l.reaper.Reset(idleAfter / 2)
	})
}

// end closes everything.
func (l *loop) end() {
	l.stopJobs()
	for _, on := range l.blocked {
		close(on.quit)
	}
	l.posted.Lock()
	l.posted.done = true
	last := l.posted.list
	l.posted.Unlock()
	closeAll := func() {
		for _, c := range l.conns {
			c.close()
		}
	}
	closeAll()
	for _, fn := range last { // some bring clients, or databases that were opened
		fn()
	}
	closeAll()
	l.leave()
	for _, o := range l.s.dbs {
		o.leave()
	}
	clear(l.s.dbs)
	l.endJobs()
	l.s.scripts.flush()
	close(l.reads)
	l.timer.Stop()
	l.reaper.Stop()
	l.poller.Close()
}

// tryTurn returns the Tx for the next command on a database; nil if the database's turn is
// not free, or it has failed or was closed.
func (l *loop) tryTurn(d *db.DB) *db.Tx {
	if l.at != d {
		if l.leave(); l.jobs.holds(d) {
			return nil
		}
		if l.tx = d.TryEnter(); l.tx != nil && d.Err() != nil {
			l.tx.Leave()
			l.tx = nil
		}
		if l.tx != nil {
			l.at = d
		}
		return l.tx
	}
	if d.Err() != nil {
		l.leave()
		return nil
	}
	l.tx.Unit()
	return l.tx
}

// enter waits for the turn of a database that may just have been closed: false if it was.
func (l *loop) enter(d *db.DB) bool {
	if l.at == d {
		l.tx.Unit()
		return true
	}
	l.leave()
	tx := d.Enter()
	if d.Err() != nil {
		tx.Leave()
		return false
	}
	l.at, l.tx = d, tx
	return true
}

// leave ends the turn, if there is one, and notes what the round's replies wait for.
func (l *loop) leave() {
	l.leaveBeside()
	if l.at != nil {
		l.round.note(mark{l.at, l.tx.Leave()})
		l.at, l.tx = nil, nil
	}
}

func (l *loop) leaveBeside() {
	for _, h := range l.beside {
		l.round.note(mark{h.db, h.tx.Leave()})
	}
	l.beside = nil
}

// spoil gives up the units under way after a panic. It returns the error of one of their
// databases that had failed before, if there is one.
func (l *loop) spoil() (failure error) {
	for _, h := range append(l.beside, heldTurn{l.at, l.tx}) {
		if h.db != nil {
			failure = cmp.Or(failure, h.db.Err())
			h.tx.Spoil()
		}
	}
	l.leave()
	return failure
}

// noteOwed tells connections that are away which marks of the round they have to wait for.
func (l *loop) noteOwed() {
	for _, c := range l.owing {
		for i, owed := range c.owes {
			for _, m := range l.round.marks {
				if m.db == owed.db {
					c.owes[i].m = max(owed.m, m.m)
				}
			}
		}
	}
	l.owing = nil
}

// finish ends the round: its replies leave when they may. It returns false when
// another goroutine has become the loop meanwhile.
func (l *loop) finish() bool {
	l.serveBlocked()
	l.pushInvalidations()
	l.leave()
	l.noteOwed()
	r := l.round
	if len(r.conns) == 0 {
		r.marks, r.writes = r.marks[:0], 0
		return true
	}
	var open []mark
	for _, m := range r.marks {
		if !m.db.Durable(m.m) {
			open = append(open, m)
		}
	}
	if len(open) == 0 {
		l.reply(r)
		return true
	}
	if len(open) > 1 || len(r.marks) > 1 || l.overlaps(r) {
		l.finishApart(r, open)
		return true
	}
	l.syncs++
	id := l.syncs // another leader may count on meanwhile
	begun := time.Now()
	l.patience = gatherFor
	l.leading.Store(id)
	l.timer.Reset(partAfter)
	err := wait(open)
	if !l.leading.CompareAndSwap(id, 0) {
		l.parting.Lock()
		defer l.parting.Unlock()
		l.post(func() { l.back(r, err) })
		return false
	}
	l.timer.Stop()
	l.patience = min(2*time.Since(begun), gatherFor)
	if err != nil {
		r.fail(err)
	}
	l.reply(r)
	return true
}

// part makes another goroutine the loop, when the one that was is still waiting
// for a disk. It runs when the timer fires.
func (l *loop) part() {
	l.parting.Lock()
	defer l.parting.Unlock()
	id := l.leading.Load()
	if id == 0 || !l.leading.CompareAndSwap(id, 0) {
		return
	}
	var free round // those that have not used the database need not wait for it
	l.round.conns = slices.DeleteFunc(l.round.conns, func(c *conn) bool {
		if c.away = c.used[0] != nil; !c.away {
			free.conns = append(free.conns, c)
		}
		return !c.away
	})
	l.round = &round{}
	l.reply(&free)
	l.wg.Go(l.lead)
}

// finishApart waits for a round with several databases, so that none waits for
// another: each connection that has to wait does so for what it used.
func (l *loop) finishApart(r *round, open []mark) {
	l.round = &round{}
	groups := make(map[any]*round) // by database, or by connection if it has used several
	var free round
	for _, c := range r.conns {
		var need []mark
		for _, m := range open {
			if c.hasUsed(m.db) {
				need = append(need, m)
			}
		}
		if len(need) == 0 {
			free.conns = append(free.conns, c)
			continue
		}
		var key any = c
		if len(need) == 1 {
			key = need[0].db
		}
		g := groups[key]
		if g == nil {
			g = &round{marks: need}
			groups[key] = g
		}
		c.away = true
		g.conns = append(g.conns, c)
	}
	if len(free.conns) > 0 {
		l.reply(&free)
	}
	setsPatience := l.threads.Count > 0 && len(r.marks) == 1 // With threads, a busy database has no other rounds.
	for _, g := range groups {
		writes := r.writes / len(groups)
		l.overlapped += writes
		l.wg.Go(func() {
			begun := time.Now()
			err := wait(g.marks)
			took := time.Since(begun)
			l.post(func() {
				if setsPatience {
					l.patience = min(2*took, gatherFor)
				}
				l.overlapped -= writes
				l.back(g, err)
			})
		})
	}
}

func wait(marks []mark) error {
	ctx, cancel := context.WithTimeout(context.Background(), syncLimit)
	defer cancel()
	for _, m := range marks {
		if err := m.db.Sync(ctx, m.m); err != nil {
			return err
		}
	}
	return nil
}

// back gives a parted round's replies to its clients, who go on.
func (l *loop) back(r *round, err error) {
	if err != nil {
		r.fail(err)
	}
	r.conns = slices.DeleteFunc(r.conns, func(c *conn) bool {
		if len(c.owes) == 0 {
			return false
		}
		c.sendDurable()
		c.comeBack() // its other replies leave with the present round
		l.again = append(l.again, c)
		return true
	})
	l.reply(r)
	l.flushLinks()
	for _, c := range r.conns {
		if c.away && !c.closed {
			c.comeBack() // the commands of those before it may have served it
			c.goOn()
		}
	}
}

// fail takes back the replies of a round of which nobody knows what lasts.
func (r *round) fail(err error) {
	for _, c := range r.conns {
		if c.used[0] != nil { // else it has only talked to the server
			c.retract(c.base, err)
		}
	}
}

// reply sends what the connections of a round are to get.
func (l *loop) reply(r *round) {
	for _, c := range r.conns {
		c.in = false
		c.settled()
		c.endDraft()
	}
	l.flushAll(r.conns)
	l.answered, l.answeredAt = append(l.answered, r.conns...), time.Now()
	if r == l.round {
		clear(r.conns)
		r.conns, r.marks, r.writes = r.conns[:0], r.marks[:0], 0
	}
}
