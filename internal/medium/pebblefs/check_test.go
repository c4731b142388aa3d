package pebblefs_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/pebblefs"
)

// Each read of an open and a check fails in turn. That is no damage, and the index still checks and closes.
func TestUnavailableAtEveryRead(t *testing.T) {
	var untilFailure atomic.Int64
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if (op.Kind == errorfs.OpFileRead || op.Kind == errorfs.OpFileReadAt) && untilFailure.Add(-1) == 0 {
			return atoll.ErrUnavailable
		}
		return nil
	}))
	o := pebblefs.IndexOptions{Pebble: &pebble.Options{DisableAutomaticCompactions: true, DisableTableStats: true, CacheSize: 1}}
	x, err := pebblefs.OpenIndexOn(fs, o)
	check(t, err)
	for i := range uint64(3) {
		check(t, x.Flush())
		_, err = commitUpTo(x, 50*i+1, 50*i+50)
		check(t, err)
	}
	check(t, x.Close(t.Context()))
	o.Pebble.ReadOnly = true
	for at, failed := int64(1), true; failed; at++ {
		untilFailure.Store(at)
		if x, err = pebblefs.OpenIndexOn(fs, o); err == nil {
			err = x.Check()
		}
		failed = untilFailure.Swap(0) <= 0
		if errors.Is(err, atoll.ErrUnavailable) != failed || errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("read %d failed: %t; got %v", at, failed, err)
		}
		if x == nil {
			continue
		}
		if n := checkCommits(t, x.DB); n != 150 {
			t.Errorf("read %d: found commit %d, want 150", at, n)
		}
		check(t, x.Check(), x.Close(t.Context()))
	}
}
