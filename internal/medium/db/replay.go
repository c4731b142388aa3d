package db

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A database replays when it repeats the changes of another server. That server decided when keys
// expired and has recorded their removal, so no key expires here meanwhile: a later change may
// belong to a key whose time has passed by now.

// ErrReplaying refuses the changes of others during a replay.
var ErrReplaying = fmt.Errorf("the database follows another server: %w", atoll.ErrReadOnly)

// SetReplaying begins or ends a replay. During one, Update, Clear and Commit fail with atoll.ErrReadOnly;
// those who write in turns of their own must ask Replaying. A database with a Source never ends its replay.
func (db *DB) SetReplaying(on bool) {
	tx := db.Enter()
	defer tx.Leave()
	db.replaying.Store(on || db.Source() != "")
	db.sweepBy(tx.now)
}

// SetSource names the server of which the database is a replica, and begins a replay. The empty name ends both.
// The caller stores the name for the next Open.
func (db *DB) SetSource(source string) {
	tx := db.Enter()
	defer tx.Leave()
	db.source.Store(source)
	db.replaying.Store(source != "")
	db.sweepBy(tx.now)
}

// Source returns the server of which the database is a replica, or "".
func (db *DB) Source() string { return db.source.Load().(string) }

// Replaying reports whether a replay is under way.
func (db *DB) Replaying() bool { return db.replaying.Load() }

// Passed reports whether a key that expires at a time, in ms since 1970, is gone.
func (tx *Tx) Passed(at int64) bool { return at <= tx.now && !tx.db.replaying.Load() }

// Overdue counts the keys that would have expired if no replay were running.
func (tx *Tx) Overdue() (n int64) {
	it := tx.walk([]byte{prefixExpiry}, binary.BigEndian.AppendUint64([]byte{prefixExpiry}, uint64(tx.now+1)), false)
	defer it.close()
	for it.next() {
		n++
	}
	return n + tx.overdueHashes()
}

// Load runs fn, which adds about n bytes, in a turn, and does not wait until that is durable. What
// fn has changed stays even if it fails, so Load is for imports, which are undone by other means.
func (db *DB) Load(ctx context.Context, n int64, fn func(*Tx) error) (Mark, error) {
	if err := db.Admit(ctx, n); err != nil {
		return 0, err
	}
	return db.inTurn(func(tx *Tx) error {
		defer tx.apply(false)
		return fn(tx)
	})
}

// Empty reports whether there are neither keys nor libraries of functions.
func (tx *Tx) Empty() bool { return tx.Keys(None) == 0 && len(tx.Libraries()) == 0 }
