package resp

import (
	"errors"
	"fmt"
	"net"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// InProcess returns the error with which another server of this process relays a database's commands to s.
func (s *Server) InProcess() *Elsewhere { return &Elsewhere{local: s} }

// connectInProcess returns a connection on which s serves g. It does not wait for the event loop.
func (s *Server) connectInProcess(g guest) (net.Conn, error) {
	if s.count.Load() >= int64(s.o.MaxClients) { // A blocked loop would not close the socket.
		return nil, fmt.Errorf("%d clients are relayed already: %w", s.o.MaxClients, atoll.ErrBusy)
	}
	inner, outer, err := s.l.poller.Pair()
	if err != nil {
		return nil, fmt.Errorf("socketpair: %w", err)
	}
	if err := s.add(inner, inner, &g); err != nil {
		return nil, errors.Join(err, outer.Close())
	}
	return outer, nil
}

// takes reports whether a command is relayed in this session. A server in this process has no
// subscribers, so messages stay here.
func (f *far) takes(cmd *command) bool {
	return cmd.forwarded() && (f.primary.local == nil || cmd.flags&(read|write) != 0)
}
