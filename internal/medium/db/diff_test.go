package db_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// A database can be closed while it is compared, and the comparison does not pass for complete.
func TestCloseDuringDiff(t *testing.T) {
	empty, d := openOn(t, vfs.NewMem(), db.Options{}), openOn(t, vfs.NewMem(), db.Options{})
	update(t, d, func(tx *db.Tx) error {
		for i := range 2000 {
			tx.Set(fmt.Append(nil, i), raw("v"), false)
		}
		return nil
	})
	err := db.Diff(ctx, empty, d, func(c db.Change) bool {
		if err := d.Close(ctx); err != nil || c.Old != db.None || c.New != db.String {
			t.Errorf("%+v, closing: %v", c, err)
		}
		return true
	})
	if !errors.Is(err, atoll.ErrClosed) {
		t.Errorf("it ends with %v", err)
	}
}
