package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"

	"github.com/atollstore/atoll/internal/medium/locate"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// startReplicaReads gives the frontends both sides of package locate.
func (s *Server) startReplicaReads(env *frontend.Env) {
	client := locate.NewClient(s.nodes, s.log)
	s.onStop(client.Close)
	env.MinReplicaRead = cmp.Or(s.opts.Machine.MinReplicaRead, locate.MinBytes)
	env.ReplicaReader = func(primary *route.Remote) *locate.Reader {
		return client.Reader(primary.Process, primary.Dialer(locate.ALPN))
	}
	env.Locations = new(locate.Server)
	env.Listen.HandlePeers(locate.ALPN, func(ctx context.Context, conn net.Conn) {
		state := conn.(*tls.Conn).ConnectionState()
		origin := mediaset.Origin(&state)
		env.Locations.Serve(ctx, conn, func(ctx context.Context, r locate.Request) locate.Piece {
			return s.exports.Locate(ctx, origin, r)
		})
	})
}
