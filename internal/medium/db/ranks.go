package db

import (
	"sort"
)

// ranks tells where elements of a large collection stand in its order. Elements are
// in blocks, of which it knows the first name and the number; within a block they
// are counted by walking. It is made by one walk when it is first needed, follows
// every change after that, and is only in memory.
type ranks struct {
	from []string // the first names that blocks may have; that of the first is ""
	n    []int64
	sums prefixSums // of n
}

const (
	rankBlock = 256     // elements of a block when it is made
	rankFar   = 1024    // up to here elements are counted one by one
	maxRanks  = 1 << 20 // blocks of all collections of a database
)

// ranksOf returns the ranks of the records of a collection under a prefix. There
// are none in transactions.
func (tx *Tx) ranksOf(prefix byte, w *row) *ranks {
	key := string(collection(nil, prefix, w.id))
	if r := tx.db.ranks[key]; r != nil {
		return r
	}
	r := &ranks{}
	r.add(tx, key, "", string(after([]byte(key))))
	if len(r.n) == 0 {
		r.from, r.n = []string{""}, []int64{0}
	}
	if tx.db.blocks += len(r.n); tx.db.blocks > maxRanks {
		clear(tx.db.ranks)
		tx.db.blocks = len(r.n)
	}
	r.sums = newPrefixSums(r.n)
	tx.db.ranks[key] = r
	return r
}

// add appends blocks for the records from one name on, up to the storage key end.
func (r *ranks) add(tx *Tx, prefix, from, end string) {
	it := tx.walk([]byte(prefix+from), []byte(end), false)
	defer it.close()
	for i := 0; it.next(); i++ {
		if i%rankBlock == 0 {
			name := from
			if i > 0 {
				name = string(it.key[len(prefix):])
			}
			r.from, r.n = append(r.from, name), append(r.n, 0)
		}
		r.n[len(r.n)-1]++
	}
}

// block returns the block in which a name is or would be.
func (r *ranks) block(name string) int {
	return max(sort.Search(len(r.from), func(i int) bool { return r.from[i] > name })-1, 0)
}

// moved notes that a record came or went.
func (db *DB) moved(key string, by int64) {
	if len(key) < collectionPrefix { // It is the format, the counters or a library.
		return
	}
	if r := db.ranks[key[:9]]; r != nil {
		i := r.block(key[9:])
		r.n[i] += by
		r.sums.add(i, by)
	}
}

// tidy cuts a block that has grown large, and then drops the empty ones, which a queue leaves behind.
func (r *ranks) tidy(tx *Tx, prefix string, i int) {
	if r.n[i] <= 4*rankBlock {
		return
	}
	end := string(after([]byte(prefix)))
	if i+1 < len(r.from) {
		end = prefix + r.from[i+1]
	}
	cut := &ranks{}
	cut.add(tx, prefix, r.from[i], end)
	r.from = append(r.from[:i:i], append(cut.from, r.from[i+1:]...)...)
	r.n = append(r.n[:i:i], append(cut.n, r.n[i+1:]...)...)
	kept := min(1, len(r.n))
	for j := kept; j < len(r.n); j++ {
		if r.n[j] > 0 {
			r.from[kept], r.n[kept] = r.from[j], r.n[j]
			kept++
		}
	}
	r.from, r.n = r.from[:kept], r.n[:kept]
	r.sums = newPrefixSums(r.n)
}

// before returns how many records of a collection come before a name.
func (tx *Tx) before(prefix byte, w *row, name string) int64 {
	r := tx.ranksOf(prefix, w)
	key := string(collection(nil, prefix, w.id))
	r.tidy(tx, key, r.block(name))
	i := r.block(name)
	n := r.sums.before(i)
	it := tx.walk([]byte(key+r.from[i]), []byte(key+name), false)
	defer it.close()
	for it.next() {
		n++
	}
	return n
}

// nameAt returns the name with a rank, which must be less than there are.
func (tx *Tx) nameAt(prefix byte, w *row, rank int64) []byte {
	r := tx.ranksOf(prefix, w)
	key := string(collection(nil, prefix, w.id))
	r.tidy(tx, key, r.sums.find(rank))
	i := r.sums.find(rank)
	rank -= r.sums.before(i)
	it := tx.walk([]byte(key+r.from[i]), after([]byte(key)), false)
	defer it.close()
	for it.next() {
		if rank--; rank < 0 {
			return append([]byte{}, it.key[9:]...)
		}
	}
	return nil // the database has failed
}

// rankedName is the name with some rank among the scores of a sorted set.
type rankedName struct {
	id   uint64
	rank int64
	name []byte
}

// scoreAt is nameAt for the scores of a sorted set. It returns nil if the name can only be found by a walk.
func (tx *Tx) scoreAt(w *row, rank int64) []byte {
	if !tx.hasRanks() {
		if known := tx.usage.ranked; known != nil && known.id == w.id && known.rank == rank {
			return known.name
		}
		return nil
	}
	name := tx.nameAt(prefixScore, w, rank)
	if tx.usage.mode == limitReads {
		tx.usage.ranked = &rankedName{w.id, rank, name}
	}
	return name
}
