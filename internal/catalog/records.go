package catalog

import (
	"hash/maphash"
	"iter"
	"maps"
	"math/rand/v2"
)

// recordShards leaves fewer than a hundred records in each shard at MaxRemoteJobs.
const recordShards = 256

// Records is a copy-on-write map for the parts of a State that grow with the number of media. A copy of
// the struct is a snapshot, because a change replaces one shard and shares the others. The zero value is empty.
type Records[K comparable, V any] struct {
	shards *[recordShards]map[K]*V
	seed   maphash.Seed
	count  int
}

// Len returns the number of records.
func (r Records[K, V]) Len() int { return r.count }

// Get returns a record, or the zero value if there is none.
func (r Records[K, V]) Get(key K) V {
	record, _ := r.Lookup(key)
	return record
}

// Lookup is Get, and reports whether the record exists.
func (r Records[K, V]) Lookup(key K) (record V, found bool) {
	if r.count == 0 {
		return record, false
	}
	if p := r.shards[r.shardOf(key)][key]; p != nil {
		return *p, true
	}
	return record, false
}

// All yields the records. Their order varies like a map's, so a loop that ends at a failing record starves no other.
func (r Records[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		if r.count == 0 {
			return
		}
		first := rand.IntN(recordShards)
		for i := range recordShards {
			for key, p := range r.shards[(first+i)%recordShards] {
				if !yield(key, *p) {
					return
				}
			}
		}
	}
}

// Set adds or replaces a record.
func (r *Records[K, V]) Set(key K, record V) {
	r.change(key, func(shard map[K]*V) { shard[key] = &record })
}

// Delete removes a record, if it exists.
func (r *Records[K, V]) Delete(key K) {
	r.change(key, func(shard map[K]*V) { delete(shard, key) })
}

// change replaces the shard of a key with an edited copy.
func (r *Records[K, V]) change(key K, edit func(map[K]*V)) {
	var shards [recordShards]map[K]*V
	if r.shards == nil {
		r.seed = maphash.MakeSeed()
	} else {
		shards = *r.shards
	}
	i := r.shardOf(key)
	old := shards[i]
	shards[i] = make(map[K]*V, len(old)+1) // Unlike a clone, this shrinks after deletions.
	maps.Copy(shards[i], old)
	edit(shards[i])
	r.shards, r.count = &shards, r.count+len(shards[i])-len(old)
}

func (r Records[K, V]) shardOf(key K) uint64 { return maphash.Comparable(r.seed, key) % recordShards }
