package catalog

import (
	"context"
	"testing"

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
