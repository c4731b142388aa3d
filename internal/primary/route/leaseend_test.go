package route

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

func TestAwaitLeaseEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 1)
		defer c.Close()
		primary, gateway := c.Owner("primary"), c.Owner("gateway")
		wait := func(suspected, wantEnded bool, want time.Duration) {
			t.Helper()
			began := time.Now()
			ended := awaitLeaseEnd(t.Context(), gateway.Catalog, primary.Session.ID(), func(catalog.Process) bool { return suspected })
			if took := time.Since(began); ended != wantEnded || (took-want).Abs() > time.Millisecond {
				t.Errorf("ended: %t after %v, want %t after %v", ended, took, wantEnded, want)
			}
		}
		wait(false, false, 0)
		wait(true, false, leaseEndTimeout)
		const left = 1234 * time.Millisecond
		closed := make(chan error)
		time.AfterFunc(left, func() { closed <- primary.Session.Close(t.Context()) })
		wait(true, true, left)
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}
