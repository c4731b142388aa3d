package resp

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// The loop receives all changes of a tracked database from a feed, whoever makes them. An invalidation need not wait
// until its change is durable, as the read that it causes will. But it must not overtake the reply that it makes stale
// (Q7), so it is pending until the round ends.

const (
	trackedKeyBytes = 160 // A tracked key takes about this much besides its name.

	// maxPendingBytes bounds what waits for one client, as caches.pendingLimit does for all. Beyond either, everything
	// is invalidated.
	maxPendingBytes = 1 << 20
	pendingKeyBytes = 32

	// maxBroadcastWork bounds the number of changes in one batch times the number of broadcasts, as that holds up the
	// loop. Beyond it, the broadcasts invalidate everything.
	maxBroadcastWork = 100_000

	// leaseCheck is how soon it is noticed that another server may have become the primary.
	leaseCheck = 100 * time.Millisecond
)

// tracking is the event loop's state for CLIENT TRACKING.
type tracking struct {
	trackers map[*tracker]struct{}
	dbs      map[*db.DB]*trackedDB
	due      map[*tracker]struct{} // These trackers have pending invalidations.
	bytes    int                   // This is the size of all trackers' keys.

	pendingBytes int // This is at least the size of all trackers' invalidations.
}

func newTracking() tracking {
	return tracking{trackers: map[*tracker]struct{}{}, dbs: map[*db.DB]*trackedDB{}, due: map[*tracker]struct{}{}}
}

// trackedDB is a database whose keys some clients have cached.
type trackedDB struct {
	db         *db.DB
	feed       *db.Feed
	trackers   map[*tracker]struct{}
	broadcasts map[*tracker]struct{} // This subset of trackers is in BCAST mode.
	readers    map[string][]*tracker // readers maps a key to the trackers that have read it.
	peak       int                   // peak is the largest size of readers; see shrunk.
	quit       chan struct{}
}

// invalidations wait for a place between a client's replies.
type invalidations struct {
	keys  map[string]struct{}
	bytes int
	all   bool
	moved bool // If set, pushMoved is sent.
}

func (p *invalidations) add(key string) {
	if _, known := p.keys[key]; known || p.all {
		return
	}
	p.bytes += len(key) + pendingKeyBytes
	if p.bytes > maxPendingBytes {
		p.all, p.keys = true, nil
		return
	}
	if p.keys == nil {
		p.keys = map[string]struct{}{}
	}
	p.keys[key] = struct{}{}
}

func (p *invalidations) merge(o invalidations) {
	p.all = p.all || o.all
	for key := range o.keys {
		p.add(key)
	}
}

// size returns the memory that the keys take.
func (p *invalidations) size() int {
	if p.keys == nil {
		return 0
	}
	return p.bytes
}

func (p *invalidations) empty() bool { return !p.all && !p.moved && len(p.keys) == 0 }

// attach makes a database the one that is tracked. The caller holds its lock.
func (t *tracker) attach(tx *db.Tx, d *db.DB, as alias) {
	l := t.c.l
	t.lose()
	on := l.tracking.dbs[d]
	if on == nil {
		on = &trackedDB{db: d, feed: tx.Listen(), trackers: map[*tracker]struct{}{}, broadcasts: map[*tracker]struct{}{},
			readers: map[string][]*tracker{}, quit: make(chan struct{})}
		l.tracking.dbs[d] = on
		l.wg.Go(func() { on.watch(l) })
	}
	on.takeChanges(nil) // These changes are older than the tracker.
	t.on, t.as, on.trackers[t] = on, as, struct{}{}
	if t.broadcast {
		on.broadcasts[t] = struct{}{}
	}
	t.endGap()
}

// endGap invalidates what was cached while a broadcast had no database.
func (t *tracker) endGap() {
	if t.gap {
		t.gap = false
		t.invalidateAll()
	}
}

// watch wakes the loop when there is something to invalidate.
func (on *trackedDB) watch(l *loop) {
	defer on.feed.Close()
	ticker := time.NewTicker(leaseCheck)
	defer ticker.Stop()
	for {
		select {
		case <-on.quit:
			return
		case <-on.feed.C:
			l.post(func() {})
		case <-ticker.C:
			if on.db.Err() != nil || !on.db.Durable(0) {
				l.post(on.lose)
			}
		}
	}
}

// lose ends the tracking of a database that this server may no longer answer for.
func (on *trackedDB) lose() {
	for t := range on.trackers {
		t.lose()
		t.c.l.again = append(t.c.l.again, t.c)
	}
}

// lose detaches a client that goes on tracking, and invalidates its cache.
func (t *tracker) lose() {
	if t.on != nil && (t.broadcast || len(t.keys) > 0) {
		t.gap = t.broadcast
		t.invalidateAll()
	}
	t.detach()
}

// detach ends the tracking of a database of this server, if there is one.
func (t *tracker) detach() {
	on := t.on
	if on == nil {
		return
	}
	t.forgetAll()
	delete(on.trackers, t)
	delete(on.broadcasts, t)
	t.on = nil
	if len(on.trackers) == 0 {
		close(on.quit)
		delete(t.c.l.tracking.dbs, on.db)
	}
}

// beforeCommands brings tracking up to date before the client's commands run. The caller holds the database's lock.
func (t *tracker) beforeCommands(tx *db.Tx, d *db.DB) {
	if t.on != nil && t.on.db == d {
		t.on.takeChanges(nil)
	} else if c := t.c; t.broadcast && d != c.l.s.empty && c.multi == nil {
		// The client may block, and so never reach keepTracking.
		t.attach(tx, d, alias{c.user, c.dbName})
	}
}

// afterCommands applies NOLOOP. The lock has been held since beforeCommands, so all changes since are the client's own.
func (t *tracker) afterCommands(d *db.DB) {
	if t.noLoop && t.on != nil && t.on.db == d && t.c.l.held(d) != nil {
		t.on.takeChanges(t)
	}
}

// remember notes the keys that a command is about to read. c is the client, or its script.
func (t *tracker) remember(c *conn, cmd *command, tx *db.Tx, a [][]byte) {
	notOptedIn := t.optIn && !t.caching
	optedOut := t.optOut && t.caching
	if t.ended || t.broadcast || notOptedIn || optedOut || cmd.name == "watch" || runsLua(cmd) {
		return
	}
	all, d := &c.l.tracking, c.db.DB
	for _, name := range cmd.keysInPlace(a) {
		if d == c.l.s.empty || len(name) > maxPendingBytes { // Nothing would report the creation of the database.
			t.invalidate(string(name))
			continue
		}
		if t.on == nil || t.on.db != d {
			t.attach(tx, d, alias{c.user, c.dbName})
		}
		if _, known := t.keys[string(name)]; known {
			continue
		}
		if t.keys == nil {
			t.keys = map[string]struct{}{}
		}
		key, size := string(name), len(name)+trackedKeyBytes
		t.keys[key], t.on.readers[key] = struct{}{}, append(t.on.readers[key], t)
		t.peak, t.on.peak = max(t.peak, len(t.keys)), max(t.on.peak, len(t.on.readers))
		t.bytes, all.bytes = t.bytes+size, all.bytes+size
		all.evict(c.l.s.caches.trackedLimit())
	}
}

// evict invalidates keys of the clients with the most if all take more than limit. It frees many in one call, since it
// has to scan all clients.
func (all *tracking) evict(limit int) {
	if all.bytes <= limit {
		return
	}
	for goal := limit - limit/128; all.bytes > goal; {
		largest := slices.MaxFunc(slices.Collect(maps.Keys(all.trackers)), func(a, b *tracker) int { return a.bytes - b.bytes })
		for key := range largest.keys {
			largest.forget(key)
			largest.invalidate(key)
			if all.bytes <= goal {
				break
			}
		}
	}
}

func (t *tracker) forget(key string) {
	readers := t.on.readers
	readers[key] = slices.DeleteFunc(readers[key], func(o *tracker) bool { return o == t })
	if len(readers[key]) == 0 {
		delete(readers, key)
	}
	t.dropKey(key)
}

// dropKey is the part of forget that concerns the tracker.
func (t *tracker) dropKey(key string) {
	delete(t.keys, key)
	t.bytes -= len(key) + trackedKeyBytes
	t.c.l.tracking.bytes -= len(key) + trackedKeyBytes
}

func (t *tracker) forgetAll() {
	for key := range t.keys {
		t.forget(key)
	}
}

// takeChanges invalidates the keys that have changed, except for their writer, which may be nil. The writer stays their
// reader, since it may have cached what it wrote.
func (on *trackedDB) takeChanges(writer *tracker) {
	events, lost := on.feed.Take()
	if lost { // This happens after a flush, for example.
		clear(on.readers)
		for t := range on.trackers {
			for key := range t.keys {
				t.dropKey(key)
			}
			t.invalidateAll()
		}
		return
	}
	broadcasts := on.broadcasts
	if len(events)*len(broadcasts) > maxBroadcastWork {
		for t := range broadcasts {
			t.invalidateAll()
		}
		broadcasts = nil
	}
	for _, e := range events {
		notifies := func(t *tracker) bool { return t != writer || e.Class == 'x' || e.Name == "hexpired" }
		for t := range broadcasts {
			if notifies(t) && t.prefixOf(e.Key) >= 0 {
				t.invalidate(e.Key)
			}
		}
		readers := on.readers[e.Key]
		delete(on.readers, e.Key)
		for _, t := range readers {
			if notifies(t) {
				t.dropKey(e.Key)
				t.invalidate(e.Key)
			} else {
				on.readers[e.Key] = []*tracker{t}
			}
		}
	}
}

// prefixOf returns which of a broadcast's prefixes a key has; -1 if none.
func (t *tracker) prefixOf(key string) int {
	if t.prefixes[0] == "" { // Only the empty prefix may overlap with others.
		return 0
	}
	i, found := slices.BinarySearch(t.prefixes, key)
	if found {
		return i
	} else if i > 0 && strings.HasPrefix(key, t.prefixes[i-1]) {
		return i - 1
	}
	return -1
}

func (t *tracker) invalidate(key string) {
	all, before := &t.c.l.tracking, t.pending.size()
	if all.pendingBytes > t.c.l.s.caches.pendingLimit() {
		t.invalidateAll()
	}
	t.pending.add(key)
	all.pendingBytes += t.pending.size() - before
	all.due[t] = struct{}{}
}

func (t *tracker) invalidateAll() {
	t.pending.all, t.pending.keys, t.c.l.tracking.due[t] = true, nil, struct{}{}
}

// shrunk returns a map, or a copy if most of its entries have gone: a map keeps its memory. peak is its largest size so
// far.
func shrunk[V any](m map[string]V, peak *int) map[string]V {
	const small = 64
	if *peak <= small || len(m) > *peak/2 {
		return m
	}
	*peak = len(m)
	return maps.Collect(maps.All(m))
}

// pushInvalidations sends the pending invalidations at the end of a round.
func (l *loop) pushInvalidations() {
	for d, on := range l.tracking.dbs {
		on.takeChanges(nil)
		on.readers = shrunk(on.readers, &on.peak)
		if d.Err() != nil {
			on.lose()
		}
	}
	l.tracking.pendingBytes = 0
	for t := range l.tracking.due {
		t.keys = shrunk(t.keys, &t.peak)
		t.push()
		l.tracking.pendingBytes += t.pending.size() + t.ahead.size()
	}
	l.countCaches()
}

// push sends what is pending, if it can be sent now. No command may be running.
func (t *tracker) push() {
	c, to, p := t.c, t.c, t.pending
	if t.target != nil {
		to = t.target
	}
	gone := to.closed || to != c && !c.mayRedirectTo(to)
	if gone {
		to = c // The client is notified that its target is gone.
	}
	owed := to.away && !to.in || to.partlyAnswered() // Replies that were made before may still be added.
	early := owed && to.away && to.takesPushes && to.used[0] == nil && len(to.owes) == 0
	mustWait := to.long.going != nil || owed && !early
	if !to.closed && mustWait {
		return
	}
	readsRemotely := c.far != nil && c.far.reads
	overtakes := (early || c.waitsRemotely()) && readsRemotely
	if to != c {
		awaitsReplies := c.away || c.partlyAnswered() || c.waitsRemotely() || c.long.going != nil
		mayHaveRead := c.far == nil || c.far.reads || c.end() > c.sent || c.long.going != nil
		overtakes = !c.closed && awaitsReplies && mayHaveRead
	}
	if overtakes {
		t.ahead.merge(p)
	} else {
		p.merge(t.ahead)
		t.ahead = invalidations{}
	}
	t.pending = (invalidations{})
	if t.ahead.empty() {
		delete(c.l.tracking.due, t)
	}
	if to.closed || p.empty() {
		return
	}
	if to != c && c.in && !c.away && !to.away { // The invalidation is then sent together with the client's replies.
		c.l.sources = c.used
	}
	t.broken = gone
	sent := t.send(to, p)
	c.l.sources = [2]*db.DB{}
	if sent && early {
		to.flush()
	}
}

// send adds invalidations to the output of a connection, and reports whether that takes them.
func (t *tracker) send(to *conn, p invalidations) bool {
	needsChannel := to.proto == 2 && !to.relayed
	hasChannel := !t.broken && t.target != nil && to.subs.count() > 0
	if needsChannel && !hasChannel || !to.hear() {
		return false
	}
	switch keys := slices.Sorted(maps.Keys(p.keys)); {
	case t.broken:
		to.push(2)
		to.text("tracking-redir-broken")
		to.int(t.target.id)
	case to.relayed:
		to.pushToGateway(p, keys)
	case p.all:
		to.beginInvalidation()
		to.null()
	case t.broadcast: // Each prefix gets one message. Its keys are adjacent in the sorted list.
		for len(keys) > 0 {
			prefix, n := t.prefixes[max(t.prefixOf(keys[0]), 0)], 1
			for n < len(keys) && strings.HasPrefix(keys[n], prefix) {
				n++
			}
			to.pushKeys(keys[:n])
			keys = keys[n:]
		}
	default:
		for i := range keys {
			to.pushKeys(keys[i : i+1])
		}
	}
	return true
}

func (c *conn) pushKeys(keys []string) {
	c.beginInvalidation()
	c.array(len(keys))
	c.texts(keys...)
}

func (c *conn) beginInvalidation() {
	if c.proto == 3 {
		c.push(2)
		c.text("invalidate")
	} else {
		c.push(3)
		c.texts("message", "__redis__:invalidate")
	}
}
