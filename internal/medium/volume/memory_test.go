package volume

import (
	"bytes"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Maps and write caches draw on the budget, keep to it, and give it back.
func TestVolumesShareMemory(t *testing.T) {
	tiertest.Standard(t)
	const leaves = 1000
	ctx, pool := t.Context(), budget.New(budget.MinMemory)
	maps, dirty := pool.Share(budget.Maps), pool.Share(budget.WriteCache)
	for range 1000 {
		dirty.Join(nil) // These parts stand for other volumes, and leave this one the minimum.
	}
	dirty.Join(nil).Set(dirty.Limit())
	v := mustOpen(t, newMemStore(leaves*fan*atoll.BlockSize, 1), Options{Mode: Writeback, Memory: pool})
	var peak int64
	for i := range uint64(leaves) {
		for k := range uint64(40) {
			b := page(i)
			no(t, v.Write(ctx, b, b.Bytes(), int64(i*fan+k*3)*atoll.BlockSize, false))
			b.Release()
			peak = max(peak, dirty.Used()-dirty.Limit())
		}
	}
	if peak == 0 || peak > partMin {
		t.Errorf("the write cache held up to %d bytes, want at most %d", peak, partMin)
	}
	no(t, v.Flush(ctx))
	no(t, v.checkpoint(ctx))
	before := maps.Used()
	if maps.Resize(1); before <= 2*minMapBytes || maps.Used() > 2*minMapBytes {
		t.Errorf("the map has %d bytes, and %d when it is to give way", before, maps.Used())
	}
	no(t, v.Close(ctx))
	if maps.Used() != 0 || dirty.Used() != dirty.Limit() {
		t.Errorf("not given back: %d bytes of the map, %d of the write cache", maps.Used(), dirty.Used()-dirty.Limit())
	}
}

// The top of a map takes memory only up to the last node in use, and is stored for the whole size.
func TestTopGrowsWithUse(t *testing.T) {
	tr, info := newTree(atoll.MaxVolumeSize/atoll.BlockSize), rootInfo{Size: atoll.MaxVolumeSize}
	tr.writableNode(2)
	tr.top[2].loc = 7
	whole := append(tr.top[:3:3], make([]topEntry, maxTop-3)...)
	stored := encodeRoot(info, tr.top)
	_, top, err := decodeRoot(stored)
	no(t, err)
	if same := bytes.Equal(stored, encodeRoot(info, whole)); len(tr.top) != 3 || len(top) != 3 || !same {
		t.Errorf("%d entries, %d when it is read; stored as a whole one: %v", len(tr.top), len(top), same)
	}
}
