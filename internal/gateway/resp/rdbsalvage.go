package resp

import (
	"context"
	"fmt"
	"io"

	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

// salvageHeader returns what an export needs before the keys, as far as it can be read.
func salvageHeader(s *db.Snapshot, lost func(string)) (fieldsExpire bool, libraries map[string]string) {
	if s.Try(func() { fieldsExpire = s.FieldsExpire() }) != nil {
		fieldsExpire = true // That format holds all keys.
	}
	if s.Try(func() { libraries = s.Libraries() }) != nil {
		lost("the libraries of functions, if there were any")
		return fieldsExpire, nil
	}
	return fieldsExpire, libraries
}

// readableKeys walks over the keys that can be read whole. It reads each once before, because a file cannot take back half a key.
func readableKeys(ctx context.Context, d *db.DB, s *db.Snapshot, lost func(string)) keyWalk {
	lostRange := func(after, before []byte) {
		what := "all keys"
		if after != nil {
			what += fmt.Sprintf(" after %.100q", after)
		}
		if before != nil {
			what += fmt.Sprintf(" before %.100q", before)
		}
		lost(what)
	}
	return func(fn func(*db.Tx, db.Kind, []byte) error) error {
		discard := rdb.NewWriter(io.Discard)
		return s.SalvageKeys(ctx, lostRange, func(tx *db.Tx, kind db.Kind, name []byte) error {
			unreadable := s.Try(func() {
				s.Shared(kind, name)
				_ = saveValue(discard, tx, d.Split(), kind, name) // fn meets any other error again.
			})
			if unreadable == nil {
				return fn(tx, kind, name)
			}
			discard = rdb.NewWriter(io.Discard)
			lost(fmt.Sprintf("key %.200q", name))
			return ctx.Err()
		})
	}
}
