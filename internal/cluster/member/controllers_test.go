package member

import (
	"errors"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

func TestCallOutlivesFallbackClient(t *testing.T) {
	var e etcdAccess
	usual, fallback := new(kv.Etcd), new(kv.Etcd)
	e.mu.dialed = usual
	e.fallback.Store(&quorumMember{store: fallback})
	var used []*kv.Etcd
	err := e.withStore(t.Context(), func(store *kv.Etcd) error {
		used = append(used, store)
		if e.fallback.Swap(nil) != nil {
			return atoll.ErrUnreachable
		}
		return atoll.ErrDenied
	})
	if !errors.Is(err, atoll.ErrDenied) || !slices.Equal(used, []*kv.Etcd{fallback, usual}) {
		t.Errorf("%v after %d calls, want the usual client's answer after 2", err, len(used))
	}
}
