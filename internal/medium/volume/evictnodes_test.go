package volume

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

const manyNodes = 4 * minNodes

// sparseVolume returns a volume with the least memory for its map, in which the first page of node i holds i+1.
func sparseVolume(t *testing.T, o Options) (*Volume, *budget.Share) {
	o.Memory = budget.New(budget.MinMemory)
	maps := o.Memory.Share(budget.Maps)
	v := mustOpen(t, newMemStore(manyNodes<<30, 1), o)
	for ni := range uint64(manyNodes) {
		writePage(t, v, ni<<nodeBits, ni+1)
	}
	no(t, v.Flush(t.Context()))
	no(t, v.checkpoint(t.Context()))
	if maps.Used() < manyNodes*nodeMemory {
		t.Errorf("the share counts %d bytes for %d nodes", maps.Used(), manyNodes)
	}
	maps.Resize(1)
	t.Cleanup(v.Abort)
	return v, maps
}

func writePage(t *testing.T, v *Volume, p, value uint64) {
	b := page(value)
	defer b.Release()
	no(t, v.Write(t.Context(), b, b.Bytes(), int64(p)*atoll.BlockSize, false))
}

func wantPage(t *testing.T, v *Volume, p, value uint64) {
	t.Helper()
	got := make([]byte, atoll.BlockSize)
	no(t, v.Read(t.Context(), got, int64(p)*atoll.BlockSize))
	if n := binary.LittleEndian.Uint64(got); n != value {
		t.Fatalf("page %d has %d, want %d", p, n, value)
	}
}

func loadedNodes(v *Volume) (n int) {
	v.pages.mu.Lock()
	defer v.pages.mu.Unlock()
	for _, e := range v.pages.t.top {
		if e.node != nil {
			n++
		}
	}
	return n
}

func TestCleanNodesAreEvicted(t *testing.T) {
	v, maps := sparseVolume(t, Options{Mode: Writethrough})
	peak := loadedNodes(v)
	for ni := range uint64(manyNodes) {
		wantPage(t, v, ni<<nodeBits, ni+1)
		peak = max(peak, loadedNodes(v))
	}
	changed := 0
	no(t, v.Diff(t.Context(), 0, 0, 0, v.Size(), func(_, _ int64, _ bool) bool { changed++; return true }))
	no(t, v.Verify(t.Context()))
	if peak = max(peak, loadedNodes(v)); peak > 2*minNodes || maps.Used() > 4*minMapBytes {
		t.Errorf("up to %d of %d nodes were loaded, and the map has %d bytes", peak, manyNodes, maps.Used())
	}
	if changed != manyNodes {
		t.Errorf("a walk has found %d pages, want %d", changed, manyNodes)
	}
	no(t, v.Check(t.Context()))
}

// A node stays while a write needs it: from its lock, through the write cache, to the map.
func TestNodesOfWritesStay(t *testing.T) {
	v, _ := sparseVolume(t, Options{Mode: Writeback, FlushDelay: time.Hour})
	locked := pageRange{1 << nodeBits, 1<<nodeBits + 1}
	no(t, v.locks.lock(t.Context(), locked))
	no(t, v.pages.prepare(t.Context(), locked.from, 1))
	writePage(t, v, 1, 7)
	for range 2 {
		for ni := uint64(2); ni < manyNodes; ni++ {
			wantPage(t, v, ni<<nodeBits, ni+1)
		}
	}
	if !v.pages.ready(locked.from, 1) || !v.pages.ready(1, 1) {
		t.Fatal("a node was evicted that a write needs")
	}
	v.locks.unlock(locked)
	no(t, v.Flush(t.Context()))
	wantPage(t, v, 0, 1)
	wantPage(t, v, 1, 7)
}

// A write may begin between the steps of an eviction.
func TestNodesUsedDuringEvictionStay(t *testing.T) {
	v, _ := sparseVolume(t, Options{Mode: Writethrough})
	var begun []pageNo
	v.pages.allowEviction(func(r pageRange) bool {
		if v.pages.ready(r.from, 1) {
			begun = append(begun, r.from)
		}
		return false
	})
	for ni := uint64(0); ni < manyNodes && len(begun) == 0; ni++ {
		wantPage(t, v, ni<<nodeBits, ni+1)
	}
	if len(begun) == 0 || !v.pages.ready(begun[0], 1) {
		t.Errorf("of the nodes at %v, the first is not loaded", begun)
	}
}

func TestDirtyNodesCauseCheckpoint(t *testing.T) {
	v, _ := sparseVolume(t, Options{Mode: Writethrough})
	no(t, v.lockCheckpoint(t.Context()))
	defer func() { <-v.ckpt }()
	for ni := range uint64(minNodes + 1) {
		if v.checkpointDue() {
			t.Fatalf("a checkpoint is due with %d dirty nodes", ni)
		}
		writePage(t, v, ni<<nodeBits+1, 7)
	}
	if !v.checkpointDue() {
		t.Error("no checkpoint is due")
	}
}
