package server

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/cluster/discovery"
	"github.com/atollstore/atoll/internal/cluster/disks"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/cluster/member"
)

const (
	// discoveryPort is the distance of discovery's port from that of the API.
	discoveryPort = 3
	maxPeers      = 1024
	// peerTokenLife covers one attempt to join.
	peerTokenLife = 2 * time.Minute
)

// StartAndWait is Start, repeated for as long as the cluster is unavailable: servers that exit
// instead are restarted after ever longer pauses, and may never run at the same time. Only a
// first join with a token fails instead, because its address is probably wrong.
func StartAndWait(ctx context.Context, cfg *Config, o Options) (*Server, error) {
	for {
		s, err := Start(ctx, cfg, o)
		// ErrFenced means that the session expired during the start, as when the quorum comes and goes.
		transient := member.Unreached(err) || errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrFenced)
		_, notMember := os.Stat(filepath.Join(cfg.Data, member.RecordFile))
		firstJoin := notMember != nil && len(cfg.Peers) == 0
		if firstJoin || ctx.Err() != nil || !transient {
			return s, err
		}
		o.Log.Warn("cluster unavailable; starting again", "err", err)
		if retry.Sleep(ctx, time.Second) != nil {
			return nil, err
		}
	}
}

// startDiscovery answers the peers, and lets them decide about a new data directory.
func (s *Server) startDiscovery(context.Context, context.Context) (err error) {
	if len(s.cfg.Peers) == 0 {
		return nil
	}
	address := func(api string) string { return listen.PortAfter(api, discoveryPort) }
	s.discovery, err = discovery.Start(discovery.Options{
		Net: s.self.Net, Listen: address(s.cfg.Listen), Self: s.self.Reach(s.cfg.Listen), Peers: s.cfg.Peers, Address: address,
		SecretFile: s.cfg.PeerSecretFile, Log: s.log,
	})
	if err != nil {
		return err
	}
	s.onStop(s.discovery.Close)
	s.self.Discover = func(ctx context.Context, create func() error, join member.JoinFunc) error {
		return s.discovery.Enter(ctx, discovery.Candidate{HasData: disks.AnyUsed(ctx, s.cfg.disks()), Create: create, Join: join})
	}
	return nil
}

// invitePeers gives join tokens to peers, now that the API can admit them.
func (s *Server) invitePeers(context.Context, context.Context) error {
	if s.discovery == nil {
		return nil
	}
	s.discovery.Invite(func(ctx context.Context) (string, error) {
		token, _, err := s.membership.CreateToken(ctx, peerTokenLife)
		return token, err
	})
	s.onStop(func() error {
		s.discovery.Invite(nil)
		return nil
	})
	return nil
}

func (c *Config) checkPeers() error {
	switch {
	case len(c.Peers) == 0 && c.PeerSecretFile != "":
		return c.refuse("peer-secret-file", "it requires the setting peers")
	case len(c.Peers) == 0:
		return nil
	case len(c.Peers) > maxPeers:
		return c.refuse("peers", "want at most %d", maxPeers)
	case c.PeerSecretFile == "":
		return c.refuse("peers", "it requires the setting peer-secret-file")
	case c.Join != "":
		return c.refuse("peers", "it excludes the setting join")
	}
	for i, peer := range c.Peers {
		name, port, _ := net.SplitHostPort(peer)
		if n, _ := strconv.Atoi(port); name == "" || n < 1 || n+discoveryPort >= 1<<16 {
			return c.refuse("peers", "%q: want host:port", peer)
		}
		if slices.Contains(c.Peers[:i], peer) {
			return c.refuse("peers", "%s is named twice", peer)
		}
	}
	return nil
}

func (c *Config) checkPeerSecret() error {
	if c.PeerSecretFile == "" {
		return nil
	}
	return discovery.CheckSecret(c.PeerSecretFile)
}
