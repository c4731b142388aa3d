package medium

import (
	"slices"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/segment"
)

// table is the segment table in memory: dense by ordinal, in chunks as on disk.
// Looking up and counting take no lock; everything else is guarded by the
// medium's mutex.
type table struct {
	chunks atomic.Pointer[[]*chunk] // index by (ordinal-1)/chunkEntries; nil = all gone
	rare   map[atoll.Ordinal]*rare
	// moved tells, for a segment that blocks were moved into, which compacted
	// segments they are of, and how many.
	moved map[atoll.Ordinal]map[atoll.Ordinal]int32
	// onlyIndex has the segments in which Encode has found nothing for a cold class. It is not stored.
	onlyIndex map[atoll.Ordinal]bool
	// live is the sum of all slots' live counts.
	live atomic.Int64
}

// chunk is a run of chunkEntries slots.
type chunk struct {
	slots    [chunkEntries]slot
	recount  atomic.Bool // Live was called since the counts were last frozen
	dirty    bool        // differs from what ref points at
	ref      Ref         // where the last manifest has it
	used     int         // slots in use
	firstOrd atoll.Ordinal
	// referenced says that the last draft found blocks in use in every segment, so that none can be dropped.
	referenced bool
}

// slot is one segment.
type slot struct {
	info   atomic.Uint64 // copyset, code, lane and state
	live   atomic.Int32  // blocks the kind references, now
	hold   atomic.Int32  // reasons of the kind to keep it although not referenced
	length atoll.BlockNo
	size   atoll.BlockNo // as made; 0 not known
	saved  int32         // live count of the last manifest
	own    int32         // records of the manifest in force that lie here
	remap  atomic.Pointer[remap]
	salt   atomic.Uint64 // crypt.Salt; set before the state, and never taken away

	remapAt Ref   // The remap is stored here.
	remaps  int32 // So many of the own records are remaps.
	movedIn int32 // About so many of the blocks that were moved here are in use, by the saved counts.
	removed bool  // The segment is compacted, and no node holds it any more.
}

// rare is what few segments have.
type rare struct {
	unverified []atoll.NodeID
	refused    bool // An unverified replica cannot be completed under this epoch. This is not stored.
}

// plain reports whether nothing rare is known.
func (r *rare) plain() bool {
	return len(r.unverified) == 0
}

func packInfo(s state, l catalog.Lane, code catalog.Code, c atoll.CopysetID) uint64 {
	return uint64(c)<<32 | uint64(code.Parity)<<24 | uint64(code.Data)<<16 | uint64(l)<<8 | uint64(s)
}

func (s *slot) get() (st state, lane catalog.Lane, copyset atoll.CopysetID) {
	if s == nil { // its chunk has left the table
		return stateGone, 0, 0
	}
	v := s.info.Load()
	return state(v), catalog.Lane(v >> 8), atoll.CopysetID(v >> 32)
}

func (s *slot) setState(st state) { s.info.Store(s.info.Load()&^0xff | uint64(st)) }

// code returns the code of a coded segment, zero for others.
func (s *slot) code() catalog.Code {
	if s == nil {
		return catalog.Code{}
	}
	v := s.info.Load()
	return catalog.Code{Data: int(v >> 16 & 0xff), Parity: int(v >> 24 & 0xff)}
}

// shape returns how a segment is spread. The length of a coded one is there
// before its code and never changes.
func (s *slot) shape() segment.Shape {
	code := s.code()
	if code.Data == 0 {
		return segment.Shape{}
	}
	return segment.ShapeFor(code.Data, code.Parity, s.length)
}

// body returns where the bytes of a segment are.
func (s *slot) body(m atoll.MediumID, o atoll.Ordinal) body {
	shape := s.shape()
	_, _, copyset := s.get()
	return body{atoll.SegmentID{Medium: m, Ordinal: o, Copyset: copyset}, shape}
}

func newTable() *table {
	t := &table{rare: map[atoll.Ordinal]*rare{}, moved: map[atoll.Ordinal]map[atoll.Ordinal]int32{}, onlyIndex: map[atoll.Ordinal]bool{}}
	t.chunks.Store(&[]*chunk{})
	return t
}

// at returns the slot of an ordinal, or nil. It takes no lock.
func (t *table) at(o atoll.Ordinal) *slot {
	c := t.chunkOf(o)
	if c == nil {
		return nil
	}
	return &c.slots[(o-1)%chunkEntries]
}

func (t *table) chunkOf(o atoll.Ordinal) *chunk {
	list := *t.chunks.Load()
	i := int((o - 1) / chunkEntries)
	if o == 0 || i >= len(list) {
		return nil
	}
	return list[i]
}

// gone reports whether a chunk was left out because every segment of it is.
func (t *table) gone(o atoll.Ordinal) bool {
	list := *t.chunks.Load()
	i := int((o - 1) / chunkEntries)
	return o != 0 && i < len(list) && list[i] == nil
}

// install puts a chunk at its place, or nil for one whose segments are gone.
func (t *table) install(i int, c *chunk) {
	list := slices.Clone(*t.chunks.Load())
	for len(list) <= i {
		list = append(list, &chunk{firstOrd: atoll.Ordinal(len(list)*chunkEntries + 1)})
	}
	list[i] = c
	t.chunks.Store(&list)
}

// set puts a segment into the table.
func (t *table) set(o atoll.Ordinal, e entry) {
	i := int((o - 1) / chunkEntries)
	if i >= len(*t.chunks.Load()) {
		t.install(i, &chunk{firstOrd: atoll.Ordinal(i*chunkEntries + 1)})
	}
	c := t.chunkOf(o)
	if c == nil {
		return
	}
	s := &c.slots[(o-1)%chunkEntries]
	if s.length != e.Length { // a reader may have it in hand
		s.length = e.Length
	}
	if e.Size != 0 {
		s.size = e.Size
	}
	if e.Salt != 0 {
		s.salt.Store(uint64(e.Salt))
	}
	s.remapAt, s.removed = e.Remap, e.Removed
	if len(e.Unverified) == 0 {
		delete(t.rare, o)
	} else {
		t.rare[o] = &rare{unverified: slices.Clone(e.Unverified)}
	}
	s.info.Store(packInfo(e.State, e.Lane, e.Code, e.Copyset))
	c.used = max(c.used, int((o-1)%chunkEntries)+1)
	c.dirty = true
}

// count adds to a segment's live blocks. It takes no lock.
func (t *table) count(o atoll.Ordinal, delta int) {
	c := t.chunkOf(o)
	atoll.Assert(c != nil, "live count of unknown segment %d", o)
	n := c.slots[(o-1)%chunkEntries].live.Add(int32(delta))
	atoll.Assert(n >= 0, "live count of segment %d is %d", o, n)
	t.live.Add(int64(delta))
	c.recount.Store(true)
}

// entryAt returns what a manifest is to say of slot i with count live.
func (t *table) entryAt(c *chunk, i int, live int32) entry {
	s := &c.slots[i]
	st, lane, copyset := s.get()
	e := entry{State: st, Lane: lane, Code: s.code(), Copyset: copyset, Length: s.length, Size: s.size, Live: live, Salt: s.getSalt()}
	e.Remap, e.Removed = s.remapAt, s.removed
	if r := t.rare[c.firstOrd+atoll.Ordinal(i)]; r != nil {
		e.Unverified = r.unverified
	}
	return e
}

// freeze returns the live counts of a chunk now.
func (c *chunk) freeze() []int32 {
	counts := make([]int32, c.used)
	for i := range counts {
		counts[i] = c.slots[i].live.Load()
	}
	return counts
}

// counts returns the live counts that the last manifest has of a chunk.
func (c *chunk) counts() []int32 {
	counts := make([]int32, c.used)
	for i := range counts {
		counts[i] = c.slots[i].saved
	}
	return counts
}

// load fills the table with a decoded chunk.
func (t *table) load(i int, ref Ref, entries []entry) {
	c := &chunk{firstOrd: atoll.Ordinal(i*chunkEntries + 1), ref: ref}
	t.install(i, c)
	for j, e := range entries {
		if e.State == stateNone {
			continue
		}
		t.set(c.firstOrd+atoll.Ordinal(j), e)
		c.slots[j].live.Store(e.Live)
		c.slots[j].saved = e.Live
		t.live.Add(int64(e.Live))
	}
	c.dirty = false
}

// allGone reports whether every segment of a full chunk is gone, those below
// base never were.
func (c *chunk) allGone(base atoll.Ordinal) bool {
	for i := range c.slots {
		if c.firstOrd+atoll.Ordinal(i) < base {
			continue
		}
		if st, _, _ := c.slots[i].get(); st != stateGone || c.slots[i].own != 0 {
			return false
		}
	}
	return true
}

// each calls fn for every known segment in order.
func (t *table) each(fn func(o atoll.Ordinal, s *slot)) {
	for _, c := range *t.chunks.Load() {
		if c != nil {
			c.each(fn)
		}
	}
}

func (c *chunk) each(fn func(o atoll.Ordinal, s *slot)) {
	for i := range c.used {
		if st, _, _ := c.slots[i].get(); st != stateNone {
			fn(c.firstOrd+atoll.Ordinal(i), &c.slots[i])
		}
	}
}

// own counts the manifest's own records in a segment.
func (t *table) own(r Ref, delta int32) {
	if s := t.at(r.Ordinal); s != nil && !r.IsZero() {
		s.own += delta
	}
}

// ownVersions counts the records of a manifest's versions.
func (t *table) ownVersions(man *manifest, delta int32) {
	for _, g := range man.Pages {
		t.own(g.Ref, delta)
	}
	for i := range man.Versions {
		t.own(man.Versions[i].Root, delta)
	}
}

// setRemap gives a segment its remap, which lies at ref; nil takes it away.
func (t *table) setRemap(o atoll.Ordinal, ref Ref, r *remap) {
	s := t.at(o)
	if old := s.remap.Load(); old != nil {
		for _, p := range old.targets {
			delete(t.moved[p.ordinal], o)
			if len(t.moved[p.ordinal]) == 0 {
				delete(t.moved, p.ordinal)
			}
			if c := t.chunkOf(p.ordinal); c != nil {
				c.referenced = false
			}
		}
		t.countRemap(s, -1)
	}
	s.remap.Store(r)
	s.remapAt = ref
	if r == nil {
		s.removed = false
		return
	}
	for _, p := range r.targets {
		if t.moved[p.ordinal] == nil {
			t.moved[p.ordinal] = map[atoll.Ordinal]int32{}
		}
		t.moved[p.ordinal][o] = p.blocks
	}
	t.countRemap(s, +1)
}

// countRemap adds a slot's remap to the counts of the segments that hold it and its blocks, or subtracts it.
func (t *table) countRemap(s *slot, sign int32) {
	t.own(s.remapAt, sign)
	if at := t.at(s.remapAt.Ordinal); at != nil {
		at.remaps += sign
	}
	t.countMoved(s, sign)
}

// countMoved adds the saved count of a compacted segment to those that hold its blocks, or subtracts it.
// It assumes that as large a part of the moved blocks has died in each.
func (t *table) countMoved(s *slot, sign int32) {
	r := s.remap.Load()
	if r == nil {
		return
	}
	total := int64(0)
	for _, p := range r.targets {
		total += int64(p.blocks)
	}
	for _, p := range r.targets {
		if to := t.at(p.ordinal); to != nil {
			share := (int64(s.saved)*int64(p.blocks) + total - 1) / max(total, 1)
			to.movedIn += sign * min(p.blocks, int32(share))
		}
	}
}

// save sets the count that the manifest in force has of a segment.
func (t *table) save(s *slot, count int32) {
	if s.saved != count {
		t.countMoved(s, -1)
		s.saved = count
		t.countMoved(s, +1)
	}
}

// taken returns about what a segment takes on disks. usual is the size of those
// of which it is not known.
func (s *slot) taken(usual atoll.BlockNo) atoll.BlockNo {
	if s.code().Data != 0 {
		return s.length
	}
	if s.size != 0 {
		usual = s.size
	}
	return room(s.length, usual)
}

// room returns what a segment takes on disks that was made with a size and
// sealed at length; 0 while it is open. Nodes take back the rest of one that was
// sealed short, or whose file is of no use for another.
func room(length, size atoll.BlockNo) atoll.BlockNo {
	if length == 0 || length >= size-size/4 && atoll.IsSegmentSize(size) {
		return max(length, size)
	}
	return length
}

// likely returns about how many blocks of a segment's bytes are in use.
func (s *slot) likely() atoll.BlockNo {
	if st, _, _ := s.get(); st == stateVirtual {
		return atoll.BlockNo(s.movedIn)
	}
	return atoll.BlockNo(s.movedIn + max(s.live.Load(), s.saved))
}
