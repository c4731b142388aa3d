package fs

import (
	"iter"
	"slices"
)

// CountHeld returns how many inodes the client holds.
func (c *Client) CountHeld() (n int) {
	for i := range c.holds {
		shard := &c.holds[i]
		shard.Lock()
		n += len(shard.m)
		shard.Unlock()
	}
	return n
}

// SampleHeld yields about n of the inodes that the client holds, chosen at random, in lists of at most size.
func (c *Client) SampleHeld(n, size int) iter.Seq[[]uint64] {
	return func(yield func([]uint64) bool) {
		for i := range c.holds {
			for list := range slices.Chunk(c.holds[i].sample(n/len(c.holds)+1), size) {
				if !yield(list) {
					return
				}
			}
		}
	}
}

func (s *holdShard) sample(n int) (inodes []uint64) {
	s.Lock()
	defer s.Unlock()
	for ino := range s.m {
		if inodes = append(inodes, ino); len(inodes) == n {
			break
		}
	}
	return inodes
}
