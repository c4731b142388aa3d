package medium

import (
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/kv"
	"github.com/atollstore/atoll/internal/tiertest"
)

// overwrites is how many compacted segments an aged medium has for each stored one.
const overwrites = 10

// aged returns the table of a medium with so many stored segments, after many random overwrites.
// Its remaps are shorter than real ones, which changes their memory and nothing else.
func aged(t testing.TB, stored int) *Medium {
	store := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { _ = store.Close() })
	cat, err := catalog.OpenWith(t.Context(), store.Client("test"), catalog.Options{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cat.Close() })
	compacted := atoll.Ordinal(overwrites * stored)
	next := compacted + atoll.Ordinal(stored) + 1
	m := newMedium(Options{Catalog: cat}.withDefaults(), 1, catalog.Head{Medium: 1, Epoch: 1, Next: next})
	m.info.Store(&catalog.Medium{ID: 1, Policy: catalog.Policy{Segment: atoll.SegmentBlocks}})
	m.mu.man = &manifest{Medium: 1}
	for o := compacted + 1; o < next; o++ {
		m.table.set(o, entry{State: stateLive, Lane: catalog.Bulk, Copyset: 1, Length: atoll.SegmentBlocks})
		m.table.count(o, 10_000)
	}
	for o := atoll.Ordinal(1); o <= compacted; o++ {
		to := compacted + 1 + o%atoll.Ordinal(stored)
		ref := Ref{Ordinal: to, Copyset: 1, Blocks: 1}
		m.table.set(o, entry{State: stateVirtual, Copyset: 1, Length: atoll.SegmentBlocks, Remap: ref, Removed: true})
		m.table.setRemap(o, ref, newRemap(1, o, []move{{Blocks: 64, Ordinal: to}}))
		m.table.count(o, 64)
	}
	checkpointInMemory(t, m)
	return m
}

// checkpointInMemory drafts and adopts a manifest without storing it.
func checkpointInMemory(t testing.TB, m *Medium) {
	next := m.own.head().Next
	d, err := m.draft(&checkpoint{mark: Mark{Ordinal: next, Seq: 1, Bulk: next}})
	if err != nil {
		t.Fatal(err)
	}
	m.adopt(d, Ref{}, time.Time{})
	m.adopted.Add(1)
}

func TestWritersCountLargeTablesSeldom(t *testing.T) {
	counted := func(stored int) (chunks int) {
		synctest.Test(t, func(t *testing.T) {
			m := aged(t, stored)
			for range 1000 {
				time.Sleep(10 * time.Millisecond)
				before := m.recent.stats.garbage.counted
				m.Garbage()
				if m.recent.stats.garbage.counted != before {
					chunks += m.recent.stats.chunks
				}
			}
			ready := m.Garbage().Ready
			m.table.count(1, -60)
			checkpointInMemory(t, m)
			if gain := m.Garbage().Ready - ready; gain != 60*atoll.BlockSize {
				t.Errorf("60 blocks have died, and the garbage has grown by %d bytes", gain)
			}
		})
		return chunks
	}
	if small, large := counted(1500), counted(15_000); small == 0 || 2*large > 3*small {
		t.Errorf("writers count %d chunks, and %d in a table that is ten times as large", small, large)
	}
}

func TestDraftLooksAtChangedChunks(t *testing.T) {
	for _, stored := range []int{500, 5000} {
		m := aged(t, stored)
		m.table.count(7, -1)
		_, d := written(t, m, &checkpoint{count: true})
		entries := 0
		for _, dc := range d.chunks {
			entries += len(dc.entries)
		}
		if entries != chunkEntries {
			t.Errorf("one count of %d has changed, and the draft has %d entries", stored*(overwrites+1), entries)
		}
	}
}

// Drafts skip chunks, and the estimates are running totals. Both must agree with a look at every segment.
func TestAgedTableEmpties(t *testing.T) {
	const stored = 3 * chunkEntries
	m, rng := aged(t, stored), rand.New(rand.NewPCG(tiertest.Seed(t), 0))
	first := atoll.Ordinal(overwrites*stored + 1)
	for o := first; o < first+stored; o++ {
		m.table.count(o, -10_000)
	}
	for _, i := range rng.Perm(stored)[:20] {
		target, left := first+atoll.Ordinal(i), atoll.BlockNo(0)
		sources := slices.Sorted(maps.Keys(m.table.moved[target]))
		for _, o := range sources {
			dead := rng.IntN(64)
			m.table.count(o, -dead)
			left += atoll.BlockNo(64 - dead)
		}
		checkpointInMemory(t, m)
		if got := m.table.at(target).likely(); got != left || m.LiveBytes() != m.Stats().Live {
			t.Fatalf("segment %d has %d blocks in use, want %d; all have %d bytes, want %d", target, got, left, m.LiveBytes(), m.Stats().Live)
		}
		for _, o := range sources {
			m.table.count(o, -int(m.table.at(o).live.Load()))
		}
		other := atoll.Ordinal(overwrites * stored / 2) // Its remap alone keeps the target.
		if r := m.table.at(other).remap.Load(); r != nil {
			m.table.setRemap(other, Ref{Ordinal: target, Copyset: 1, Blocks: 1}, r)
		}
		for range 3 { // The sources go, then the remap, and then the target.
			checkpointInMemory(t, m)
		}
		if st, _, _ := m.table.at(target).get(); st != stateDropped {
			t.Fatalf("nothing is left in segment %d, which is in state %d", target, st)
		}
	}
}

// BenchmarkAged measures the work on the segment table at 10 GiB, 1 TiB and 10 TiB.
func BenchmarkAged(b *testing.B) {
	for _, stored := range []int{160, 16_000, 160_000} {
		b.Run(fmt.Sprint(stored), func(b *testing.B) {
			m := aged(b, stored)
			b.Run("count", func(b *testing.B) {
				for b.Loop() {
					m.Stats()
				}
			})
			b.Run("write", func(b *testing.B) {
				m.Garbage()
				for b.Loop() {
					m.Garbage()
				}
			})
			b.Run("manifest", func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					m.table.count(m.own.head().Next-1, 1)
					checkpointInMemory(b, m)
				}
			})
		})
	}
}
