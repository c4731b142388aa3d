package server

import (
	"context"
	gometrics "runtime/metrics"
	"time"

	"github.com/atollstore/atoll/internal/medium/volume"
)

// --memory is what the whole process may have. The garbage collector keeps to it, and works
// the more the less is free; so caches leave it a quarter. The cache of blocks gives way to
// all else: maps, indexes, databases, data on their way.

const (
	// programBytes are the process's that are no heap: its code, what of the catalog's file is
	// in memory, and what the collector is late with.
	programBytes = 64 << 20
	// leastHeap is what a server does not work without, beside half of --memory.
	leastHeap = 96 << 20
	// hugeMost is how much memory large transfers have in huge pages, beside the heap.
	hugeMost = 64 << 20

	memoryEvery = time.Second
)

// heapLimit returns how large the heap may become.
func heapLimit(memory int64) int64 { return max(memory-programBytes, memory/2+leastHeap) }

// blockShare returns what the cache of blocks may have when so much is in use with it.
func blockShare(limit, live, cached int64) int64 { return limit*3/4 - (live - cached) }

// tendMemory resizes the cache of blocks until ctx ends.
func tendMemory(ctx context.Context, cache *volume.Cache, limit int64) {
	tick := time.NewTicker(memoryEvery)
	defer tick.Stop()
	m := []gometrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	for next := uint64(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		gometrics.Read(m)
		live, cycles := int64(m[0].Value.Uint64()), m[1].Value.Uint64()
		if cycles < next { // live is of before the last change
			continue
		}
		share := blockShare(limit, live, cache.Used())
		if old := cache.Bytes(); share < old || share > old+limit/32 {
			cache.Resize(share)
			next = cycles + 2
		}
	}
}
