package db

import (
	"context"

	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// Same reports whether a database still has the keys and libraries of one of its versions. It reads what Diff does.
func Same(ctx context.Context, version, present *DB) (bool, error) {
	same := true
	err := Diff(ctx, version, present, func(Change) bool {
		same = false
		return false
	})
	if err != nil || !same {
		return false, err
	}
	for _, db := range []*DB{version, present} {
		if err := db.beginRead(ctx); err != nil {
			return false, err
		}
		defer db.readers.Done()
	}
	err = pebblefs.Diff(ctx, version.index.DB, present.index.DB, prefixLibrary, func(_, _, _ []byte) bool {
		same = false
		return false
	})
	return same && err == nil, err
}
