package catalog

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// racingKV calls beforeDelete once, ahead of the first transaction that deletes a key.
type racingKV struct {
	KV
	key          string
	beforeDelete func()
}

func (r *racingKV) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	if len(t.Then) > 0 && t.Then[0].Delete && t.Then[0].Key == r.key && r.beforeDelete != nil {
		r.beforeDelete()
		r.beforeDelete = nil
	}
	return r.KV.Txn(ctx, t)
}

func openWithUser(t *testing.T, wrap func(KV) KV) (*Catalog, User) {
	store := kv.NewMemory(kv.MemoryOptions{})
	t.Cleanup(func() { _ = store.Close() })
	c := openCatalog(t, wrap(store.Client("server")))
	t.Cleanup(func() { _ = c.Close() })
	must(c.Init(t.Context(), Cluster{Name: "one"}))(t)
	return c, must(c.CreateUser(t.Context(), User{Name: "anna"}))(t)
}

func TestRemoveUserOutlastsAConcurrentChange(t *testing.T) {
	store := &racingKV{key: userKey("anna")}
	c, anna := openWithUser(t, func(inner KV) KV {
		store.KV = inner
		return store
	})
	store.beforeDelete = func() { must(c.UpdateUser(t.Context(), anna))(t) }
	if err := c.RemoveUser(t.Context(), "anna"); err != nil || store.beforeDelete != nil {
		t.Fatalf("remove: %v; the change was made: %v", err, store.beforeDelete == nil)
	}
	_, err := c.User(t.Context(), "anna")
	wantErr(t, err, atoll.ErrNotExist)
}

// slowReadsKV delays each read of a full chunk, and never answers one that has the key stuck.
type slowReadsKV struct {
	KV
	stuck string
}

func (s slowReadsKV) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	if slices.Contains(t.Read, s.stuck) {
		<-ctx.Done()
		return TxnResult{}, atoll.ErrTimeout
	}
	if len(t.Read) == maxTxnOps {
		time.Sleep(atoll.RequestTimeout / 50)
	}
	return s.KV.Txn(ctx, t)
}

func TestSlowCatalogYieldsTheFactsThatItHasRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		last := Basis{User: "zoe"}
		c, _ := openWithUser(t, func(store KV) KV { return slowReadsKV{store, last.key()} })
		bases := []Basis{last}
		for i := range 60 * (maxTxnOps - 1) { // Each read also has the key of the AccessPause.
			bases = append(bases, Basis{User: fmt.Sprint("u", i)})
		}
		if facts, err := c.ReadFacts(t.Context(), bases); err == nil || len(facts) != len(bases)-1 {
			t.Errorf("%d of %d bases are read: %v", len(facts), len(bases), err)
		}
	})
}

func TestBasesAreReadAndWatched(t *testing.T) {
	c, anna := openWithUser(t, func(store KV) KV { return store })
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	there, missing, damaged := Basis{User: "anna"}, Basis{User: "bert", Medium: 7, AccessKey: "KEY"}, Basis{User: "anna", Medium: 8}
	put := func(b Basis) { mustTxn(t, c.kv, Txn{Then: []Op{{Key: b.key(), Value: []byte("damaged")}}}) }
	put(Basis{Medium: damaged.Medium})
	facts := must(c.ReadFacts(ctx, []Basis{there, missing, damaged}))(t)
	if gone, known := facts[missing]; len(facts) != 2 || !known || gone != (Facts{}) || facts[there].User.Rev != anna.Rev {
		t.Errorf("the facts are %+v", facts)
	}

	changes, done := make(chan Basis, 4), make(chan error, 1)
	go func() { done <- c.WatchBases(ctx, func() { changes <- Basis{} }, func(b Basis) { changes <- b }) }()
	parts := missing.Parts()
	for _, want := range append([]Basis{{}}, parts[:]...) {
		if want != (Basis{}) {
			put(want)
		}
		select {
		case got := <-changes:
			if got != want {
				t.Errorf("the watch reports %+v, want %+v", got, want)
			}
		case err := <-done:
			t.Fatal(err)
		}
	}
	cancel()
	<-done
}
