package medium

import (
	"math/bits"
	"sync/atomic"
)

// slotSet is a set of a chunk's slots.
type slotSet [chunkEntries / 64]uint64

func (s *slotSet) add(i int)    { s[i/64] |= 1 << (i % 64) }
func (s *slotSet) remove(i int) { s[i/64] &^= 1 << (i % 64) }

func (s *slotSet) merge(other slotSet) {
	for w := range s {
		s[w] |= other[w]
	}
}

func (s *slotSet) len() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// all yields the slots in order. The caller may remove the current one.
func (s *slotSet) all(yield func(int) bool) {
	for w, word := range s {
		for ; word != 0; word &= word - 1 {
			if !yield(64*w + bits.TrailingZeros64(word)) {
				return
			}
		}
	}
}

// atomicSlotSet is a slotSet that needs no lock.
type atomicSlotSet [chunkEntries / 64]atomic.Uint64

func (s *atomicSlotSet) add(i int) { s[i/64].Or(1 << (i % 64)) }

// take empties the set and returns what it held.
func (s *atomicSlotSet) take() (held slotSet) {
	for w := range s {
		if s[w].Load() != 0 {
			held[w] = s[w].Swap(0)
		}
	}
	return held
}
