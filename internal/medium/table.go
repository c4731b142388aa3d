package medium

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// table is the segment table in memory: dense by ordinal, in chunks as on disk.
// Looking up and counting take no lock; everything else is guarded by the
// medium's mutex.
type table struct {
	chunks atomic.Pointer[[]*chunk] // index by (ordinal-1)/chunkEntries; nil = all gone
	rare   map[atoll.Ordinal]*rare
	// moved tells, for a segment that blocks were moved into, which compacted
	// segments they are of.
	moved sources
	// remapsIn lists the segments whose remaps are stored in a segment.
	remapsIn sources
	// deltas has the ordinals in each delta of the manifest in force.
	deltas map[Ref][]atoll.Ordinal
	// These are the number of all remaps, and their stored size.
	remaps      int
	remapBlocks int64
	// onlyIndex has the segments in which Encode has found nothing for a cold class. It is not stored.
	onlyIndex map[atoll.Ordinal]bool
	// live is the sum of all slots' live counts.
	live atomic.Int64
	// hasCompression says that an entry is or was one that only format level 8 can store.
	hasCompression atomic.Bool

	knownLive map[route]int32 // At least so many of the blocks that moved there are in use. This is not stored.
}

// chunk is a run of chunkEntries slots.
type chunk struct {
	links    []link // They are in the order of their slots.
	ref      Ref    // where the last manifest has it
	serial   uint64 // This is the serial number in that record.
	used     int    // slots in use
	firstOrd atoll.Ordinal

	recount atomicSlotSet // Live was called for these since a draft last took the counts.
	changed slotSet       // These differ from the stored table.
	watched slotSet       // These are open or have no blocks in use, so the next draft looks at them.
	stored  slotSet       // Nodes may hold these.

	garbage Garbage // This is the chunk's part of the last count.
	counted bool    // No manifest has changed that part since.

	remapMu sync.Mutex // It is also held for a change of remapAt, which readers need without the medium's mutex.
	slots   [chunkEntries]slot
}

func chunkIndex(o atoll.Ordinal) int       { return int((o - 1) / chunkEntries) }
func slotOf(o atoll.Ordinal) int           { return int((o - 1) % chunkEntries) }
func firstOrdinal(index int) atoll.Ordinal { return atoll.Ordinal(index*chunkEntries + 1) }

// slot is one segment.
type slot struct {
	info   atomic.Uint64 // copyset, code, lane and state
	live   atomic.Int32  // blocks the kind references, now
	hold   atomic.Int32  // reasons of the kind to keep it although not referenced
	length atoll.BlockNo
	size   atoll.BlockNo // as made; 0 not known
	saved  int32         // live count of the last manifest
	own    int32         // blocks of the manifest in force that lie here
	salt   atomic.Uint64 // crypt.Salt; set before the state, and never taken away

	remapAt Ref   // The remap is stored here.
	movedIn int32 // About so many of the blocks that were moved here are in use, by the saved counts.
	removed bool  // The segment is compacted, and no node holds it any more.

	incompressible bool
	stored         atoll.BlockNo // This is entry.Stored. Like length, it is there before the code.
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
	return segment.ShapeFor(code.Data, code.Parity, s.space())
}

func (s *slot) isCompressed() bool { return s.stored != 0 }

// space is like entry.space. Liveness counts plain blocks, and space counts these.
func (s *slot) space() atoll.BlockNo { return cmp.Or(s.stored, s.length) }

// body returns where the bytes of a segment are.
func (s *slot) body(m atoll.MediumID, o atoll.Ordinal) body {
	shape := s.shape()
	_, _, copyset := s.get()
	return body{seg: atoll.SegmentID{Medium: m, Ordinal: o, Copyset: copyset}, shape: shape}
}

func newTable() *table {
	t := &table{rare: map[atoll.Ordinal]*rare{}, moved: sources{}, remapsIn: sources{}, deltas: map[Ref][]atoll.Ordinal{}, onlyIndex: map[atoll.Ordinal]bool{}}
	t.knownLive = map[route]int32{}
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
	if s.stored != e.Stored {
		s.stored = e.Stored
	}
	s.incompressible = e.Incompressible
	if e.hasCompression() {
		t.hasCompression.Store(true)
	}
	if e.Size != 0 {
		s.size = e.Size
	}
	if e.Salt != 0 {
		s.salt.Store(uint64(e.Salt))
	}
	if s.remapAt != e.Remap {
		t.setRemap(o, e.Remap, e.Targets)
	}
	s.removed = e.Removed
	if len(e.Unverified) == 0 {
		delete(t.rare, o)
	} else {
		t.rare[o] = &rare{unverified: slices.Clone(e.Unverified)}
	}
	s.info.Store(packInfo(e.State, e.Lane, e.Code, e.Copyset))
	c.used = max(c.used, int((o-1)%chunkEntries)+1)
	c.stored.add(slotOf(o))
	t.touch(o)
}

// touch has the next manifest store a segment's entry.
func (t *table) touch(o atoll.Ordinal) {
	if c := t.chunkOf(o); c != nil {
		c.changed.add(slotOf(o))
		c.counted = false
	}
}

// watch has the next draft look whether a segment can be dropped.
func (t *table) watch(o atoll.Ordinal) {
	if c := t.chunkOf(o); c != nil {
		c.watched.add(slotOf(o))
	}
}

// count adds to a segment's live blocks. It takes no lock.
func (t *table) count(o atoll.Ordinal, delta int) {
	c := t.chunkOf(o)
	atoll.Assert(c != nil, "live count of unknown segment %d", o)
	n := c.slots[(o-1)%chunkEntries].live.Add(int32(delta))
	atoll.Assert(n >= 0, "live count of segment %d is %d", o, n)
	t.live.Add(int64(delta))
	c.recount.add(slotOf(o))
}

// entryAt returns what a manifest is to say of slot i, with its saved count.
func (t *table) entryAt(c *chunk, i int) entry {
	s := &c.slots[i]
	st, lane, copyset := s.get()
	e := entry{State: st, Lane: lane, Code: s.code(), Copyset: copyset, Length: s.length, Size: s.size, Live: s.saved, Salt: s.getSalt()}
	e.Stored, e.Incompressible = s.stored, s.incompressible
	e.Remap, e.Targets, e.Removed = s.remapAt, t.targets(c.firstOrd+atoll.Ordinal(i)), s.removed
	if r := t.rare[c.firstOrd+atoll.Ordinal(i)]; r != nil {
		e.Unverified = r.unverified
	}
	return e
}

// load enters a stored chunk or delta into the table, which already has all its chunks.
func (t *table) load(at partRef, part *tablePart) {
	t.own(at.Ref, +1)
	if at.Serial == 0 {
		c := t.chunkOf(at.First)
		c.ref, c.serial = at.Ref, part.serial
	}
	var ordinals []atoll.Ordinal
	for _, r := range part.rows {
		o := r.ordinal
		t.save(o, r.Live)
		t.set(o, r.entry)
		t.live.Add(int64(r.Live - t.at(o).live.Swap(r.Live)))
		t.chunkOf(o).changed.remove(slotOf(o))
		if r.Live == 0 || r.State == stateOpen {
			t.watch(o)
		}
		if at.Serial != 0 {
			ordinals = append(ordinals, o)
		}
	}
	if at.Serial != 0 {
		t.deltas[at.Ref] = ordinals
	}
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

// eachStored calls fn for the segments of a chunk that nodes may hold. In an aged table, those are a tenth.
func (c *chunk) eachStored(fn func(o atoll.Ordinal, s *slot)) {
	for i := range c.stored.all {
		s := &c.slots[i]
		if st, _, _ := s.get(); st == stateGone || st == stateVirtual && s.removed {
			c.stored.remove(i)
		} else {
			fn(c.firstOrd+atoll.Ordinal(i), s)
		}
	}
}

// chunksPerLock is how many chunks a walk visits before it lets others have the medium's mutex.
const chunksPerLock = 16

// eachChunk calls fn for every chunk in order. The caller holds m.mu, which is released now and then.
func (m *Medium) eachChunk(fn func(*chunk)) {
	for i, visited := 0, 0; i < len(*m.table.chunks.Load()); i++ {
		c := (*m.table.chunks.Load())[i]
		if c == nil {
			continue
		}
		fn(c)
		visited++
		if visited%chunksPerLock == 0 {
			m.mu.Unlock()
			m.mu.Lock()
		}
	}
}

// eachStored is eachChunk for the segments that nodes may hold.
func (m *Medium) eachStored(fn func(o atoll.Ordinal, s *slot)) {
	m.eachChunk(func(c *chunk) { c.eachStored(fn) })
}

// own counts the blocks of one of the manifest's own records in their segment.
func (t *table) own(r Ref, delta int32) {
	if c := t.chunkOf(r.Ordinal); c != nil {
		c.slots[slotOf(r.Ordinal)].own += delta * int32(r.Blocks)
		c.counted = false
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

// save sets the count that the manifest in force has of a segment.
func (t *table) save(o atoll.Ordinal, count int32) {
	t.countMoved(o, -1)
	t.lowerKnownLive(o, t.at(o).saved-count)
	t.at(o).saved = count
	t.countMoved(o, +1)
}

// taken returns about what a segment takes on disks. usual is the size of those
// of which it is not known.
func (s *slot) taken(usual atoll.BlockNo) atoll.BlockNo {
	if s.code().Data != 0 {
		return s.space()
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

// fewOwnBlocks of a manifest are not worth keeping a segment for.
const fewOwnBlocks = 64

// needed is likely with the manifest's own blocks, unless they are few. Otherwise the table and the
// versions' roots of a large medium would count as garbage, and be copied again and again.
func (s *slot) needed() atoll.BlockNo {
	if s.own <= fewOwnBlocks {
		return min(s.likely(), s.length)
	}
	return min(s.likely()+atoll.BlockNo(s.own), s.length)
}

// neededSpace returns about how much of space the needed blocks take.
func (s *slot) neededSpace() atoll.BlockNo {
	if !s.isCompressed() {
		return s.needed()
	}
	return atoll.BlockNo((uint64(s.needed())*uint64(s.stored) + uint64(s.length) - 1) / uint64(s.length))
}
