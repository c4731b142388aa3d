package db

import (
	"cmp"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A unit's changes stay in memory until they are one batch, and some commands gather elements before they use them.
// Both count against one limit. What exceeds it is aborted by a panic, which ends in Whole, Reading or Txn.Run. So
// only work that can be rolled back, or that changes nothing, is limited. Units of different databases run at the same
// time, so the large ones also share that limit.

// ErrMemory says that a command would have needed too much memory, and has changed nothing.
var ErrMemory = fmt.Errorf("the command needs more memory than the server's budget has left; do it in parts, or raise --memory: %w",
	atoll.ErrTooLarge)

// Aborted is the value of the panic that ends limited work. Whoever recovers it must end the unit with Err.
type Aborted struct{ Err error }

// limitMode says what may be aborted.
type limitMode uint8

const (
	unlimited limitMode = iota
	limitReads
	limitChanges
)

// elementCost is about what a gathered element takes beside its bytes.
const elementCost = 48

// claimStep is how much a unit may take without a claim, and the step by which its claim grows.
const claimStep = 256 << 10

// usage is the memory that counts against the limit.
type usage struct {
	mode     limitMode
	changed  int  // The unit's changed records take so many bytes.
	earlier  int  // Of these, so many are from a transaction's earlier calls.
	gathered int  // The command has gathered so many bytes.
	largest  int  // The largest single value is exempt.
	torn     bool // A change was aborted, so records may differ from the index without being dirty.

	ranked *rankedName // A read has looked this up last. A snapshot, which has no ranks, inherits it.
}

// MaxBytes returns how much memory a unit may take, apart from its largest value.
func (tx *Tx) MaxBytes() int { return cmp.Or(tx.lowerLimit, tx.db.maxUnitBytes) }

// LowerLimit lowers MaxBytes for the units that follow, until it is called with 0 or the turn ends.
func (tx *Tx) LowerLimit(bytes int) { tx.lowerLimit = min(bytes, tx.db.maxUnitBytes) }

// Hold counts an element of so many bytes that the command keeps until it ends, and may abort it.
func (tx *Tx) Hold(bytes int) {
	tx.usage.gathered += bytes + elementCost
	tx.checkLimit(bytes)
	tx.Step(1)
}

// Reserve counts working memory that the command is about to allocate, and may abort it.
func (tx *Tx) Reserve(bytes int) {
	tx.usage.gathered += bytes
	tx.checkLimit(0)
}

// holdChange counts the bytes of a changed record, and may abort the unit.
func (tx *Tx) holdChange(bytes int) {
	if tx.usage.mode == limitChanges {
		tx.usage.changed += bytes
		tx.checkLimit(bytes)
	}
}

// holdRead counts a record of so many bytes that a transaction has read, and so keeps until it ends. If that is too much
// the transaction cannot commit, since the command may have begun to change a row.
func (tx *Tx) holdRead(bytes int) {
	if tx.txn == nil || !tx.Abortable() {
		return
	}
	u := &tx.usage
	u.largest = max(u.largest, bytes)
	if kept := tx.size - u.largest; kept > tx.MaxBytes() || !tx.claim(kept) {
		u.torn = true
		tx.Abort(ErrMemory)
	}
}

// checkLimit aborts work that is over the limit, after it has taken up a value of so many bytes.
func (tx *Tx) checkLimit(value int) {
	u := &tx.usage
	u.largest = max(u.largest, value)
	bytes := max(u.changed-u.largest, 0) + max(u.gathered-u.largest, 0)
	if bytes > tx.MaxBytes() || tx.Abortable() && !tx.claim(bytes) {
		tx.Abort(ErrMemory)
	}
}

// claim raises the unit's claim, unless the units of all databases would then exceed their share. Snapshots claim
// nothing, since their readers stream.
func (tx *Tx) claim(bytes int) bool {
	if int64(bytes) <= tx.claimed.Held()+claimStep || tx != &tx.db.tx && tx.txn == nil {
		return true
	}
	if tx.claimed.Held() == 0 {
		tx.claimed = tx.db.memory.commands.Claim()
	}
	return tx.claimed.TryWithin(int64(bytes))
}

// lowerClaim gives back what the unit has claimed beyond so many bytes.
func (tx *Tx) lowerClaim(bytes int) { tx.claimed.Set(min(tx.claimed.Held(), int64(max(bytes, 0)))) }

// SpareBytes is MaxBytes, or less while the server is short of memory.
func (tx *Tx) SpareBytes() int { return min(tx.MaxBytes(), int(tx.db.memory.commands.Limit())) }

// exemptString lets the pieces of a long string count as one value.
func (tx *Tx) exemptString(bytes int64) {
	tx.usage.largest = max(tx.usage.largest, int(bytes+pieces(bytes)*2*recCost))
}

// Abortable reports whether Abort would end the command.
func (tx *Tx) Abortable() bool { return tx.usage.mode != unlimited }

// Abort makes the innermost Reading, Whole or Txn.Run return err. Outside of these it does nothing.
func (tx *Tx) Abort(err error) {
	if tx.Abortable() {
		u := &tx.usage
		onlyRead := u.mode == limitReads || tx.txn != nil && !tx.wrote && u.changed == u.earlier
		u.torn = u.torn || !onlyRead
		panic(Aborted{err})
	}
}

// Reading runs a command that changes nothing, and returns an error if it was aborted.
func (tx *Tx) Reading(fn func()) error {
	return tx.limited(limitReads, func() error { fn(); return nil })
}

func (tx *Tx) limited(mode limitMode, fn func() error) (err error) {
	if tx.tentative && tx.db.Replaying() { // A replay cannot make its source's changes in parts.
		mode = unlimited
	}
	before, returned := tx.usage.mode, false
	tx.usage.mode = mode
	defer func() {
		if tx.usage.mode = before; returned {
			return
		}
		switch p := recover().(type) {
		case nil: // The goroutine exits.
		case Aborted:
			err = p.Err
		default:
			panic(p)
		}
	}()
	err = fn()
	if returned = true; err == nil && mode == limitChanges && tx.usage.torn {
		return ErrMemory
	}
	return err
}
