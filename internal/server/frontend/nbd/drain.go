package nbd

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Before a gateway admits a plain client, it asks the volume's other gateways to finish the requests
// of connections that their clients may have abandoned. Each question has a connection of its own.
//
//	ALPN     atoll-nbd-settle/1
//	request  the id in the gateway's record (16 bytes), then 8 bytes, big-endian: 0, or the
//	         volume's id, which asks the receiver to relay the question to that gateway
//	reply    1 byte: 1 those requests have ended; 2 the gateway has no clients left, but the
//	         primary may still run their requests; 3 they still run, so ask again;
//	         any other value counts as no reply
const drainALPN = "atoll-nbd-settle/1"

const (
	// busyAfter is when a gateway replies that the requests still run.
	busyAfter = nbd.DrainTimeout + time.Second
	// drainTimeout bounds the wait for a server that keeps its lease and its link.
	drainTimeout = busyAfter + 2*time.Second
	// drainDialTimeout is short, because a dial does not notice that its link breaks.
	drainDialTimeout = 2 * time.Second
)

type drainRequest struct {
	Gateway  atoll.UUID
	RelayFor atoll.MediumID
}

func readDrainRequest(in io.Reader) (r drainRequest, err error) {
	err = binary.Read(in, binary.BigEndian, &r)
	return r, err
}

// gatewayState is a gateway's reply.
type gatewayState byte

const (
	gatewaySilent gatewayState = iota
	gatewayDrained
	gatewayClosed
	gatewayBusy
)

// askToDrain has the gateway of a record drain its connections.
func (fs *followers) askToDrain(ctx context.Context, g catalog.VolumeGateway) gatewayState {
	if g.RunsAt(fs.s.env.Session().Process()) {
		return fs.drain(ctx, g.ID)
	}
	if server := fs.serverOf(g); server != nil {
		return drainRequest{Gateway: g.ID}.send(ctx, server)
	}
	return gatewaySilent
}

// serverOf returns the other server that wrote a record, or nil if it has no lease.
func (fs *followers) serverOf(g catalog.VolumeGateway) *route.Remote {
	servers, _ := fs.s.env.Router.Servers()
	if i := slices.IndexFunc(servers, func(r *route.Remote) bool { return g.RunsAt(r.Process) }); i >= 0 {
		return servers[i]
	}
	return nil
}

func (r drainRequest) send(ctx context.Context, to *route.Remote) gatewayState {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	dialing, stop := context.WithTimeout(ctx, drainDialTimeout)
	defer stop()
	conn, err := to.Dial(dialing, drainALPN)
	if err != nil {
		return gatewaySilent
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	return r.exchange(conn)
}

// exchange sends the request and reads its reply.
func (r drainRequest) exchange(conn io.ReadWriter) gatewayState {
	var reply [1]byte
	err := binary.Write(conn, binary.BigEndian, r)
	if err == nil {
		_, err = io.ReadFull(conn, reply[:])
	}
	if err != nil || gatewayState(reply[0]) > gatewayBusy {
		return gatewaySilent
	}
	return gatewayState(reply[0])
}

// serveDrain answers one connection of drainALPN.
func (fs *followers) serveDrain(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	if r, err := readDrainRequest(conn); err == nil {
		_, _ = conn.Write([]byte{byte(fs.answerDrain(ctx, r))}) // The other server asks again without a reply.
	}
}

func (fs *followers) answerDrain(ctx context.Context, r drainRequest) gatewayState {
	if r.RelayFor == 0 {
		return fs.drain(ctx, r.Gateway)
	}
	list, _ := fs.s.env.Catalog.VolumeGateways(ctx, r.RelayFor)
	if i := slices.IndexFunc(list, func(g catalog.VolumeGateway) bool { return g.ID == r.Gateway }); i >= 0 {
		return fs.askToDrain(ctx, list[i])
	}
	return gatewayBusy // The record is gone or was not read, so the other server lists the gateways again.
}

func (fs *followers) drain(ctx context.Context, id atoll.UUID) gatewayState {
	ctx, cancel := context.WithTimeout(ctx, busyAfter)
	defer cancel()
	found, ok := fs.byID.Load(id)
	if !ok {
		return gatewayClosed
	}
	f := found.(*FailoverDevice)
	switch {
	case f.At.Load() != nil && fs.s.nbd.Drain(ctx, f.dev) != nil:
		return gatewayBusy
	case f.Lost.Load(), fs.life.Err() != nil: // A call may have returned before its outcome was known.
		return gatewayClosed
	}
	return gatewayDrained
}
