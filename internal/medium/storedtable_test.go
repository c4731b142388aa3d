package medium_test

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Whatever mix of chunks and deltas the manifests write, the stored table is the one in memory.
func TestStoredTableFollowsChanges(t *testing.T) {
	tiertest.Standard(t)
	rng := rand.New(rand.NewPCG(tiertest.Seed(t), 0))
	inBubble(t, 1, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, o := t.Context(), c.Owner("one")
		o.ManifestAfter = 2
		id := o.Create("book", 64).ID
		b := mustBook(t, o, id)
		first, count, err := b.m.Age(ctx, 200)
		must(t, err)
		kill := func(i, blocks int) {
			if live, _ := b.m.LiveBlocks(first + atoll.Ordinal(i)); live > 0 {
				b.m.Live(first+atoll.Ordinal(i), -min(live, blocks))
			}
		}
		peakDeltas := 0
		for round := range uint64(100) {
			for i := range uint64(rng.IntN(12)) {
				must(t, b.put(rng.Uint64N(40), 100*round+i))
			}
			for range rng.IntN(1 << rng.IntN(10)) {
				kill(rng.IntN(count), 1+rng.IntN(20)/19*medium.AgedLive)
			}
			for i := 0; round == 70 && i < 1100; i++ { // Whole chunks leave the table.
				kill(i, medium.AgedLive)
			}
			if rng.IntN(4) == 0 {
				must(t, b.m.FailManifest())
			}
			must(t, b.checkpoint())
			for victim := range b.m.Movable() {
				if written := int(victim-first) >= count+200; written && rng.IntN(20) == 0 {
					_, runs, err := b.pick(victim)
					if err == nil {
						err = b.m.Move(ctx, victim, runs)
					}
					if !errors.Is(err, atoll.ErrNotExist) { // A manifest may have dropped it.
						must(t, err)
					}
				}
			}
			synctest.Sleep(time.Second)
			must(t, b.m.CompareStored(ctx))
			must(t, readAll(b.m, b.cur))
			peakDeltas = max(peakDeltas, b.m.Deltas())
			if rng.IntN(10) == 0 {
				must(t, b.m.Close(ctx))
				b = mustBook(t, o, id)
			}
		}
		if peakDeltas < 2 || peakDeltas > 12 {
			t.Errorf("the manifests had up to %d deltas", peakDeltas)
		}
	})
}

// compactedBook returns a book whose key 0 has moved. Its remap lies apart from the newest manifest.
func compactedBook(t *testing.T, o *mediumtest.Owner) *book {
	return moveFirstKey(t, mustBook(t, o, o.Create("book", 64).ID))
}

func moveFirstKey(t *testing.T, b *book) *book {
	ctx := t.Context()
	must(t, b.put(0, 1))
	must(t, b.m.SealOpen(ctx))
	must(t, b.put(1, 2))
	must(t, b.checkpoint())
	victim, runs, err := b.pick(b.cur[0].at.Ordinal())
	must(t, err)
	must(t, b.m.Move(ctx, victim, runs))
	must(t, b.m.SealOpen(ctx))
	must(t, b.checkpoint())
	return b
}

// loseRemap closes a compacted book, deletes the segment with its remap, and opens it again.
func loseRemap(t *testing.T, b *book) *book {
	seg := b.m.RemapAt(b.cur[0].at.Ordinal())
	must(t, b.m.Close(t.Context()))
	_, err := b.o.Nodes.Delete(t.Context(), seg, b.m.Epoch())
	must(t, err)
	return mustBook(t, b.o, seg.Medium)
}

func TestLostRemapCostsOnlyItsBlocks(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		b := loseRemap(t, compactedBook(t, c.Owner("one")))
		must(t, readAll(b.m, shelf{1: b.cur[1]}))
		if read, check := readAll(b.m, b.cur), b.m.Check(t.Context()); !errors.Is(read, atoll.ErrCorrupt) || !errors.Is(check, atoll.ErrCorrupt) {
			t.Errorf("the read returns %v, and the check %v", read, check)
		}
		must(t, b.put(0, 3))
		for range 3 { // The remap goes, and then the segment that had it.
			must(t, b.checkpoint())
		}
		must(t, b.check())
	})
}

func TestSalvageReleasesWhatALostRemapKeeps(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		ctx, b := t.Context(), loseRemap(t, compactedBook(t, c.Owner("one")))
		for _, dryRun := range []bool{true, false} {
			if loss, err := b.m.SalvageRemaps(ctx, dryRun); err != nil || loss.DataBytes != atoll.BlockSize {
				t.Errorf("dry run %t: %+v, %v", dryRun, loss, err)
			}
		}
		must(t, b.checkpoint())
		must(t, b.m.Check(ctx))
		if err := readAll(b.m, b.cur); !medium.Damaged(err) {
			t.Errorf("a block that was given up reads: %v", err)
		}
	})
}

// The chunks of the levels before 7 do not list the targets of remaps. The next manifest adds them.
func TestDenseTableIsConverted(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		o := c.Owner("one")
		b, dense := mustBook(t, o, o.Create("book", 64).ID), 0
		b.m.WriteDenseChunks(&dense)
		moveFirstKey(t, b)
		must(t, b.m.Close(t.Context()))
		if dense == 0 {
			t.Fatal("the table has no dense chunk")
		}
		b = mustBook(t, o, b.m.Info().ID)
		must(t, b.check())
		must(t, b.checkpoint())
		must(t, b.check())
		loseRemap(t, b) // An open no longer reads it.
	})
}
