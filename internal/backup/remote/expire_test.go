package remote

import (
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestPruneWithAClockThatIsAhead(t *testing.T) {
	ctx, store := t.Context(), newMemory()
	store.behind = 2 * DefaultGrace
	r, v := create(t, store, nil).small(), firstVersion(12)
	r.workers = 1
	result := copyOf(t, r.on(hooked{store, func(op, _ string, request func() error) error {
		if op == "put" {
			if _, err := r.Prune(ctx, PruneOptions{}); err != nil {
				t.Error(err)
			}
		}
		return request()
	}}), v)
	check(t, restores(r, result.ID, v))
	forgetAll(t, r, store)
}

func TestPruneOfAFullStore(t *testing.T) {
	store := newMemory()
	r, v := create(t, store, nil).small(), firstVersion(12)
	r.workers = 1
	_, err := r.on(stopAfter(store, 1)).Copy(t.Context(), v, v.options())
	wantError(t, err, errInjected)
	forgetAll(t, r.on(hooked{store, func(op, _ string, request func() error) error {
		if op == "put" {
			return atoll.ErrNoSpace
		}
		return request()
	}}), store)
}

// A writer that cannot tell whether it was given up takes its copy back.
func TestUnconfirmedCopyIsWithdrawn(t *testing.T) {
	store := newMemory()
	r, v := create(t, store, nil), firstVersion(1)
	_, err := r.on(hooked{store, func(op, name string, request func() error) error {
		if op == "get" && strings.HasSuffix(name, string(stageCommit)) {
			return errInjected
		}
		return request()
	}}).Copy(t.Context(), v, v.options())
	wantError(t, err, errInjected)
	if copies := must(r.List(t.Context(), ""))(t); len(copies) > 0 {
		t.Errorf("listed %+v", copies)
	}
}
