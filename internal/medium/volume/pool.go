package volume

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

const (
	// poolLook is how old the sums over a pool's volumes may be.
	poolLook = 50 * time.Millisecond
	// stallTime is how long reclaim may make no progress before nobody waits for it. After stallKept without a waiter
	// it gets another chance.
	stallTime = 6 * time.Second
	stallKept = 30 * time.Second
	// quietTime is how long a volume must have had no write to count as idle.
	quietTime = 3 * time.Second
	// compactionWait is how long a compaction waits for its turn while space is short.
	compactionWait = 2 * time.Second
)

// Remote reports reclaimable space in media that are not in a pool: open in other processes, closed, or
// deleted. Bytes count all copies.
type Remote interface {
	// Reclaimable returns what those media can free, as far as is known without waiting.
	Reclaimable() int64
	// Coming is Reclaimable for a writer that found no space: it may ask the catalog, and
	// also reports whether there is work under way of which the gain is not known.
	Coming(ctx context.Context) (bytes int64, unknown bool)
}

type noRemote struct{}

func (noRemote) Reclaimable() int64                   { return 0 }
func (noRemote) Coming(context.Context) (int64, bool) { return 0, false }

// Pool holds the volumes of one process, which draw on the same disks: what one has admitted is kept free by
// all, and one that lacks space has the others reclaim theirs. All methods may be called concurrently.
type Pool struct {
	remote      Remote
	owed        atomic.Int64        // owed counts one copy of the bytes admitted but not yet in the log.
	kicked      atomic.Int64        // kicked is when kick last woke the volumes with garbage, in Unix nanoseconds.
	hurried     atomic.Int64        // hurried is when Reclaim last woke all volumes, in Unix nanoseconds.
	short       atomic.Int64        // short is when writers began to find no space, in nanoseconds.
	changed     atomic.Bool         // Something was deleted since the sums were made.
	compactions *semaphore.Weighted // This semaphore limits compactions while space is short.
	reordering  atomic.Bool         // One volume at a time reorders its pages.

	busy       atomic.Pointer[time.Time] // Clients last made much traffic at this time.
	compacting atomic.Pointer[Volume]    // This volume runs a round of idle compaction.

	// departed and arrived count the bytes whose append to the log has begun and ended. In between, bytes may
	// count twice: as owed, and as used.
	departed, arrived atomic.Int64

	mu struct {
		sync.Mutex // The lock is never held across I/O.
		volumes    map[*Volume]Use
		sum        Use // sum is the total over volumes.
		summed     time.Time
		last       prospect  // last is the prospect that waiters saw last.
		since      time.Time // since is when they first saw it.
		seen       time.Time // seen is when they last saw it.
	}
}

// NewPool returns a pool without volumes. remote may be nil.
func NewPool(remote Remote) *Pool {
	if remote == nil {
		remote = noRemote{}
	}
	p := &Pool{remote: remote, compactions: semaphore.NewWeighted(compactors)}
	p.mu.volumes = map[*Volume]Use{}
	return p
}

// Use is space that volumes take without holding data in it, in bytes of all copies.
type Use struct {
	Open        int64 // Open is the space set aside for open segments and not written yet.
	Reclaimable int64 // Reclaimable is dead space that is worth compacting on a full cluster.

	Coming  int64 // Coming is what a writer can wait for: part of Open and Reclaimable, and data that leaves for a cold class.
	Pending int   // Pending counts the volumes with due or running work whose gain is unknown.

	idle int64 // idle is the part of one volume's Coming that is in open segments.
}

func (u *Use) add(o Use) {
	*u = Use{Open: u.Open + o.Open, Reclaimable: u.Reclaimable + o.Reclaimable, Coming: u.Coming + o.Coming, Pending: u.Pending + o.Pending}
}

func (u *Use) sub(o Use) {
	u.add(Use{Open: -o.Open, Reclaimable: -o.Reclaimable, Coming: -o.Coming, Pending: -o.Pending})
}

// Use returns the sum over the pool's volumes.
func (p *Pool) Use() Use { return p.useWithout(nil) }

// useWithout is Use without one volume.
func (p *Pool) useWithout(v *Volume) Use {
	p.mu.Lock()
	stale := time.Since(p.mu.summed) > poolLook
	p.mu.Unlock()
	if p.changed.Swap(false) || stale {
		p.sumUp()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	sum := p.mu.sum
	sum.sub(p.mu.volumes[v])
	return sum
}

// sumUp refreshes the Use of every volume.
func (p *Pool) sumUp() {
	for _, v := range p.list() {
		p.update(v)
	}
	p.mu.Lock()
	p.mu.summed = time.Now()
	p.mu.Unlock()
}

// update refreshes the Use of one volume.
func (p *Pool) update(v *Volume) {
	now := v.use()
	p.mu.Lock()
	defer p.mu.Unlock()
	if old, in := p.mu.volumes[v]; in {
		p.mu.sum.sub(old)
		p.mu.sum.add(now)
		p.mu.volumes[v] = now
	}
}

func (p *Pool) list() []*Volume {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.mu.volumes))
}

// join adds a volume. Its garbage counts immediately, because it soon stops counting in Remote.
func (p *Pool) join(v *Volume) {
	p.mu.Lock()
	p.mu.volumes[v] = Use{}
	p.mu.Unlock()
	p.update(v)
}

// leave removes a volume and releases its reservations. It is idempotent.
func (p *Pool) leave(v *Volume) {
	a := &v.admission
	a.mu.Lock()
	p.owed.Add(-a.mu.owed)
	a.mu.owed, a.mu.left = 0, true
	a.mu.Unlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.sum.sub(p.mu.volumes[v])
	delete(p.mu.volumes, v)
}

// Reclaim has every volume free what it can, as for a writer that found no space.
func (p *Pool) Reclaim() {
	if every(&p.hurried, spaceLook) {
		for _, v := range p.list() {
			v.hurry()
		}
	}
}

// kick has the volumes with garbage check whether it is time to compact.
func (p *Pool) kick() {
	if every(&p.kicked, spaceLook) {
		for _, v := range p.list() {
			if v.store.Garbage().Ready > 0 {
				v.kickReclaim()
			}
		}
	}
}

// Maintain is called every second or so, for volumes that no write of their own wakes. An
// idle one learns by a checkpoint what its overwrites left dead, and all compact when
// others have filled the disks.
func (p *Pool) Maintain() {
	volumes := p.list()
	p.sampleTraffic(volumes)
	for _, v := range volumes {
		if v.quiet() && v.logBytes.Load() > max(urgentBytes, 8*v.dirtyMap()) {
			v.forceCheckpoint()
		}
		if use := v.use(); use.Reclaimable == 0 && use.Pending == 0 {
			continue
		}
		v.gauge()
		if v.admission.free.Load() < nearBytes { // A writer on another server may be waiting.
			p.Reclaim()
		}
	}
}

// every reports true, to one caller, when d has passed since it last did.
func every(last *atomic.Int64, d time.Duration) bool {
	now, then := time.Now().UnixNano(), last.Load()
	return (now-then >= int64(d) || now < then) && last.CompareAndSwap(then, now)
}

// prospect is what reclaim is going to free, in bytes of all copies.
type prospect struct {
	bytes   int64
	unknown bool // An unknown further amount may be freed.
}

// covers reports whether it is worth waiting for the missing bytes.
func (c prospect) covers(missing int64) bool { return c.unknown || c.bytes >= missing }

// coming returns what a writer of v can wait for: nothing when reclaim has stalled (E4).
func (p *Pool) coming(ctx context.Context, v *Volume) prospect {
	p.mu.Lock()
	if time.Since(p.mu.seen) > quietTime {
		p.short.Store(time.Now().UnixNano())
		p.changed.Store(true)
	}
	p.mu.Unlock()
	bytes, unknown := p.remote.Coming(ctx) // This comes first: a medium that is opened moves from remote to the pool.
	use, own := p.useWithout(v), v.use()
	c := prospect{use.Coming + own.Coming - own.idle, use.Pending+own.Pending > 0}
	c.bytes, c.unknown = c.bytes+bytes, c.unknown || unknown
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if c != p.mu.last || now.Sub(p.mu.seen) > stallKept {
		p.mu.last, p.mu.since = c, now
	}
	p.mu.seen = now
	if now.Sub(p.mu.since) > stallTime {
		return prospect{}
	}
	return c
}

// takeCompaction waits for a compaction's turn, so that many half-finished compactions cannot use up the last
// reserve. After compactionWait it proceeds out of turn.
func (p *Pool) takeCompaction(ctx context.Context, s stock) (done func()) {
	slots := int64(1)
	switch {
	case s.Total > 0 && atoll.ReservesFor(s.Total).Admitted < compactors*s.Segment: // A tiny disk has space for one only.
		slots = compactors
	case s.part >= stockHeld/2:
		return func() {}
	}
	ctx, cancel := context.WithTimeout(ctx, compactionWait)
	defer cancel()
	if p.compactions.Acquire(ctx, slots) != nil {
		return func() {}
	}
	return func() { p.compactions.Release(slots) }
}

// Reclaimable returns how many bytes, of all copies, the volume can give back by a
// checkpoint or a compaction: not those that nodes are about to remove anyway.
func (v *Volume) Reclaimable() int64 {
	return max(v.use().Reclaimable-v.store.Room().Coming*v.admission.copies.Load(), 0)
}

// use returns the volume's part of its pool's Use.
func (v *Volume) use() Use {
	r := &v.reclaim
	// The counters are read in the order in which bytes move between them, so that none is missed.
	dead := v.admission.freeing.Load() + r.discarded.Load()
	working := r.reapDue.Load() || r.working.Load() > 0 || v.overwritten()
	g := v.store.Garbage()
	open := v.store.Unfilled(catalog.Hot) + v.store.Unfilled(catalog.Bulk)
	u := Use{Open: open, Reclaimable: dead + g.Ready + g.Marked, Coming: dead + g.Ready - g.Deferred + g.Cooling}
	if g.Marked >= markedBytes {
		u.Coming += g.Marked
	}
	if v.quiet() || r.wrote.Load() <= v.pool.short.Load() { // The volume's segments are about to be sealed.
		u.idle = open
	}
	if working {
		u.Pending = 1
	}
	copies := v.admission.copies.Load()
	u.Open, u.Reclaimable, u.Coming, u.idle = u.Open*copies, u.Reclaimable*copies, (u.Coming+u.idle)*copies, u.idle*copies
	return u
}

// quiet reports whether nothing was written for a while.
func (v *Volume) quiet() bool {
	return time.Now().UnixNano()-v.reclaim.wrote.Load() > int64(quietTime)
}
