package db

import "time"

// A command that waits for a disk keeps its scheduler waiting, and so the clients of all other databases. Nobody can
// tell beforehand which read will wait. So once a walk or a lookup has been slow, the next ones are offloaded.

const (
	// slowLookups is how many lookups are offloaded after a slow one.
	slowLookups = 4
	// maxWalkAhead bounds the bytes that a walk reads at once.
	maxWalkAhead = 256 << 10
	// aheadCost is what a record that was read ahead takes beside its bytes.
	aheadCost = 48
)

// lookUp is Tx.readIndex, which it offloads if one of the last lookups was slow.
func (tx *Tx) lookUp(key []byte) []byte {
	if tx.slow == 0 || tx.scheduler == nil {
		return tx.readIndex(key)
	}
	var val []byte
	tx.Compute(offloadSteps, func() { val = tx.readIndex(key) })
	return val
}

// noteLookup records how long a lookup took.
func (tx *Tx) noteLookup(d time.Duration) {
	if tx.waited(d); tx.patience > 0 && d > tx.patience {
		tx.slow = slowLookups
	} else if tx.slow > 0 {
		tx.slow--
	}
}

// walkAhead has copies of the records that a walk has read from the index and not passed yet. The index's iterator is at
// the record after them.
type walkAhead struct {
	records []copied
	first   int    // The walk is at this record.
	bytes   []byte // The records point into this.

	walked int       // The walk has passed so many bytes.
	clock  int       // It reads the clock again when it has passed so many.
	begun  time.Time // It first did so at this time.
	slow   bool
}

type copied struct{ key, val []byte }

// stored returns the walk's present record of the index.
func (it *iter) stored() (key, val []byte, ok bool) {
	switch a := &it.ahead; {
	case a.first < len(a.records):
		return a.records[a.first].key, a.records[a.first].val, true
	case it.on:
		return it.p.Key(), it.p.Value(), true
	}
	return nil, nil, false
}

// advance goes to the next record of the index.
func (it *iter) advance() {
	a := &it.ahead
	a.walked += len(it.key) + len(it.val) + aheadCost
	switch {
	case a.first < len(a.records):
		a.first++
	case it.tx.scheduler != nil && !it.direct && a.isSlow(it.tx.patience):
		it.tx.Compute(offloadSteps, it.readAhead)
	default:
		it.move()
	}
}

// isSlow reads the clock about once for each block of a table, so short walks never do.
func (a *walkAhead) isSlow(patience time.Duration) bool {
	const blockBytes = 4 << 10
	if !a.slow && a.walked >= a.clock+blockBytes {
		now := time.Now()
		if a.clock == 0 {
			a.begun = now
		}
		a.clock, a.slow = a.walked, now.Sub(a.begun) > patience
	}
	return a.slow
}

// move steps the index's iterator.
func (it *iter) move() {
	if it.back {
		it.on = it.p.Prev()
	} else {
		it.on = it.p.Next()
	}
	if len(it.tx.removed) > 0 {
		it.skipRemoved()
	}
}

// readAhead is move, after which it copies further records. These take no more than the walk has passed, so one that
// ends early does at most twice its work. A larger record is not copied.
func (it *iter) readAhead() {
	a := &it.ahead
	budget := min(a.walked, maxWalkAhead)
	if cap(a.bytes) < budget {
		a.bytes = make([]byte, 0, budget)
	}
	a.records, a.first, a.bytes = a.records[:0], 0, a.bytes[:0]
	for it.move(); it.on; it.move() {
		key, val := it.p.Key(), it.p.Value()
		if budget -= len(key) + len(val) + aheadCost; budget < 0 || it.p.Error() != nil {
			return
		}
		from := len(a.bytes)
		a.bytes = append(append(a.bytes, key...), val...)
		mid, end := from+len(key), len(a.bytes)
		a.records = append(a.records, copied{a.bytes[from:mid:mid], a.bytes[mid:end:end]})
	}
}
