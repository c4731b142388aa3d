package remote

import (
	"bytes"
	"testing"
)

func TestLeases(t *testing.T) {
	ctx, store := t.Context(), newMemory()
	store.behind = 2 * LeaseTime // A host whose clock is ahead must not expire leases.
	r := create(t, store, testKey(t))
	id := copyOf(t, r, firstVersion(1)).ID
	want := func(leased bool) {
		t.Helper()
		if got := must(r.Leased(ctx, id))(t); got != leased {
			t.Fatalf("leased: %v", got)
		}
	}
	want(false)
	check(t, r.Lease(ctx, id, 1))
	check(t, r.Lease(ctx, id, 2))
	check(t, r.Release(ctx, id, 1))
	must(r.Prune(ctx, PruneOptions{}))(t)
	want(true)
	store.age(LeaseTime)
	want(false)
	check(t, r.Lease(ctx, id, 3))
	forgetAll(t, r, store)
}

func TestLabelLastsAsLongAsTheCopies(t *testing.T) {
	ctx, store, label := t.Context(), newMemory(), []byte("a secret name")
	r := create(t, store, testKey(t))
	copyOf(t, r, firstVersion(1))
	check(t, r.SetLabel(ctx, testMedium, label))
	must(r.Prune(ctx, PruneOptions{}))(t)
	if got := must(r.Labels(ctx, []string{"other", testMedium}))(t); got[0] != nil || !bytes.Equal(got[1], label) {
		t.Errorf("labels: %q", got)
	}
	if bytes.Contains(store.objects[store.names(labelsPrefix)[0]], label) {
		t.Error("the label is not encrypted")
	}
	forgetAll(t, r, store)
}
