package route_test

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Clients wait for an open that takes longer than they would look for a primary, but not for ever.
func TestClientsOutwaitSlowOpens(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testClientsOutwaitSlowOpens)
}

func testClientsOutwaitSlowOpens(t *testing.T) {
	first, second := servertest.Pair(t)
	ctx := t.Context()
	delay := func(name string) (resume func()) {
		id := clienttest.MediumID(t, first, name)
		eventually(t, "it is closed", func() bool { return clienttest.CloseUnused(t, first, id) })
		return first.Media().DelayOpening(id)
	}
	slowDown := func(name string) { time.AfterFunc(virtualtest.Limit(await.Timeout*3/2, time.Second), delay(name)) }

	create(t, first, "new", "writethrough")
	slowDown("new")
	dialNBD(t, first, "new")

	succeeds(t)(first.Control().Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "db0", Kind: "db", Owner: catalog.Root}))
	slowDown("db0")
	redis := dialRedis(t, first)
	succeeds(t)(io.WriteString(redis, "SET key value\r\n"))
	if reply, err := redis.Reader.ReadString('\n'); reply != "+OK\r\n" {
		t.Errorf("Redis replies %q, %v", reply, err)
	}

	create(t, second, "moving", "writethrough")
	dev := open(t, second, "moving")
	c := dialNBD(t, first, "moving")
	clienttest.Release(second, dev)
	slowDown("moving")
	mustStop(t, second)
	clienttest.NoError(t, c.WriteAt(ctx, bytes.Repeat([]byte{1}, atoll.BlockSize), 0, true))

	if virtualtest.Active() {
		create(t, first, "stuck", "writethrough")
		defer delay("stuck")()
		_, _, err := first.Env().Router.Open(ctx, route.Request{Credential: auth.Trusted(), Action: auth.Write, Kind: catalog.KindVolume, Name: "stuck"})
		want(t, err, atoll.ErrTimeout)
	}
}
