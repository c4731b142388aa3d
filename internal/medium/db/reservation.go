package db

import (
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// maxUnspilledChunks is how much a refill may keep in memory for lack of space. So much is committed on the reserve, as
// deletions are.
const maxUnspilledChunks = 4

// reservation is the free space that a refill has yet to use. Other writers cannot take it while the refill pauses. It
// ignores quotas, because the old records go.
type reservation struct {
	tx        *Tx
	elements  int64  // So many elements remain to be copied.
	each      int64  // This is the estimated size of one, or 0 if nothing is reserved.
	unspilled int64  // So many bytes have found no space.
	unclaim   func() // This is nil while nothing is claimed.
}

// reserveSpace reserves the space for count elements of a collection, if that is much and is free.
func (tx *Tx) reserveSpace(w *row, count int64) *reservation {
	r := &reservation{tx: tx, elements: count}
	if count <= tx.db.pointDeletes || tx.txn != nil {
		return r
	}
	each := tx.firstBytes(collection(nil, prefixElement, w.id)) * (w.records() / w.count)
	if tx.db.hasSpace(tx.admitted + count*each) {
		r.each = each
		r.claim()
	}
	return r
}

func (r *reservation) claim() {
	if n := r.elements * r.each; n > 0 {
		r.unclaim = r.tx.db.index.ClaimSpace(cost(n))
	}
}

func (r *reservation) release() {
	if r.unclaim != nil {
		r.unclaim()
		r.unclaim = nil
	}
}

// fits reports whether so many more bytes can be spilled. It aborts the unit when too many could not.
func (r *reservation) fits(bytes int64) bool {
	r.release()
	r.unspilled += bytes
	if r.tx.db.hasSpace(r.unspilled) {
		r.unspilled = 0
	} else if r.unspilled > maxUnspilledChunks*int64(r.tx.db.chunkBytes()) {
		r.tx.Abort(fmt.Errorf("rewrite the key; change it in parts, or delete it: %w", atoll.ErrNoSpace))
	}
	r.claim()
	return r.unspilled == 0
}
