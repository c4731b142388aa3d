package db_test

import (
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/atollstore/atoll/internal/medium/db"
)

// BenchmarkSweepFields removes the fields of one hash that all expire in the same millisecond.
func BenchmarkSweepFields(bench *testing.B) {
	var now atomic.Int64
	d := openOn(bench, vfs.NewMem(), db.Options{Clock: now.Load})
	update(bench, d, func(tx *db.Tx) error { _, err := tx.HSet(b("h"), b("stays"), raw("v")); return err })
	for from := 0; from < bench.N; from += 1000 {
		update(bench, d, func(tx *db.Tx) (err error) {
			for i := from; i < min(from+1000, bench.N) && err == nil; i++ {
				_, err = tx.HSetUntil(b("h"), b(strconv.Itoa(i)), raw("v"), 1)
			}
			return err
		})
	}
	bench.ResetTimer()
	now.Store(1)
	for removed := int64(0); removed < int64(bench.N); removed += d.TakeExpiredFields() {
		time.Sleep(time.Millisecond)
	}
	bench.StopTimer()
}
