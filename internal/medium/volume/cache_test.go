package volume

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A cache that is resized while it is in use has right blocks only, and no more memory than
// it may.
func TestCacheResize(t *testing.T) {
	tiertest.Standard(t)
	const most = 8 << 20
	c := NewCache(most)
	rng := rand.New(rand.NewPCG(1, 1))
	block := func(loc int) []byte { return bytes.Repeat([]byte{byte(loc), byte(loc >> 8)}, atoll.BlockSize/2) }
	have, hits := make([]byte, atoll.BlockSize), 0
	for round, size := range []int64{most, 3 << 20, 1 << 20, 5 << 20, 0, 2 * most} {
		c.Resize(size)
		size = min(max(size, 1<<20), most)
		if c.Bytes() != size {
			t.Fatalf("round %d: %d bytes, want %d", round, c.Bytes(), size)
		}
		for range 10000 {
			loc := rng.IntN(4000)
			k := cacheKey{loc: atoll.Location(loc) << 16}
			if !c.get(k, have) {
				c.add(k, block(loc), true)
				continue
			}
			hits++
			if !bytes.Equal(have, block(loc)) {
				t.Fatalf("round %d: block %d is another's", round, loc)
			}
		}
		if used, slab := c.Used(), int64(cacheShards*slabBlocks*atoll.BlockSize); used > size+slab || used < size {
			t.Errorf("round %d: %d bytes in use, want about %d", round, used, size)
		}
	}
	if hits < 10000 {
		t.Errorf("%d hits", hits)
	}
}
