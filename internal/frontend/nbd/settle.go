package nbd

import (
	"context"
	"io"
	"net"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/route"
)

// Before a gateway admits a plain client, it asks the volume's other gateways to finish the requests
// of connections that their clients may have abandoned. Each question has a connection of its own.
//
//	ALPN     atoll-nbd-settle/1
//	request  the id in the gateway's record (16 bytes)
//	reply    1 byte: 1 those requests have ended; 2 the gateway has no clients left, but the
//	         primary may still run their requests; any other value counts as no reply
const settleALPN = "atoll-nbd-settle/1"

// settleTimeout bounds the wait for a server that keeps its lease and its link.
const settleTimeout = nbd.SettleTimeout + 2*time.Second

// gatewayState is a gateway's reply.
type gatewayState byte

const (
	gatewaySilent gatewayState = iota
	gatewaySettled
	gatewayClosed
)

// askToSettle has the gateway of a record settle its connections.
func (fs *followers) askToSettle(ctx context.Context, g catalog.VolumeGateway) gatewayState {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	if g.RunsAt(fs.s.env.Session().Process()) {
		return fs.settle(ctx, g.ID)
	}
	servers, _ := fs.s.env.Router.Servers()
	i := slices.IndexFunc(servers, func(r *route.Remote) bool { return g.RunsAt(r.Process) })
	if i < 0 {
		return gatewaySilent
	}
	conn, err := servers[i].Dial(ctx, settleALPN)
	if err != nil {
		return gatewaySilent
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	var reply [1]byte
	if _, err = conn.Write(g.ID[:]); err == nil {
		_, err = io.ReadFull(conn, reply[:])
	}
	if err != nil || gatewayState(reply[0]) > gatewayClosed {
		return gatewaySilent
	}
	return gatewayState(reply[0])
}

// serveSettle answers one connection of settleALPN.
func (fs *followers) serveSettle(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	var id atoll.UUID
	if _, err := io.ReadFull(conn, id[:]); err == nil {
		_, _ = conn.Write([]byte{byte(fs.settle(ctx, id))}) // The other server fences this one without a reply.
	}
}

func (fs *followers) settle(ctx context.Context, id atoll.UUID) gatewayState {
	found, ok := fs.byID.Load(id)
	if !ok {
		return gatewayClosed
	}
	f := found.(*FailoverDevice)
	switch {
	case f.At.Load() != nil && fs.s.nbd.Settle(ctx, f.dev) != nil:
		return gatewaySilent
	case f.Lost.Load(), fs.life.Err() != nil: // A call may have returned before its outcome was known.
		return gatewayClosed
	}
	return gatewaySettled
}
