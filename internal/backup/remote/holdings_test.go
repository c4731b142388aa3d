package remote

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestPruneReadsSharedRunsOnce(t *testing.T) {
	store := newMemory()
	r, v := create(t, store, nil), firstVersion(40)
	r.packPages = 2
	for page := range uint64(6) {
		copyOf(t, r, v)
		v = v.next(func(v *version) { v.write(2*page, 1) })
	}
	var reads atomic.Int64
	must(r.on(hooked{store, func(op, name string, request func() error) error {
		if op == "get" && strings.HasPrefix(name, indexPrefix) {
			reads.Add(1)
		}
		return request()
	}}).Prune(t.Context(), PruneOptions{}))(t)
	if blocks := len(store.names(indexPrefix)); reads.Load() != int64(blocks) {
		t.Errorf("%d reads of %d blocks", reads.Load(), blocks)
	}
}

func TestPrunePassesOverABusyMedium(t *testing.T) {
	ctx, store := t.Context(), newMemory()
	r, v := create(t, store, nil), firstVersion(1)
	for _, medium := range []string{"a", "b"} {
		o := v.options()
		o.Medium = medium
		check(t, r.Forget(ctx, must(r.Copy(ctx, v, o))(t).ID))
	}
	busy := min(r.sealer.mediumDir("a"), r.sealer.mediumDir("b"))
	var last string
	_, err := r.on(hooked{store, func(op, name string, request func() error) error {
		if op == "list" && name == busy.under(refsPrefix) {
			delete(store.objects, last)
			last = copyID{busy, 1, newSession()}.name(stageBegun)
			store.set(last, nil)
		}
		return request()
	}}).Prune(ctx, PruneOptions{})
	wantError(t, err, atoll.ErrBusy)
	if left := store.names(packsPrefix); len(left) != 1 || !strings.HasPrefix(left[0], busy.under(packsPrefix)) {
		t.Errorf("left %v", left)
	}
}
