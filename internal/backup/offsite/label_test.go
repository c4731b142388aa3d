package offsite

import (
	"log/slog"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

func TestUndecodableRecordIsNotDeleted(t *testing.T) {
	const broken, purged atoll.MediumID = 1, 2
	ctx, store := t.Context(), kv.NewMemory(kv.MemoryOptions{}).Client("test")
	cat, err := catalog.Open(ctx, store, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer cat.Close()
	if _, err := store.Txn(ctx, kv.Txn{Then: []kv.Op{{Key: "/atoll/1/media/record/" + broken.String(), Value: []byte("?")}}}); err != nil {
		t.Fatal(err)
	}
	if found, err := locate(ctx, cat, []atoll.MediumID{broken, purged}); err != nil || len(found) != 1 || !found[purged].Deleted {
		t.Errorf("%v, %v", found, err)
	}
}
