package db

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Two databases share no batch. So a key moves by a durable copy and a later removal, and is never lost. If others
// change it in between, the copy is removed instead.

var (
	// ErrMoveChanged says that a move was given up, and has left both databases as they were.
	ErrMoveChanged = fmt.Errorf("the key was changed while it was being moved, and stays where it was: %w", atoll.ErrBusy)

	errCopyStays = errors.New("it was changed meanwhile, and the copy could not be taken back")
)

// Move is a key that is being moved to another database. Check and Stored do nothing if it is nil.
type Move struct {
	source, target *DB // The target is nil until Stored.
	name           []byte
	expire         int64
	original, copy KeyState
}

// BeginMove captures the key that will be copied. It keeps name.
func (tx *Tx) BeginMove(name []byte) *Move {
	expire, _ := tx.Expires(None, name)
	return &Move{source: tx.db, name: name, expire: expire, original: tx.State(name)}
}

// Check returns ErrMoveChanged if the key has changed. It takes a turn of the source.
func (m *Move) Check(tx *Tx) error {
	if m != nil && !tx.Unchanged(m.name, m.original) {
		return ErrMoveChanged
	}
	return nil
}

// Stored captures the copy, in the turn that has stored it.
func (m *Move) Stored(tx *Tx) {
	if m != nil {
		m.target, m.copy = tx.db, tx.State(m.name)
	}
}

// Finish removes the original once the copy is durable. After any error but ErrMoveChanged, both may exist.
func (m *Move) Finish(ctx context.Context) error {
	removed, err := m.remove(ctx, m.source, m.original)
	if removed || err != nil {
		return err
	}
	if m.target != nil {
		if removed, err = m.remove(ctx, m.target, m.copy); removed && err == nil {
			return ErrMoveChanged
		}
	}
	return errCopyStays
}

// remove deletes the key unless it has changed, and also reports true if it has expired.
func (m *Move) remove(ctx context.Context, db *DB, s KeyState) (removed bool, err error) {
	err = db.Update(ctx, func(tx *Tx) error {
		expired := m.expire != 0 && tx.Passed(m.expire) && !tx.Exists(None, m.name)
		if removed = expired || tx.Unchanged(m.name, s); removed {
			tx.Del(None, m.name)
		}
		return nil
	})
	return removed, err
}
