package db

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// cost returns the space that changes of n bytes take: in the log and, until that is
// dropped, in a table too, with the partial blocks of a commit.
func cost(n int64) int64 { return 2*n + 4*atoll.BlockSize }

// Prepared reports whether Prepare has nothing to do.
func (db *DB) Prepared() bool { return db.index.Prepared() }

// Prepare makes the database writable; opening it has written nothing. Call it outside of a
// turn, before one that changes anything. It draws on the reserve, so deletions can follow
// in a full cluster. After ErrNoSpace the database can still be read.
func (db *DB) Prepare() error {
	if err := db.Err(); err != nil || db.version {
		return err
	}
	return db.index.Prepare()
}

// Admit decides whether changes that add about n bytes may begin, and prepares the database
// for them. It waits while reclaim can free the space; else it returns ErrNoSpace, and nothing
// has changed. Call it outside of a turn.
func (db *DB) Admit(ctx context.Context, n int64) error {
	if db.full.Load() {
		return fmt.Errorf("the quota is used up: %w", atoll.ErrNoSpace)
	}
	if db.vol != nil && !db.version {
		if err := db.vol.Admit(ctx, cost(n)); err != nil {
			return err
		}
	}
	return db.Prepare()
}

// Admit is DB.Admit for callers that cannot wait: it reports whether n bytes fit beside what was admitted
// before and is not written yet, and counts them if so.
func (tx *Tx) Admit(n int64) bool {
	if !tx.db.Prepared() || !tx.db.fits(tx.admitted+n) {
		return false
	}
	tx.admitted += n
	return true
}

// Fits reports whether there is space for what the unit has changed so far. It is for the end
// of Whole, where the size of the changes is not known beforehand.
func (tx *Tx) Fits() bool {
	var n int64
	for r := range tx.unitRecords {
		if r.row != nil && r.row.kind != None {
			n += int64(len(r.key) + r.row.bytes())
		} else if r.val != nil {
			n += int64(len(r.key) + len(r.val))
		}
	}
	return tx.db.fits(n)
}

func (db *DB) fits(n int64) bool { return !db.full.Load() && db.hasSpace(n) }

// hasSpace is fits without regard to quotas.
func (db *DB) hasSpace(n int64) bool { return db.vol == nil || db.vol.HasSpace(cost(n)) }

// SetFull says whether a quota is used up. Admit refuses while it is.
func (db *DB) SetFull(full bool) { db.full.Store(full) }

// Full reports whether even a small change would not be admitted immediately.
func (db *DB) Full() bool { return !db.version && !db.fits(0) }
