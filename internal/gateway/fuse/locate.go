package fuse

import (
	"context"
	"encoding/binary"
	"os"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Locations lets Serve tell another server's relay where data are stored.
type Locations struct {
	Server  *locate.Server
	Handle  atoll.UUID // Handle is that of the relay's Replicas.
	Locator volume.Locator
}

// allowLargeReads changes the answer to INIT for a relay that reads from replicas, since each READ costs it a round
// trip. The library derives the limit of reads from that of writes, which stays.
func (c *remote) allowLargeReads(answer []byte) {
	const maxPagesAt = replyHeader + int(unsafe.Offsetof(gofuse.InitOut{}.MaxPages))
	if c.o.Locations != nil && len(answer) >= maxPagesAt+2 {
		binary.NativeEndian.PutUint16(answer[maxPagesAt:], uint16(maxTransfer/os.Getpagesize()))
	}
}

// offerLocations answers the relay's requests for locations until withdraw is called.
func (c *remote) offerLocations() (withdraw func()) {
	l := c.o.Locations
	if l == nil {
		return func() {}
	}
	return l.Server.Register(l.Handle, func(ctx context.Context, r locate.Request) locate.Piece {
		if !c.ready.Load() || r.Flags == locate.Forward {
			return locate.Piece{}
		}
		return c.responder.locate(ctx, r, l.Locator)
	})
}

// locate does what a READ does, except for fetching the data.
func (s *responder) locate(ctx context.Context, request locate.Request, locator volume.Locator) locate.Piece {
	r, node := s.raw, request.Item
	inVersion := node>>slotShift != 0
	if inVersion || r.life.Err() != nil {
		return locate.Piece{}
	}
	if r.asks && r.c.OtherReplayDue() { // The forwarded READ waits. A late answer here would end all readers' connection.
		return locate.Piece{}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.life, cancel)()
	r.pages.cached(node)
	p := r.c.Locate(ctx, r.node(node), request, locator)
	if p.Runs != nil {
		s.usage.count(opRead, p.Size)
	}
	return p
}
