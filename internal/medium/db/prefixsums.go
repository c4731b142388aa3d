package db

import (
	"math/bits"
	"slices"
)

// prefixSums is a Fenwick tree over counts that are not negative. Its methods take logarithmic time.
type prefixSums []int64

func newPrefixSums(counts []int64) prefixSums {
	s := slices.Clone(counts)
	for i := range s {
		if parent := i | (i + 1); parent < len(s) {
			s[parent] += s[i]
		}
	}
	return s
}

// add changes count i.
func (s prefixSums) add(i int, by int64) {
	for ; i < len(s); i |= i + 1 {
		s[i] += by
	}
}

// before returns the sum of the first i counts.
func (s prefixSums) before(i int) (sum int64) {
	for ; i > 0; i &= i - 1 {
		sum += s[i-1]
	}
	return sum
}

// find returns the last count before which the sum is at most rank.
func (s prefixSums) find(rank int64) (i int) {
	for step := 1 << bits.Len(uint(len(s))); step > 0; step /= 2 {
		if i+step < len(s) && s[i+step-1] <= rank {
			i += step
			rank -= s[i-1]
		}
	}
	return i
}
