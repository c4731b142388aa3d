package db

import (
	"bytes"
	"context"
	"math/big"

	"github.com/atollstore/atoll/internal/base/holes"
)

// readFailed fails the database, unless Snapshot.Try takes the error.
func (tx *Tx) readFailed(err error) {
	switch {
	case tx.trial == nil || !holes.Unreadable(err):
		tx.db.fail(err)
	case *tx.trial == nil:
		*tx.trial = err
	}
}

// Try runs fn, and returns the error of the first read in it that found its data unreadable. That does
// not fail the database, but what fn has seen must not be used then.
func (s *Snapshot) Try(fn func()) (unreadable error) {
	outer := s.view.trial
	s.view.trial = &unreadable
	defer func() {
		s.view.trial = outer
		if unreadable != nil {
			_ = recover() // A key can seem to lack its parts, as in Tx.call.
		}
	}()
	fn()
	return unreadable
}

// SalvageKeys is Keys, but goes on behind a part of the list of keys that cannot be read. It calls lost with the
// names of the readable keys around that part, which are nil at the ends. A read of fn outside Try still fails the database.
func (s *Snapshot) SalvageKeys(ctx context.Context, lost func(after, before []byte), fn func(tx *Tx, kind Kind, name []byte) error) (err error) {
	strict := func(tx *Tx, kind Kind, name []byte) error {
		walk := tx.trial
		tx.trial = nil
		defer func() { tx.trial = walk }()
		return fn(tx, kind, name)
	}
	var last []byte
	for from := []byte{prefixRow}; from != nil; {
		unreadable := s.Try(func() { err = s.keys(s.view.walk(from, []byte{prefixRow + 1}, false), &last, strict) })
		if err != nil || unreadable == nil {
			return err
		}
		if bytes.Compare(last, from) >= 0 { // The walk may only have read ahead into the damage.
			from = append(bytes.Clone(last), 0)
			continue
		}
		from = s.nextReadable(ctx, from)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		lost(nameOfRow(last), nameOfRow(from))
	}
	return s.view.db.Err()
}

func nameOfRow(key []byte) []byte {
	if key == nil {
		return nil
	}
	return key[2:]
}

// searchWidth is how many bytes of a key nextReadable distinguishes.
const searchWidth = 64

// nextReadable returns the storage key of a readable row behind the damage that follows from, or nil if it
// finds none. It takes keys as numbers, doubles its step until a seek succeeds, and then halves the rest.
func (s *Snapshot) nextReadable(ctx context.Context, from []byte) (found []byte) {
	number := func(key []byte) *big.Int {
		padded := make([]byte, searchWidth)
		copy(padded, key)
		return new(big.Int).SetBytes(padded)
	}
	seek := func(at *big.Int) bool {
		var key []byte
		unreadable := s.Try(func() {
			it := s.view.walk(at.FillBytes(make([]byte, searchWidth)), []byte{prefixRow + 1}, false)
			defer it.close()
			if it.next() {
				key = bytes.Clone(it.key)
			}
		})
		if unreadable == nil {
			found = key
		}
		return unreadable == nil
	}
	bad, good := number(from), number([]byte{prefixRow + 1})
	for step := big.NewInt(1); ctx.Err() == nil; step.Lsh(step, 1) {
		at := new(big.Int).Add(bad, step)
		if at.Cmp(good) >= 0 {
			break
		}
		if seek(at) {
			good = at
			break
		}
		bad = at
	}
	for ctx.Err() == nil {
		middle := new(big.Int).Add(bad, good)
		if middle.Rsh(middle, 1).Cmp(bad) == 0 {
			break
		}
		if seek(middle) {
			good = middle
		} else {
			bad = middle
		}
	}
	return found
}
