package route

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

func TestServerNamedAwaitsNewServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 0)
		defer c.Close()
		ctx, rt := t.Context(), &Router{cat: c.Owner("old").Catalog}
		if _, err := rt.ServerNamed(ctx, "new"); !errors.Is(err, atoll.ErrNotExist) {
			t.Errorf("an unknown server: %v", err)
		}
		found := make(chan error, 1)
		go func() {
			_, err := rt.ServerNamed(ctx, "new")
			found <- err
		}()
		time.Sleep(time.Second)
		session, err := rt.cat.OpenSession(ctx, catalog.Process{Host: "new", API: "new:1"})
		if err == nil {
			err = errors.Join(<-found, session.Close(ctx))
		}
		if err != nil {
			t.Error(err)
		}
	})
}
