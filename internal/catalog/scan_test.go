package catalog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// hooked is a KV whose transactions and ranges a test intercepts.
type hooked struct {
	KV
	txn  func(Txn) error // txn runs before a transaction, which fails with its error.
	page func(limit int) // page runs before a range read.
}

func (h *hooked) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	if h.txn != nil {
		if err := h.txn(t); err != nil {
			return TxnResult{}, err
		}
	}
	return h.KV.Txn(ctx, t)
}

func (h *hooked) Range(ctx context.Context, prefix, after string, limit int) ([]KeyValue, int64, error) {
	if h.page != nil {
		h.page(limit)
	}
	return h.KV.Range(ctx, prefix, after, limit)
}

func hookedCatalog(t *testing.T) (*kv.Memory, *hooked, *Catalog) {
	m := kv.NewMemory(kv.MemoryOptions{})
	h := &hooked{KV: m.Client("a")}
	c := openCatalog(t, h)
	t.Cleanup(func() { _ = errors.Join(c.Close(), m.Close()) })
	return m, h, c
}

// A backup is read in pages and shows one revision, although records change between
// the pages and the history is compacted once.
func TestBackupIsPaged(t *testing.T) {
	m, h, c := hookedCatalog(t)
	must(c.Init(t.Context(), Cluster{}))(t)
	others := len(must(c.Backup(t.Context()))(t).Keys) // These keys sort before the users'.
	const users = 3000
	for i := range users {
		mustTxn(t, h, Txn{Then: []Op{{Key: userKey(fmt.Sprintf("%04d", i)), Value: encode("", 0)}}})
	}
	first, last, pages := userKey("0000"), userKey(fmt.Sprint(users-1)), 0
	held := func() bool {
		keys, _, err := h.KV.Range(t.Context(), NewMaintainer(nil, nil).Hold, "", 1)
		return err == nil && len(keys) > 0
	}
	h.page = func(limit int) {
		if limit <= 0 || limit > maxPageKeys {
			t.Errorf("a range of %d keys", limit)
		}
	}
	h.txn = func(txn Txn) error {
		if len(txn.Scan) == 0 {
			return nil
		}
		h.page(txn.Scan[0].Limit)
		c.holdHistory(t.Context())() // Another backup comes and goes.
		if !held() {
			t.Error("the history is not held")
		}
		pages++
		mustTxn(t, h.KV, Txn{Then: []Op{{Key: first, Value: encode("", pages)}, {Key: last, Value: encode("", pages)}}})
		if pages == 2 {
			m.Compact()
		}
		return nil
	}
	b := must(c.Backup(testContext(t)))(t)
	if held() {
		t.Error("the history is still held")
	}
	if len(b.Keys) != others+users || pages < 3 {
		t.Fatalf("%d keys in %d pages", len(b.Keys), pages)
	}
	if x, y := b.Keys[others], b.Keys[others+users-1]; x.Rev != y.Rev || y.Rev != b.Rev {
		t.Errorf("keys that changed together are of revisions %d and %d, the backup of %d", x.Rev, y.Rev, b.Rev)
	}
}

// Whichever read of a call fails, the call reports that failure: it does not panic or
// claim that a name is taken, missing or in use.
func TestFailedReadsAreReported(t *testing.T) {
	_, h, c := hookedCatalog(t)
	ctx := testContext(t)
	must(c.CreateMedium(ctx, Medium{Name: "dir/disk", Kind: KindVolume, Size: 1 << 20}))(t)
	must(c.MakeDirectory(ctx, "empty", "", false))(t)
	for name, call := range map[string]func() error{
		"entry": func() error { _, err := c.Entry(ctx, "dir/disk"); return err },
		"list":  func() error { _, _, err := c.List(ctx, "dir", "", 0); return err },
		"create": func() error {
			_, err := c.CreateMedium(ctx, Medium{Name: "new/disk", Kind: KindVolume, Size: 1 << 20})
			return err
		},
		"rmdir": func() error { return c.RemoveDirectory(ctx, "empty") },
	} {
		for nth := 1; ; nth++ {
			reads := 0
			h.txn = func(txn Txn) error {
				if len(txn.Then) == 0 {
					if reads++; reads == nth {
						return atoll.ErrClosed
					}
				}
				return nil
			}
			err := call()
			if reads < nth && err == nil {
				break
			}
			if !errors.Is(err, atoll.ErrClosed) || errors.Is(err, atoll.ErrExist) || errors.Is(err, atoll.ErrBusy) || strings.Contains(err.Error(), "not empty") {
				t.Fatalf("%s, read %d fails: %v", name, nth, err)
			}
		}
	}
}
