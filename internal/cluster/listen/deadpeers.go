package listen

import (
	"context"
	"net"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

// A dead machine is disconnected after 24 to 26 s. With the 3 s in which a mount may still reclaim
// its locks, it is gone in 30 s.
const (
	deadPeerSilence  = 24 * time.Second
	deadPeerInterval = 2 * time.Second
)

// disconnectDeadPeers ends the connections of dead clients and servers, until ctx ends.
func (s *Set) disconnectDeadPeers(ctx context.Context) {
	failed := false
	for range retry.Every(ctx, deadPeerInterval) {
		open := s.conns.snapshot() // A connection leaves the table as soon as it is disconnected.
		peers, err := host.DisconnectDeadPeers(s.addresses(), deadPeerSilence)
		if err != nil && !failed {
			s.o.Log.Warn("check for dead peers failed; retrying", "err", err)
		}
		failed = err != nil
		if len(peers) > 0 {
			s.o.Log.Info("connections of dead peers closed", "peer", peers[0], "count", len(peers), "dur", deadPeerSilence)
			s.reportDead(ctx, open, peers)
		}
	}
}

// addresses returns where clients and other servers connect.
func (s *Set) addresses() (all []net.Addr) {
	if s.o.Members != nil {
		all = append(all, s.o.Members.acceptor.socket.Addr())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.mu.public {
		all = append(all, l.Addr())
	}
	return all
}
