package volume

import (
	"math/rand/v2"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestBirthsAgreeWithEachBlock(t *testing.T) {
	rng := rand.New(rand.NewPCG(tiertest.Seed(t), 0))
	draw := func() horizon {
		return horizon{atoll.MakeLocation(1+atoll.Ordinal(rng.IntN(4)), atoll.BlockNo(rng.IntN(4)), 0), rng.Uint32N(16)}
	}
	for range 10_000 {
		c, after, until, want := &contents{}, draw(), draw(), false
		for range rng.IntN(5) {
			born := draw()
			list := []*[]placed{&c.data, &c.leaves, &c.nodes}[rng.IntN(3)]
			*list = append(*list, placed{loc: born.at, aux: uint64(born.epoch)})
			if list == &c.data {
				want = want || !after.data(born.at) && until.data(born.at)
			} else {
				want = want || !after.page(born.epoch) && until.page(born.epoch)
			}
		}
		if birthsOf(c).between(after, until) != want {
			t.Fatalf("%+v between %v and %v: want %t", c, after, until, want)
		}
	}
}
