package catalog

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// putRefuser answers a transaction that puts a key with an error while refusing is set, as etcd does at its quota.
type putRefuser struct {
	KV
	err      error
	refusing atomic.Bool
}

func (r *putRefuser) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	if r.refusing.Load() && slices.ContainsFunc(t.Then, func(op Op) bool { return !op.Delete }) {
		return TxnResult{}, r.err
	}
	return r.KV.Txn(ctx, t)
}

func TestRevocationOutlastsRefusedWrites(t *testing.T) {
	for _, refusal := range []error{atoll.ErrNoSpace, atoll.ErrUnreachable} {
		synctest.Test(t, func(t *testing.T) {
			memory, ctx := kv.NewMemory(kv.MemoryOptions{}), t.Context()
			defer memory.Close()
			store := &putRefuser{KV: memory.Client("test"), err: refusal}
			c := openCatalog(t, store)
			defer c.Close()
			m := Mirror{Name: "site", ID: "id"}
			wantErr(t, c.AddMirror(ctx, m), nil)
			add := func(id string) AccessKey {
				must(c.AddForeignKey(ctx, AccessKey{ID: id, User: Root, Mirrors: []string{m.ID}}, "a long secret", nil))(t)
				return must(c.AccessKey(ctx, id))(t)
			}
			early, late, detached, moved := add("early"), add("late"), add("detached"), add("moved")
			oldDetached, oldMoved := add("old-detached"), add("old-moved")
			add("stays")
			wantListed := func(want ...string) {
				t.Helper()
				if got := must(c.Mirror(ctx, m.Name))(t).RevokedKeys; !slices.Equal(got, want) {
					t.Errorf("with %v, the mirror lists %v, want %v", refusal, got, want)
				}
			}
			wantErr(t, c.TrackAccessKeys(ctx, m), nil)
			wantErr(t, c.RevokeAccessKeys(ctx, early), nil)
			wantListed(early.Fingerprint())

			// Neither of these changes is a revocation.
			wantErr(t, c.DetachAccessKey(ctx, detached, m.ID, false, nil), nil)
			carried := must(moved.Carried(nil))(t)
			carried.User = "alice"
			wantErr(t, must(c.ImportKeys(ctx, nil))(t).AddStandby(ctx, carried, m.ID), nil)
			// Nor are they when a server of 0.5.0 makes them, which writes only the key.
			wantErr(t, c.deleteAccessKey(ctx, oldDetached.ID), nil)
			oldMoved.Standby = true
			wantErr(t, c.UpdateAccessKey(ctx, oldMoved), nil)

			store.refusing.Store(true)
			wantErr(t, c.RevokeAccessKeys(ctx, late), nil)
			_, err := c.AccessKey(ctx, late.ID)
			wantErr(t, err, atoll.ErrNotExist)
			store.refusing.Store(false)
			wantErr(t, c.TrackAccessKeys(ctx, m), nil)
			wantListed(early.Fingerprint(), late.Fingerprint())
			for _, prefix := range []string{keyMarkerPrefix, keyGuardPrefix} {
				if left, _, err := c.scan(ctx, prefix, "", 0); err != nil || len(left) != 1 {
					t.Errorf("%d records are left in %s for one active key: %v", len(left), prefix, err)
				}
			}
		})
	}
}
