package db

import (
	"encoding/binary"
	"hash/maphash"
)

// shelf keeps records as Pebble has them, also that there is none, in memory that the
// garbage collector does not look into. A look here costs a tenth of one in Pebble.
// What is put on it takes the place of what was there longest.
//
//	slot   = tag:16 place:48   where a record begins, and some of its key's hash
//	record = key length:2 value length:2 (0xffff: there is none) key value
//
// Places count on for ever; one below the first chunk's means nothing any more.
type shelf struct {
	memory  *Memory
	seed    maphash.Seed
	slots   []uint64 // in buckets; a key is in one of them at most
	old     []uint64 // the slots before they were doubled, until all have moved
	moved   int      // of old, in order
	chunks  []chunk
	first   uint64 // place of the first chunk
	used    int    // bytes of the last one
	records int    // in all of them
	known   known

	stale map[string]uint64 // The records of these collections are invalid below a place.

	prefetched uint64 // The compiler would drop the loads of prefetch if their sum went nowhere.
}

// chunk is records that go together.
type chunk struct {
	bytes   *[shelfChunk]byte
	records int
}

const (
	shelfChunk  = 64 << 10
	shelfRecord = 8 << 10 // larger records stay with Pebble
	shelfSlots  = 2 << 10 // at first
	bucket      = 16      // with 8, one record in a hundred loses its slot
	placeBits   = 48
	noRecord    = 0xffff
)

func newShelf(m *Memory) *shelf {
	return &shelf{memory: m, seed: maphash.MakeSeed()}
}

func (s *shelf) hash(key []byte) uint64 { return maphash.Bytes(s.seed, key) }

func (s *shelf) hashString(key string) uint64 { return maphash.String(s.seed, key) }

// bucket returns where a key with this hash may be, and its tag.
func (s *shelf) bucket(h uint64) ([]uint64, uint64) {
	i := int(h) & (len(s.slots) - 1) &^ (bucket - 1)
	return s.slots[i : i+bucket : i+bucket], h >> placeBits
}

// at returns what lies at a slot's place, nil if that is gone.
func (s *shelf) at(slot uint64) []byte {
	place := slot & (1<<placeBits - 1)
	if place < s.first || slot == 0 {
		return nil
	}
	return s.chunks[(place-s.first)/shelfChunk].bytes[place%shelfChunk:]
}

// find returns the slot of a key, whose hash is h, and its record, nil if it is not on the shelf.
func (s *shelf) find(key []byte, h uint64) (*uint64, []byte) {
	if len(s.slots) == 0 {
		return nil, nil
	}
	if s.old != nil {
		s.move(int(h) & (len(s.old) - 1) &^ (bucket - 1))
	}
	slots, tag := s.bucket(h)
	for i, slot := range slots {
		if slot>>placeBits != tag {
			continue
		}
		r := s.at(slot)
		if r != nil && int(binary.NativeEndian.Uint16(r)) == len(key) && string(r[4:4+len(key)]) == string(key) {
			if len(s.stale) > 0 && slot&(1<<placeBits-1) < s.stale[string(groupOf(key))] {
				slots[i] = 0
				continue
			}
			return &slots[i], r
		}
	}
	return nil, nil
}

// get returns a record's value, nil if there is no record, and whether that is known.
// The value is valid until the next put.
func (s *shelf) get(key []byte) (val []byte, ok bool) {
	h := s.hash(key)
	_, r := s.find(key, h)
	if r == nil {
		return nil, filtered(key) && !s.known.has(h)
	}
	n := int(binary.NativeEndian.Uint16(r[2:]))
	if n == noRecord {
		return nil, true
	}
	return r[4+len(key):][:n:n], true
}

// put says what Pebble has under a key from now on; nil is no record.
func (s *shelf) put(key, val []byte) { s.update(key, val, true) }

// update is put; without add, the record takes no new place.
func (s *shelf) update(key, val []byte, add bool) {
	h := s.hash(key)
	slot, r := s.find(key, h)
	n := len(val)
	if val == nil {
		n = noRecord
	}
	if r != nil && len(val) != noRecord && int(binary.NativeEndian.Uint16(r[2:])) == n { // as long as it was
		copy(r[4+len(key):], val)
		return
	}
	if r != nil && val == nil {
		binary.NativeEndian.PutUint16(r[2:], noRecord)
		return
	}
	if val != nil && filtered(key) {
		s.known.add(h, s.memory.knownLimit())
	}
	if slot != nil {
		*slot = 0
	}
	size := 4 + len(key) + len(val)
	if size > shelfRecord || !add {
		return
	}
	if len(s.chunks) == 0 || s.used+size > shelfChunk {
		s.turn()
	}
	place := s.first + uint64(len(s.chunks)-1)*shelfChunk + uint64(s.used)
	last := &s.chunks[len(s.chunks)-1]
	r = last.bytes[s.used:]
	last.records++
	s.records++
	s.used += size
	binary.NativeEndian.PutUint16(r, uint16(len(key)))
	binary.NativeEndian.PutUint16(r[2:], uint16(n))
	copy(r[4:], key)
	copy(r[4+len(key):], val)
	s.hold(h, place)
	s.grow()
}

// hold gives a key with this hash a slot: a free one, or that of the oldest record.
func (s *shelf) hold(h, place uint64) {
	slots, tag := s.bucket(h)
	oldest := 0
	for i, slot := range slots {
		if slot&(1<<placeBits-1) < slots[oldest]&(1<<placeBits-1) {
			oldest = i
		}
	}
	slots[oldest] = tag<<placeBits | place
}

// bytes returns how much memory the shelf takes.
func (s *shelf) bytes() int64 { return int64(len(s.chunks))*shelfChunk + int64(len(s.slots))*8 }

// turn begins a new chunk, in the place of the first if there is no room for more.
func (s *shelf) turn() {
	spare := s.trim(shelfChunk)
	if s.first == 0 || s.first>>(placeBits-1) != 0 { // places begin behind 0, and anew after 140 TB
		s.clear()
		s.first, s.slots = shelfChunk, make([]uint64, shelfSlots)
		s.memory.shelved.Add(s.bytes())
	}
	if spare == nil {
		spare = new([shelfChunk]byte)
	}
	s.memory.shelved.Add(shelfChunk)
	s.chunks, s.used = append(s.chunks, chunk{bytes: spare}), 0
}

// trim drops the oldest chunks until the shelf may have so many bytes more, and returns one of
// them, nil if there was no need.
func (s *shelf) trim(more int64) (spare *[shelfChunk]byte) {
	for len(s.chunks) > 0 && !s.memory.shelfFits(s.bytes(), more) {
		spare = s.chunks[0].bytes
		s.records -= s.chunks[0].records
		s.chunks[0] = chunk{}
		s.chunks, s.first = s.chunks[1:], s.first+shelfChunk
		s.memory.shelved.Add(-shelfChunk)
	}
	if len(s.slots)*8 > 4*len(s.chunks)*shelfChunk { // little but slots is left
		s.clear()
	}
	return spare
}

// grow doubles the slots when half are taken, unless they would be larger than the records.
// Keys move a bucket at a time, so that no command waits for all.
func (s *shelf) grow() {
	switch {
	case s.old != nil:
		s.move(s.moved)
		if s.moved += bucket; s.moved == len(s.old) {
			s.old = nil
		}
	case s.records > len(s.slots)/2 && 2*len(s.slots)*8 <= len(s.chunks)*shelfChunk:
		s.memory.shelved.Add(int64(len(s.slots)) * 8)
		s.old, s.moved, s.slots = s.slots, 0, make([]uint64, 2*len(s.slots))
	}
}

// move empties the bucket of the old slots that begins at i into the new ones.
func (s *shelf) move(i int) {
	for _, slot := range s.old[i : i+bucket] {
		if r := s.at(slot); r != nil {
			s.hold(s.hash(r[4:4+binary.NativeEndian.Uint16(r)]), slot&(1<<placeBits-1))
		}
	}
	clear(s.old[i : i+bucket])
}

// invalidate forgets the records of the collection with this prefix.
func (s *shelf) invalidate(prefix []byte) {
	const maxStale = 4096
	if len(s.stale) == maxStale {
		s.clear()
	}
	if len(s.chunks) == 0 {
		return
	}
	if s.stale == nil {
		s.stale = make(map[string]uint64)
	}
	s.stale[string(prefix)] = s.first + uint64(len(s.chunks)-1)*shelfChunk + uint64(s.used)
}

// clear forgets all records and gives the memory back.
func (s *shelf) clear() {
	s.memory.shelved.Add(-s.bytes())
	s.slots, s.old, s.chunks, s.first, s.used, s.records = nil, nil, nil, 0, 0, 0
	s.stale = nil
}
