package medium

import (
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Stats is what a medium says of itself.
type Stats struct {
	Epoch       atoll.Epoch
	Segments    int   // with data: sealed and open
	Open        int   // of these, open
	Shards      int   // of these, coded
	Degraded    int   // of these, with a copy or shard that is missing or not known to be whole
	Dropped     int   // dropped and not yet removed from all nodes
	Virtual     int   // compacted: only names for blocks that are elsewhere
	Versions    int   // with hidden ones
	Live        int64 // bytes that the kind references
	Taken       int64 // bytes that its segments take on disks, one copy
	Waiting     int64 // of Taken, by sealed segments that only a newer mark lets compact or drop
	Coded       int64 // bytes in coded segments, without parity
	Raw         int64 // bytes of sealed segments on all nodes together, with those to be removed
	Stored      int64 // bytes in sealed segments, one copy, with those to be removed
	Dead        int64 // of Stored, bytes that nothing references, with headers of batches
	Reclaimable int64 // of Dead, bytes in segments that Victims could return, or that are to be removed
	Moved       int64 // bytes that compaction copied since Open
	Written     int64 // bytes of segments sealed since Open, one copy: everything that was written, with headers
	Log         int64 // bytes appended to the hot lane since the mark
	Unverified  int   // copies not known to be whole
	Listed      int   // segments in the head, waiting for a manifest

	garbage Garbage
}

// Stats counts. Its cost is proportional to the number of segments, so it lets others have the lock between chunks.
func (m *Medium) Stats() Stats {
	h := m.own.head()
	t, usual := m.classThresholds(), m.usual()
	m.mu.Lock()
	defer m.mu.Unlock()
	s := Stats{
		Epoch: m.epoch, Log: (m.appended.Load() - m.mu.man.Mark.count) * atoll.BlockSize, Listed: len(h.Sealed) + len(h.Dropped),
		Versions: len(m.mu.man.Versions), Moved: m.copied.Load(), Written: m.filled.Load(), Live: m.LiveBytes(), Virtual: m.table.remaps,
	}
	m.eachStored(func(o atoll.Ordinal, sl *slot) {
		st, _, _ := sl.get()
		m.addRaw(&s, o, sl, st)
		m.addStats(&s, o, sl, usual, t)
	})
	return s
}

// classThresholds returns nil unless the medium shares disk classes, or has compressed segments.
func (m *Medium) classThresholds() *thresholds {
	if !m.SharesClasses() && !m.table.hasCompression.Load() {
		return nil
	}
	t := m.thresholds()
	return &t
}

// LiveBytes is Stats' Live, at no cost.
func (m *Medium) LiveBytes() int64 { return m.table.live.Load() * atoll.BlockSize }

func (m *Medium) addStats(s *Stats, o atoll.Ordinal, sl *slot, usual atoll.BlockNo, t *thresholds) {
	st, lane, _ := sl.get()
	s.Taken += sl.taken(usual).Bytes()
	switch st {
	case stateOpen:
		s.Segments++
		s.Open++
		s.garbage.Marked += m.deadAtMark(o, sl, usual)
	case stateLive:
		s.Segments++
		s.Stored += sl.space().Bytes()
		dead := (sl.space() - sl.neededSpace()).Bytes()
		s.Dead += dead
		if t != nil && sl.isCompressed() { // Only the gain is space that can come (E4).
			dead = (sl.space() - t.r.kept(o, sl)).Bytes()
		}
		if m.before(&m.mu.man.Mark, lane, o) {
			s.Reclaimable += dead
			if sl.hold.Load() == 0 && m.worth(atoll.BlockNo(dead/atoll.BlockSize), sl.space(), usual, LeastDead) {
				s.garbage.Ready += dead
				if t != nil && t.classes && t.defers(o, sl, usual) {
					s.garbage.Deferred += dead
				}
			}
		} else {
			s.garbage.Marked += m.deadAtMark(o, sl, usual)
			if lane == catalog.Bulk && m.worth(atoll.BlockNo(dead/atoll.BlockSize), sl.length, usual, LeastDead) {
				s.garbage.Marked += dead
			}
			s.Waiting += max(sl.taken(usual), usual/waitingShare).Bytes()
		}
	case stateVirtual:
		s.Stored, s.Dead, s.Reclaimable = s.Stored+sl.space().Bytes(), s.Dead+sl.space().Bytes(), s.Reclaimable+sl.taken(usual).Bytes()
	case stateDropped:
		s.Dropped++
		s.Stored, s.Dead, s.Reclaimable = s.Stored+sl.space().Bytes(), s.Dead+sl.space().Bytes(), s.Reclaimable+sl.taken(usual).Bytes()
	}
	if st != stateLive && st != stateOpen {
		return
	}
	if r := m.table.rare[o]; r != nil {
		s.Unverified += len(r.unverified)
		if len(r.unverified) > 0 {
			s.Degraded++
		}
	}
}

// deadAtMark returns the dead bytes before the mark in the segment that the mark is in.
func (m *Medium) deadAtMark(o atoll.Ordinal, sl *slot, usual atoll.BlockNo) int64 {
	mark := &m.mu.man.Mark
	dead := mark.Block - min(mark.Block, atoll.BlockNo(sl.live.Load()))
	if o != mark.Ordinal || !m.worth(dead, max(mark.Block, sl.length), usual, LeastDead) {
		return 0
	}
	return dead.Bytes()
}

// addRaw counts what a sealed segment takes on all nodes together.
func (m *Medium) addRaw(s *Stats, o atoll.Ordinal, sl *slot, st state) {
	if st == stateOpen {
		return
	}
	if shape := sl.shape(); shape.IsCoded() {
		if st == stateLive {
			s.Shards++
		}
		s.Raw += int64(shape.Shards()) * shape.Length().Bytes()
		if st == stateLive {
			s.Coded += sl.space().Bytes()
		}
		return
	}
	s.Raw += int64(len(m.copysetOf(m.opts.Catalog.State(), o, sl).Nodes)) * sl.length.Bytes()
}

// observe brings the shared gauges up to date; whoever writes manifests calls
// it, and Close at last.
func (m *Medium) observe() {
	if m.metrics == nil {
		return
	}
	var now shown
	if !m.closed.Load() {
		now = shown{m.LiveBytes(), m.recentGarbage().dead, int64(len(m.manifest().Versions))}
	}
	m.mu.Lock()
	old := m.mu.shown
	m.mu.shown = now
	m.mu.Unlock()
	m.metrics.show(old, now)
}

// reclaimEvery is how old the answers of Reclaimable and Waiting may be.
const reclaimEvery = 100 * time.Millisecond

// Reclaimable returns how many bytes, one copy, compaction and the end of grace
// times may still give back. It is cheap: what it says may be a little old.
func (m *Medium) Reclaimable() int64 {
	return m.Garbage().reclaimable
}

// waitingShare is the part of the usual size that a segment counts at least in
// Waiting.
const waitingShare = 16

// Waiting returns how many bytes, one copy, sealed segments take on disks that
// can be compacted or dropped only when a checkpoint has moved the mark. A
// medium that is written little at a time, with pauses, makes a segment each
// time; a short one counts as 1/16 of a full one, so that they do not pile up.
// It is cheap: what it says may be a little old.
func (m *Medium) Waiting() int64 {
	return m.Garbage().waiting
}

// Garbage is the dead bytes, one copy, that reclaim can give back on a full cluster. What
// died after the last checkpoint is not known yet, and segments with little of it are
// left out.
type Garbage struct {
	Ready  int64 // in segments that Victims would return, or that nodes are about to remove
	Marked int64 // in segments that the mark has yet to pass: they need a checkpoint first
	// Cooling is not dead, but about to go to the cold class because the medium's class is short of space.
	Cooling int64
	// Deferred is the part of Ready that compaction leaves for now, because its disk class has enough space or
	// too few nodes. It is 0 in a cluster without classes.
	Deferred int64
	// Segments is how many segments the count covers.
	Segments int

	reclaimable, waiting int64
	dead                 int64
	counted              time.Duration // after Medium.born
	adopted              int64         // Medium.adopted then
}

// Garbage is cheap: it counts again after a manifest, or when the last time is long ago.
func (m *Medium) Garbage() Garbage {
	now, adopted := time.Since(m.born), m.adopted.Load()
	if g := m.garbage.Load(); g != nil && g.adopted == adopted && now-g.counted <= reclaimEvery {
		return *g
	}
	g := m.recentGarbage()
	g.Ready += m.coming()
	g.counted, g.adopted = time.Since(m.born), adopted
	m.garbage.Store(&g)
	return g
}

// chunksPerCount is how many chunks of the table may be counted in each reclaimEvery.
const chunksPerCount = 32

// recentGarbage counts the garbage as of the manifest in force. After a manifest it counts the chunks that have changed.
// It counts all of a larger table less often, so that the time that writers spend here does not grow with the medium.
func (m *Medium) recentGarbage() Garbage {
	r := &m.recent
	r.Lock()
	defer r.Unlock()
	adopted := m.adopted.Load()
	whole := time.Since(m.born)-r.whole >= reclaimEvery*time.Duration(r.chunks/chunksPerCount)
	if !whole && r.garbage.adopted == adopted {
		return r.garbage
	}
	sum, chunks := Garbage{Cooling: m.cooling(), adopted: adopted}, 0
	t, usual := m.classThresholds(), m.usual()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachChunk(func(c *chunk) {
		if whole || !c.counted {
			m.countGarbage(c, usual, t)
		}
		sum.add(c.garbage)
		chunks++
	})
	if whole {
		r.whole, r.chunks = time.Since(m.born), chunks
	}
	r.garbage = sum
	return sum
}

func (m *Medium) countGarbage(c *chunk, usual atoll.BlockNo, t *thresholds) {
	var s Stats
	c.eachStored(func(o atoll.Ordinal, sl *slot) { m.addStats(&s, o, sl, usual, t) })
	c.garbage = s.garbage
	c.garbage.Segments = s.Segments
	c.garbage.reclaimable, c.garbage.waiting, c.garbage.dead = s.Reclaimable, s.Waiting, s.Dead
	c.counted = s.Open == 0 && s.Waiting == 0 // The count of such segments depends on the mark.
}

func (g *Garbage) add(part Garbage) {
	g.Ready += part.Ready
	g.Marked += part.Marked
	g.Deferred += part.Deferred
	g.Segments += part.Segments
	g.reclaimable += part.reclaimable
	g.waiting += part.waiting
	g.dead += part.dead
}
