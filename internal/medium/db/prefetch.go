package db

// A lookup on a large record cache misses the processor's caches twice, for the slot and for the record. Loads that
// do not depend on each other wait side by side, so the misses of several keys cost little more than those of one.

const (
	// PrefetchKeys is how many keys Prefetch takes at most.
	PrefetchKeys = 32
	// prefetchChunks is the size from which a record cache is unlikely to stay in the processor's caches.
	prefetchChunks = (4 << 20) / shelfChunk
	cacheLine      = 64
)

// Prefetches reports whether Prefetch is worth its cost.
func (tx *Tx) Prefetches() bool { return tx.shelf != nil && len(tx.shelf.chunks) >= prefetchChunks }

// Prefetch brings the rows of keys into the processor's caches. It changes no result.
func (tx *Tx) Prefetch(keys [][]byte) {
	hashes := make([]uint64, 0, PrefetchKeys)
	for _, key := range keys {
		tx.key = append(append(tx.key[:0], prefixRow, tx.space(String)), key...)
		hashes = append(hashes, tx.shelf.hash(tx.key))
	}
	tx.shelf.prefetch(hashes)
}

// prefetchRecs is Prefetch for the first records of a list.
func (tx *Tx) prefetchRecs(list []*rec) {
	hashes := make([]uint64, 0, PrefetchKeys)
	for _, r := range list[:min(len(list), PrefetchKeys)] {
		hashes = append(hashes, tx.shelf.hashString(r.key))
	}
	tx.shelf.prefetch(hashes)
}

// prefetch loads the slots of all hashes, and then the beginnings of their records.
func (s *shelf) prefetch(hashes []uint64) {
	if len(s.slots) == 0 {
		return
	}
	var sum uint64
	for _, h := range hashes {
		slots, _ := s.bucket(h)
		sum += slots[0] + slots[bucket-1]
	}
	records := make([][]byte, 0, PrefetchKeys)
	for _, h := range hashes {
		slots, tag := s.bucket(h)
		for _, slot := range slots {
			if slot>>placeBits == tag {
				records = append(records, s.at(slot))
				break
			}
		}
	}
	for _, r := range records {
		if len(r) > cacheLine {
			sum += uint64(r[0]) + uint64(r[cacheLine])
		}
	}
	s.prefetched = sum
}
