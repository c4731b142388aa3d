package medium

import (
	"context"
	"fmt"
	"maps"
	"math"
	"sort"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

const (
	// CoolEarly is the pressure on a medium's class from which sealed data goes to the cold class whatever its age.
	CoolEarly = 0.75
	// MoveBelow is the pressure on a medium's class up to which existing data moves there. The rest is for new writes.
	MoveBelow = 0.85
	// agesAgain is the longest pause after LearnAges has failed.
	agesAgain = time.Minute
	// longestCopy is the longest segment that surely fits into one shard of a code 1+M.
	longestCopy = atoll.MaxSegmentBlocks / 4 * 3
)

// ages is what is known of the age of segments.
type ages struct {
	after time.Duration // The other fields hold for this Policy.ColdAfter.
	below atoll.Ordinal // Segments below this ordinal have reached that age.
	next  time.Time     // No other segment reaches it before this time.
}

// routing decides where segments belong, from one look at the policy and the nodes. Its methods
// need Medium.mu.
type routing struct {
	m      *Medium
	st     *catalog.State
	policy catalog.Policy
	code   catalog.Code  // code is the policy's SealedCode.
	aged   atoll.Ordinal // The data of segments below this ordinal belongs on the cold class.
	early  bool          // Space is short, so age does not count.

	compress     bool // New coded segments are compressed.
	recompresses bool // A compressed segment can be replaced by a smaller one, if need be in the last reserve.

	space   []stream.NodeSpace // This and segment are known only if segments may be compressed.
	segment int64              // A segment has so many bytes.

	takesReplicas bool // The class can take existing data as replicas.
	takesShards   bool // The class for shards can take more data.
	compactsCoded bool // It can at least replace a coded segment by a smaller one.
}

func (m *Medium) routing() routing {
	p, nodes := m.Info().Policy, m.opts.Nodes
	r := routing{m: m, st: m.opts.Catalog.State(), policy: p, code: p.SealedCode(), takesReplicas: true, takesShards: true, compactsCoded: true}
	r.compress = p.Compress
	if r.compress || m.table.hasCompression.Load() {
		r.space, r.segment = nodes.Space(), m.usual().Bytes()
	}
	if !p.HasClasses() {
		return r
	}
	pressure := m.Pressure()
	if p.Class != "" {
		r.takesReplicas = pressure < MoveBelow && nodes.ClassReady(p.Class, p.Replicas, stream.Ordinary)
	}
	if shards := r.code.Data + r.code.Parity; shards > 0 {
		r.compactsCoded = nodes.ClassReady(p.ShardClass(), shards, stream.Admitted)
		r.recompresses = r.compress && (r.compactsCoded || nodes.ClassReady(p.ShardClass(), shards, stream.Reclaim))
		r.takesShards = r.compactsCoded && (p.ColdClass == "" || nodes.ClassReady(p.ColdClass, shards, stream.Ordinary))
	}
	r.early = p.ColdClass != "" && pressure >= CoolEarly
	if a := m.knownAges(); r.early || p.ColdAfter == 0 {
		r.aged = math.MaxUint32
	} else {
		r.aged = a.below
	}
	return r
}

// OnHardDisks reports whether a segment that is being written has a replica of the class of hard disks.
func (m *Medium) OnHardDisks() bool {
	st := m.opts.Catalog.State()
	for _, u := range m.own.head().Unsealed {
		if u.Lane == catalog.Hot && st.CountInClass(st.CopysetOf(u.Seg).Nodes, "hdd") > 0 {
			return true
		}
	}
	return false
}

// knownAges returns what LearnAges has found for the present policy.
func (m *Medium) knownAges() ages {
	if a := m.ages.Load(); a != nil && a.after == m.Info().Policy.ColdAfter {
		return *a
	}
	return ages{}
}

// holds reports whether a segment has blocks that were first written to a lane. Data is first written to the hot
// lane, and the kind's map to the bulk lane.
func (t *table) holds(o atoll.Ordinal, first catalog.Lane) bool {
	for _, from := range t.moved[o] {
		if _, lane, _ := t.at(from).get(); lane == first {
			return true
		}
	}
	_, lane, _ := t.at(o).get()
	return lane == first
}

// hasData reports whether a segment may hold blocks that go to a cold class.
func (t *table) hasData(o atoll.Ordinal) bool { return !t.onlyIndex[o] && t.holds(o, catalog.Hot) }

// belongsCoded reports whether what lives in a segment belongs in a coded one.
func (r *routing) belongsCoded(o atoll.Ordinal, s *slot) bool {
	switch {
	case r.code.Data == 0 || !r.policy.Cools():
		return r.code.Data != 0
	case s.code().Data != 0:
		return r.code.Data > 1 || s.length <= longestCopy || r.compress && s.space() <= longestCopy
	case !r.policy.NeedsShards() && !r.untried(o, s):
		return false
	}
	return o < r.aged && r.m.table.hasData(o)
}

// encodes reports whether compacting a segment now makes a coded one.
func (r *routing) encodes(o atoll.Ordinal, s *slot) bool {
	return r.belongsCoded(o, s) && (r.takesShards || s.code().Data != 0)
}

// hasTarget reports whether the class to which compaction would take a segment can take it.
func (r *routing) hasTarget(o atoll.Ordinal, s *slot) bool {
	if r.encodes(o, s) {
		return r.takesShards
	}
	return r.takesReplicas
}

// offClass reports whether a segment has a replica or shard outside its class, and whether the leader
// replaces that member of the copyset.
func (r *routing) offClass(o atoll.Ordinal, s *slot) (off, leaders bool) {
	_, lane, _ := s.get()
	class, set := r.policy.Class, r.m.copysetOf(r.st, o, s)
	if lane == catalog.Shards {
		class = r.policy.ShardClass()
	}
	return r.st.CountInClass(set.Nodes, class) < len(set.Nodes), set.Class == class
}

// mustMove reports whether compaction has to empty a segment for the sake of its classes.
func (r *routing) mustMove(o atoll.Ordinal, s *slot) bool {
	if !r.policy.HasClasses() {
		return false
	}
	off, leaders := r.offClass(o, s)
	misplaced := off && !leaders
	cold := r.policy.ColdClass != "" && s.code().Data != 0
	return misplaced || cold && r.m.table.holds(o, catalog.Bulk)
}

// Encodes reports whether a segment is to be compacted by Encode rather than by Move.
func (m *Medium) Encodes(o atoll.Ordinal) bool {
	r := m.routing()
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.table.at(o)
	return s != nil && r.encodes(o, s)
}

// OffClassAfterMark reports whether segments could move to their class, or be dropped from another, after
// SealOpen and a checkpoint.
func (m *Medium) OffClassAfterMark() (some bool) {
	if m.Info().Policy.Class == "" {
		return false
	}
	r := m.routing()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		st, lane, _ := s.get()
		open := st == stateOpen && lane != catalog.Shards
		recent := open || st == stateLive && !m.before(&m.mu.man.Mark, lane, o)
		dead := st == stateLive && s.live.Load() == 0 && s.own == 0 && s.hold.Load() == 0 && len(m.table.moved[o]) == 0
		candidate := (recent || dead) && r.takesReplicas
		some = some || candidate && r.mustMove(o, s)
	})
	return some
}

// ClassSummary counts the medium's own bytes by where they are and belong. Its cost is proportional to the
// number of segments.
func (m *Medium) ClassSummary() (out catalog.ClassSummary) {
	if !m.Info().Policy.HasClasses() {
		return out
	}
	r, u, written := m.routing(), m.uncoded(), m.tails()
	cold, waits, due := r.policy.ColdClass != "", false, false
	m.mu.Lock()
	defer m.mu.Unlock()
	usual := m.usual()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		st, lane, _ := s.get()
		length := s.space()
		if st == stateOpen {
			length = written[o]
		} else if _, movable := m.judge(o, s, usual); st != stateLive || !movable && m.before(&m.mu.man.Mark, lane, o) {
			return
		}
		off, _ := r.offClass(o, s)
		coded := s.code().Data != 0
		switch {
		case off || r.mustMove(o, s) || r.wrongCode(s):
			out.Misplaced += length.Bytes()
		case !r.policy.Cools() || length == 0:
		case coded:
			due = due || r.untried(o, s) && u.worth()
			if cold {
				out.Cold += length.Bytes()
			}
		case st == stateOpen || !r.belongsCoded(o, s):
			waits = waits || m.table.hasData(o) && (r.policy.NeedsShards() || r.untried(o, s))
		case u.worth() && cold:
			out.Misplaced += length.Bytes()
		case u.worth():
			due = true
		}
	})
	out.Layout = r.st.ClassLayout()
	if waits || due {
		out.Due = m.knownAges().next
		if out.Due.IsZero() || due {
			out.Due = time.Now().UTC()
		}
	}
	return out
}

// cooling returns the bytes that are about to leave the medium's class because it is short of space.
func (m *Medium) cooling() int64 {
	if m.Info().Policy.ColdClass == "" || m.Pressure() < CoolEarly {
		return 0
	}
	if u := m.uncoded(); u.worth() && !u.blocked {
		return (u.waiting + u.late).Bytes()
	}
	return 0
}

// LearnAges finds the segments that have reached the age for the cold class. Ordinals follow the order of
// writing, so it reads the batch headers of only a few segments, and of none while no segment can be due.
// After an error, the ages that were known stay in force.
func (m *Medium) LearnAges(ctx context.Context) (err error) {
	now, a := time.Now(), m.knownAges()
	a.after = m.Info().Policy.ColdAfter
	if a.after == 0 || now.Before(a.next) {
		return nil
	}
	open := lowest(m.own.head(), catalog.Hot)
	var list []catalog.Sealed
	m.mu.Lock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		if st, lane, _ := s.get(); o >= a.below && o < open && st == stateLive && lane != catalog.Shards && m.table.hasData(o) {
			list = append(list, catalog.Sealed{Seg: s.body(m.id, o).seg, Length: s.length})
		}
	})
	m.mu.Unlock()
	a.next = now.Add(min(a.after, m.opts.Idle)) // An open segment may have been written long ago.
	if open == m.own.head().Next {
		a.next = now.Add(a.after)
	}
	aged := sort.Search(len(list), func(i int) bool {
		var written time.Time
		if err == nil {
			written, err = m.lastWrite(ctx, list[i])
		}
		due := written.Add(a.after)
		if !due.After(now) {
			return false
		}
		a.next = due
		if written.After(now) { // The clock of an earlier primary was ahead.
			a.next = now.Add(a.after)
		}
		return true
	})
	if err != nil {
		a.next = now.Add(min(a.after, agesAgain))
		m.ages.Store(&a)
		return fmt.Errorf("find the age of segments of medium %v: %w", m.id, err)
	}
	if aged > 0 {
		a.below = list[aged-1].Seg.Ordinal + 1
	}
	m.ages.Store(&a)
	return nil
}

// lastWrite returns when the last batch of a sealed segment was written.
func (m *Medium) lastWrite(ctx context.Context, s catalog.Sealed) (at time.Time, err error) {
	err = m.opts.Nodes.Headers(ctx, s.Seg, 0, s.Length, func(h segment.Header) error {
		at = h.Head().Clock
		return nil
	})
	return at, err
}

// splitIndex separates the runs of the kind's map and index from those of its data, if the former stay on another class, or plain.
func (m *Medium) splitIndex(c Cargo) (data, pages []Run) {
	if !m.Info().Policy.Cools() {
		return c.Live, nil
	}
	for _, r := range c.Live {
		if _, lane, _ := m.table.at(r.Ordinal).get(); lane == catalog.Bulk || r.Key < c.IndexKeys {
			pages = append(pages, r)
		} else {
			data = append(data, r)
		}
	}
	return data, pages
}

// noteOnlyIndex records that nothing in a segment goes to the cold class. Dead blocks stay dead, so that remains true.
func (m *Medium) noteOnlyIndex(o atoll.Ordinal) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.table.onlyIndex, func(o atoll.Ordinal, _ bool) bool {
		st, _, _ := m.table.at(o).get()
		return st != stateLive
	})
	m.table.onlyIndex[o] = true
}

// SharesClasses reports whether any medium of the cluster asks for a disk class. One medium can then be
// out of space while another is not.
func (m *Medium) SharesClasses() bool { return len(m.opts.Catalog.State().Classes) > 0 }

// thresholds holds the part of a segment that must be dead for compaction to take it, by the segment's class.
type thresholds struct {
	r           routing
	first, cold float64
	coldUrgent  bool // The cold class is short of space.
	classes     bool // The medium shares disk classes.
}

func (m *Medium) thresholds() thresholds {
	cold := m.coldPressure()
	return thresholds{r: m.routing(), first: pays(m.Pressure()), cold: pays(cold), coldUrgent: cold >= CoolEarly, classes: m.SharesClasses()}
}

// isCold reports whether compacting a segment frees space on the cold class.
func (t *thresholds) isCold(s *slot) bool { return t.r.policy.ColdClass != "" && s.code().Data != 0 }

// of returns the threshold of a segment. It is infinite for a cold segment while its class cannot take a
// smaller one, because the data would return to the first class. The caller holds Medium.mu.
func (t *thresholds) of(o atoll.Ordinal, s *slot) float64 {
	switch {
	case !t.isCold(s):
		return t.first
	case s.isCompressed() && !t.r.expands(o, s):
	case !t.r.compactsCoded && t.r.belongsCoded(o, s):
		return math.Inf(1)
	}
	return t.cold
}

// defers reports whether a segment could be compacted, but is below its threshold. The caller holds Medium.mu.
func (t *thresholds) defers(o atoll.Ordinal, s *slot, usual atoll.BlockNo) bool {
	v, ok := t.r.judge(o, s, usual)
	return ok && !t.r.m.worth(v.Blocks-v.Live, v.Blocks, usual, t.of(o, s))
}
