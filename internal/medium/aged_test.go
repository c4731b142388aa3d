package medium

import (
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// overwrites is how many compacted segments an aged medium has for each stored one.
const overwrites = 10

func emptyCatalog(t testing.TB) *catalog.Catalog {
	store := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { _ = store.Close() })
	cat, err := catalog.OpenWith(t.Context(), store.Client("test"), catalog.Options{Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cat.Close() })
	return cat
}

// aged returns the table of a medium with so many stored segments, after many random overwrites.
func aged(t testing.TB, stored int) *Medium {
	compacted := atoll.Ordinal(overwrites * stored)
	next := compacted + atoll.Ordinal(stored) + 1
	m := newMedium(Options{Catalog: emptyCatalog(t)}.withDefaults(), 1, catalog.Head{Medium: 1, Epoch: 1, Next: next})
	m.info.Store(&catalog.Medium{ID: 1, Policy: catalog.Policy{Segment: atoll.SegmentBlocks}})
	m.mu.man = &manifest{Medium: 1}
	for o := compacted + 1; o < next; o++ {
		m.table.set(o, entry{State: stateLive, Lane: catalog.Bulk, Copyset: 1, Length: atoll.SegmentBlocks})
		m.table.count(o, 10_000)
	}
	for o := atoll.Ordinal(1); o <= compacted; o++ {
		to := compacted + 1 + o%atoll.Ordinal(stored)
		ref := Ref{Ordinal: to, Copyset: 1, Blocks: 1}
		m.table.set(o, entry{State: stateVirtual, Copyset: 1, Length: atoll.SegmentBlocks, Remap: ref, Targets: []target{{to, 64}}, Removed: true})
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
	for o := range d.remaps { // The last segment takes those that leave theirs.
		d.remaps[o], d.placed[o] = &remap{targets: m.table.targets(o)}, Ref{Ordinal: next - 1, Copyset: 1, Blocks: 1}
	}
	m.adopt(d, Ref{}, time.Time{})
	m.adopted.Add(1)
}

func TestWritersCountLargeTablesSeldom(t *testing.T) {
	tiertest.Standard(t)
	counted := func(stored int) (chunks int) {
		synctest.Test(t, func(t *testing.T) {
			m := aged(t, stored)
			for range 1000 {
				time.Sleep(10 * time.Millisecond)
				before := m.recent.whole
				m.Garbage()
				if m.recent.whole != before {
					chunks += m.recent.chunks
				}
			}
			if got, want := m.Garbage().Segments, m.Stats().Segments; got != want {
				t.Errorf("the count covers %d of %d segments", got, want)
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

func TestDraftLooksAtChangedSegments(t *testing.T) {
	for _, stored := range []int{500, 5000} {
		m := aged(t, stored)
		m.table.count(7, -1)
		_, d := written(t, m, &checkpoint{count: true})
		entries := 0
		for _, dc := range d.eachChunk {
			entries += dc.changed.len()
		}
		if entries != 1 {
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
	for _, i := range rng.Perm(stored - 1)[:20] {
		target, left := first+atoll.Ordinal(i), atoll.BlockNo(0)
		sources := slices.Clone(m.table.moved[target])
		for _, o := range sources {
			dead := rng.IntN(64)
			m.table.count(o, -dead)
			left += atoll.BlockNo(64 - dead)
		}
		checkpointInMemory(t, m)
		live := int64(0)
		m.table.each(func(_ atoll.Ordinal, s *slot) { live += int64(s.live.Load()) * atoll.BlockSize })
		if got := m.table.at(target).likely(); got != left || m.LiveBytes() != live {
			t.Fatalf("segment %d has %d blocks in use, want %d; all have %d bytes, want %d", target, got, left, m.LiveBytes(), live)
		}
		for _, o := range sources {
			m.table.count(o, -int(m.table.at(o).live.Load()))
		}
		other := atoll.Ordinal(overwrites * stored / 2) // Its remap alone keeps the target.
		if targets := m.table.targets(other); targets != nil {
			m.table.setRemap(other, Ref{Ordinal: target, Copyset: 1, Blocks: 1}, targets)
		}
		for range 3 { // The sources go, then the remap, and then the target.
			checkpointInMemory(t, m)
		}
		if st, _, _ := m.table.at(target).get(); st != stateDropped {
			t.Fatalf("nothing is left in segment %d, which is in state %d", target, st)
		}
	}
}

func TestLargeManifestIsNoGarbage(t *testing.T) {
	m := aged(t, 10)
	holder, ref := m.own.head().Next-1, Ref{Copyset: 1, Blocks: atoll.MaxBatchBlocks}
	ref.Ordinal = holder
	for _, o := range append(slices.Clone(m.table.moved[holder]), holder) {
		m.table.count(o, -int(m.table.at(o).live.Load()))
	}
	m.table.own(ref, 30)
	checkpointInMemory(t, m)
	_, d := written(t, m, nil)
	if v, _ := m.judge(holder, m.table.at(holder), m.usual()); v.Live != 30*ref.Blocks || m.movable(d, ref) {
		t.Errorf("a segment that is nearly full of the manifest has %d live blocks, and leaves: %t", v.Live, m.movable(d, ref))
	}
}
