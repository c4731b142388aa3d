package kv

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"runtime/debug"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ReadStopped returns the keys of the stopped member in dir, in ascending order, and their
// revision. It needs no quorum and changes nothing. The result is a state that the cluster
// once had, but not always its last: a member may lag, and its database trails its log.
func ReadStopped(ctx context.Context, dir string) (kvs []KeyValue, rev int64, err error) {
	path := datadir.ToBackendFileName(filepath.Join(dir, "member"))
	// bbolt maps the file into memory, and panics at a damaged page.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v: %w", cause, atoll.ErrCorrupt)
		}
		if err != nil {
			err = fmt.Errorf("read etcd's database %s: %w", path, err)
		}
	}()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return nil, 0, err
	}
	defer db.Close()
	live := map[string]KeyValue{}
	err = db.View(func(tx *bbolt.Tx) error {
		changes := tx.Bucket(schema.Key.Name())
		if changes == nil {
			return nil
		}
		return changes.ForEach(func(revision, value []byte) error {
			var change mvccpb.KeyValue
			if err := proto.Unmarshal(value, &change); err != nil {
				return fmt.Errorf("%w: %w", err, atoll.ErrCorrupt)
			}
			rev = mvcc.BytesToRev(revision).Main
			if mvcc.IsTombstone(revision) {
				delete(live, string(change.Key))
			} else {
				live[string(change.Key)] = keyValue(&change)
			}
			return ctx.Err()
		})
	})
	if err != nil {
		return nil, 0, err
	}
	return slices.SortedFunc(maps.Values(live), func(a, b KeyValue) int { return cmp.Compare(a.Key, b.Key) }), rev, nil
}
