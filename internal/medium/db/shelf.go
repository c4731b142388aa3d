package db

import (
	"encoding/binary"
	"hash/maphash"
	"slices"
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
	memory *Memory
	seed   maphash.Seed
	slots  []uint64 // in buckets of 8; a key is in one of them at most
	chunks [][]byte
	first  uint64 // place of the first chunk
	used   int    // bytes of the last one
	puts   int    // since the slots are as many as they are
	known  known
}

const (
	shelfChunk  = 64 << 10
	shelfRecord = 8 << 10 // larger records stay with Pebble
	shelfSlots  = 2 << 10 // at first
	bucket      = 8
	placeBits   = 48
	noRecord    = 0xffff
)

func newShelf(m *Memory) *shelf {
	return &shelf{memory: m, seed: maphash.MakeSeed()}
}

func (s *shelf) hash(key []byte) uint64 { return maphash.Bytes(s.seed, key) }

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
	return s.chunks[(place-s.first)/shelfChunk][place%shelfChunk:]
}

// find returns the slot of a key, whose hash is h, and its record, nil if it is not on the shelf.
func (s *shelf) find(key []byte, h uint64) (*uint64, []byte) {
	if len(s.slots) == 0 {
		return nil, nil
	}
	slots, tag := s.bucket(h)
	for i, slot := range slots {
		if slot>>placeBits != tag {
			continue
		}
		r := s.at(slot)
		if r != nil && int(binary.NativeEndian.Uint16(r)) == len(key) && string(r[4:4+len(key)]) == string(key) {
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
func (s *shelf) put(key, val []byte) {
	h := s.hash(key)
	slot, r := s.find(key, h)
	n := len(val)
	if val == nil {
		n = noRecord
	}
	if r != nil && int(binary.NativeEndian.Uint16(r[2:])) == n { // as long as it was
		copy(r[4+len(key):], val)
		return
	}
	if val != nil && filtered(key) {
		s.known.add(h, s.memory.knownLimit())
	}
	if slot != nil {
		*slot = 0
	}
	size := 4 + len(key) + len(val)
	if size > shelfRecord {
		return
	}
	if len(s.chunks) == 0 || s.used+size > shelfChunk {
		s.turn()
	}
	place := s.first + uint64(len(s.chunks)-1)*shelfChunk + uint64(s.used)
	r = s.chunks[len(s.chunks)-1][s.used:]
	s.used += size
	binary.NativeEndian.PutUint16(r, uint16(len(key)))
	binary.NativeEndian.PutUint16(r[2:], uint16(n))
	copy(r[4:], key)
	copy(r[4+len(key):], val)
	if s.puts++; s.puts > len(s.slots)*3/4 {
		s.grow()
	}
	s.hold(h, place)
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

// turn begins a new chunk, in the place of the first if there is no room for more.
func (s *shelf) turn() {
	s.used = 0
	if s.first == 0 || s.first>>(placeBits-1) != 0 { // places begin behind 0, and anew after 140 TB
		s.clear()
		s.first = shelfChunk
	}
	if len(s.chunks) > 0 && !s.memory.shelfGrows(len(s.chunks)) {
		c := s.chunks[0]
		s.chunks = append(slices.Delete(s.chunks, 0, 1), c)
		s.first += shelfChunk
		return
	}
	s.memory.shelved.Add(shelfChunk)
	s.chunks = append(s.chunks, make([]byte, shelfChunk))
}

// grow makes more slots, up to what the memory for shelves may need.
func (s *shelf) grow() {
	most := shelfSlots
	for int64(most)*64 < s.memory.shelves {
		most *= 2
	}
	if s.puts = 0; len(s.slots) >= most {
		return
	}
	old := s.slots
	s.slots = make([]uint64, min(max(len(old)*32, shelfSlots), most))
	for _, slot := range old {
		if r := s.at(slot); r != nil {
			s.hold(s.hash(r[4:4+binary.NativeEndian.Uint16(r)]), slot&(1<<placeBits-1))
		}
	}
}

// clear forgets everything and gives the memory back.
func (s *shelf) clear() {
	s.memory.shelved.Add(-int64(len(s.chunks)) * shelfChunk)
	s.slots, s.chunks, s.first, s.used, s.puts = nil, nil, 0, 0, 0
}
