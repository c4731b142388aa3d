package nbd_test

import (
	"context"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestReconnectAtAnotherGateway(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	r := replayCluster{primary: servertest.New(t, "--disk", clienttest.Dir(t))}
	r.gateway, r.other = servertest.Join(t, r.primary, "--nbd", clienttest.FreePort(t)), servertest.Join(t, r.primary)
	for name, test := range map[string]func(*testing.T, string){
		"abandoned": r.testAbandoned, "silent": r.testSilentGateway, "multiconn": r.testLiveConnectionsStay,
	} {
		t.Run(name, func(t *testing.T) {
			create(t, r.primary, name, "volatile")
			_, release := clienttest.Hold(t, r.primary, name)
			defer release()
			test(t, name)
		})
	}
}

func (r replayCluster) gatewayURL(name string) string {
	return "nbd://" + r.gateway.NBDAddr() + "/" + name
}

// The old connection still looks open, and its writes wait for the rate limit. There are only two,
// because two acknowledged replies prove that a connection is in use.
func (r replayCluster) testAbandoned(t *testing.T, name string) {
	conn, err := net.Dial("tcp", r.gateway.NBDAddr())
	clienttest.NoError(t, err)
	defer conn.Close()
	_, err = nbd.Negotiate(t.Context(), r.gatewayURL(name), nbd.DialOptions{
		DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil },
	})
	clienttest.NoError(t, err)
	h, _ := clienttest.Handle(r.primary, name)
	clienttest.NoError(t, quota.Of(h).Throttle().Set(qos.Limits{qos.IOPSWrite: {Rate: 5}}))
	const requestMagic, cmdWrite = 0x25609513, 1
	var requests []byte
	for i := range uint64(len("oo")) {
		requests = binary.BigEndian.AppendUint64(requests, requestMagic<<32|cmdWrite)
		requests = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(requests, i), i) // The cookie equals the offset.
		requests = append(binary.BigEndian.AppendUint32(requests, 1), 'o')
	}
	clienttest.Succeeds(t)(conn.Write(requests))
	wantText(t, dialNBD(t, r.other, name), "oo")
}

// A gateway that cannot be asked is fenced, whether the client comes back at the primary or elsewhere.
func (r replayCluster) testSilentGateway(t *testing.T, name string) {
	ctx, cat, id := t.Context(), r.primary.Env().Catalog, clienttest.MediumID(t, r.primary, name)
	for _, next := range []*server.Server{r.other, r.primary} {
		old := dialNBD(t, r.gateway, name)
		writeAt(t, old, "first", 0, false)
		records, err := cat.VolumeGateways(ctx, id)
		clienttest.NoError(t, err)
		for _, g := range records {
			if g.RunsAt(r.gateway.Env().Session().Process()) {
				clienttest.NoError(t, cat.RemoveVolumeGateway(ctx, g))
				g.Started = g.Started.Add(-1) // No server with a lease matches the record now.
				clienttest.NoError(t, cat.AddVolumeGateway(ctx, g))
			}
		}
		fresh := dialNBD(t, next, name)
		writeAt(t, fresh, "newer", 0, false)
		if err := old.WriteAt(ctx, []byte("older"), 0, false); err == nil {
			t.Error("a fenced gateway has written")
		}
		wantText(t, fresh, "newer")
	}
}

// Idle and busy connections go on when their client opens another one elsewhere, and leave no record.
func (r replayCluster) testLiveConnectionsStay(t *testing.T, name string) {
	var conns []*nbd.Client
	for range 2 {
		c, err := nbd.Dial(t.Context(), r.gatewayURL(name), nbd.DialOptions{})
		clienttest.NoError(t, err)
		conns = append(conns, c)
	}
	var writers sync.WaitGroup
	var stop atomic.Bool
	for i, busy := int64(1), conns[0]; i <= 8; i++ {
		writers.Go(func() {
			for !stop.Load() {
				if err := busy.WriteAt(t.Context(), []byte("busy"), i<<12, false); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	conns = append(conns, dialNBD(t, r.other, name), dialNBD(t, r.primary, name))
	stop.Store(true)
	writers.Wait()
	for _, c := range conns {
		writeAt(t, c, "alive", 0, false)
		clienttest.NoError(t, c.Close())
	}
	eventually(t, "the gateways have removed their records", func() bool {
		records, err := r.primary.Env().Catalog.VolumeGateways(t.Context(), clienttest.MediumID(t, r.primary, name))
		return err == nil && len(records) == 0
	})
}
