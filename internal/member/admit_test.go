package member

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/atoll"
)

// refusingEtcd is busy at first, and then finds the address taken.
type refusingEtcd struct{ calls int }

func (e *refusingEtcd) AddMember(context.Context, string, string) (map[string]string, error) {
	e.calls++
	if e.calls == 1 {
		return nil, atoll.ErrBusy
	}
	return nil, atoll.ErrExist
}

func TestTakenAddressIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var etcd refusingEtcd
		if _, err := addController(t.Context(), &etcd, "new", "peer"); !errors.Is(err, atoll.ErrExist) || etcd.calls != 2 {
			t.Errorf("after %d calls: %v", etcd.calls, err)
		}
	})
}
