package server

import (
	"context"
	gometrics "runtime/metrics"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// --memory is what the whole process may have. The garbage collector keeps to it, and works
// the more the less is free; so caches leave it a quarter. What is left by all else
// (maps, indexes, data on their way) goes to the cache of blocks and to records of databases.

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

// cacheRoom returns what caches may have when so much is in use with them.
func cacheRoom(limit, live, cached int64) int64 { return limit*3/4 - (live - cached) }

// divide shares room between blocks and records, which use so much now: each may have half, and
// what the other does not use.
func divide(room, blocks, records int64) (forBlocks, forRecords int64) {
	return max(room/2, room-records), max(room/2, room-blocks)
}

// tendMemory resizes the caches until ctx ends.
func tendMemory(ctx context.Context, cache *volume.Cache, databases *db.Memory, limit int64) {
	tick := time.NewTicker(memoryEvery)
	defer tick.Stop()
	m := []gometrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	var room int64
	for next := uint64(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		gometrics.Read(m)
		live, cycles := int64(m[0].Value.Uint64()), m[1].Value.Uint64()
		blocks, records := cache.Used(), databases.Borrowed()
		if cycles >= next { // else live is of before the caches became what they are
			room, next = cacheRoom(limit, max(live, blocks+records), blocks+records), cycles+1
		}
		forBlocks, forRecords := divide(room, blocks, records)
		if old := cache.Bytes(); forBlocks < old || forBlocks > old+limit/32 {
			cache.Resize(forBlocks)
		}
		databases.Lend(forRecords)
		if cache.Used()+databases.Borrowed() < blocks+records-limit/32 {
			next = cycles + 2
		}
	}
}
