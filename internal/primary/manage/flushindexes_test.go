package manage

import (
	"context"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestFlushIsOnlyForWritableStores(t *testing.T) {
	tiertest.Standard(t)
	for remote, want := range map[*catalog.Remote]bool{{Kind: catalog.RemoteCluster}: false, {ReadOnly: true}: false, {Name: "vault"}: true} {
		if got := hasWritableStore(&catalog.State{Remotes: map[string]catalog.Remote{"r": *remote}}); got != want {
			t.Errorf("%+v: got %v", remote, got)
		}
	}
}

func TestFlushIsNotAwaitedAfterItsDeadline(t *testing.T) {
	tiertest.Standard(t)
	vs := &Versions{wg: &sync.WaitGroup{}}
	t.Cleanup(vs.wg.Wait)
	ctx, cancel := context.WithCancel(t.Context())
	vs.runDetached(ctx, func() {
		cancel()
		<-t.Context().Done()
	})
}
