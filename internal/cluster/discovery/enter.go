package discovery

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// The pause between two rounds doubles from firstPause to longestPause.
	firstPause   = 100 * time.Millisecond
	longestPause = 3 * time.Second
	// dialTimeout is short, because the former address of a peer may swallow packets.
	dialTimeout = 3 * time.Second
	maxAnswer   = 4 << 10
)

// Candidate is a server with an empty data directory.
type Candidate struct {
	// HasData says that the server's disks belong to a cluster. No cluster is created then.
	HasData bool
	// Create makes a new cluster, and Join enters the one of the server at addr. Both have
	// recorded that durably when they return nil.
	Create func() error
	Join   func(ctx context.Context, addr, token string) error
}

// Enter returns when the candidate has joined its peers' cluster or created it, when
// creating it has failed, or when ctx ends. Until then it logs what it waits for.
func (s *Service) Enter(ctx context.Context, c Candidate) error {
	defer s.isNew.Store(false)
	logged := ""
	backoff := retry.NewBackoff(firstPause, longestPause)
	for {
		joined, obstacle := s.round(ctx, c)
		if joined {
			return nil
		}
		if obstacle == nil {
			s.opts.Log.Info("all peers are new; creating the cluster")
			return c.Create()
		}
		if obstacle.Error() != logged {
			logged = obstacle.Error()
			s.opts.Log.Info("waiting for the cluster", "reason", logged)
		}
		if err := backoff.Wait(ctx); err != nil {
			return fmt.Errorf("wait for the cluster: %v: %w", obstacle, err)
		}
	}
}

// round asks the peers in turn, until one admits the candidate. Otherwise obstacle says why
// this server may not create the cluster, and is nil if it may.
func (s *Service) round(ctx context.Context, c Candidate) (joined bool, obstacle error) {
	s.isNew.Store(!c.HasData)
	var obstacles []error
	for _, peer := range s.opts.Peers {
		if peer == s.opts.Self {
			continue
		}
		a, err := s.ask(ctx, peer)
		switch {
		case err != nil:
		case a.Token != "":
			s.isNew.Store(false)
			if err = c.Join(ctx, peer, a.Token); err == nil {
				s.opts.Log.Info("joined the cluster", "peer", peer)
				return true, nil
			}
		case !a.New:
			err = errors.New("it is starting, has no quorum, or has disks of a cluster")
		case a.First != s.opts.Peers[0]:
			err = fmt.Errorf("its first peer is %s, not %s", a.First, s.opts.Peers[0])
		}
		if err != nil {
			obstacles = append(obstacles, fmt.Errorf("peer %s: %w", peer, err))
		}
	}
	switch {
	case c.HasData:
		obstacles = append(obstacles, errors.New("this server's disks belong to a cluster; if no controller of it is left, restore its metadata"))
	case s.opts.Self != s.opts.Peers[0]:
		obstacles = append(obstacles, fmt.Errorf("only %s may create the cluster, and this is %s", s.opts.Peers[0], s.opts.Self))
	}
	return false, errors.Join(obstacles...)
}

// ask returns what a peer says about itself.
func (s *Service) ask(ctx context.Context, peer string) (a answer, err error) {
	conf, err := tlsConfig(s.opts.SecretFile)
	if err != nil {
		return a, err
	}
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := s.opts.Net.Dial(dialing, s.opts.Address(peer))
	if err != nil {
		return a, err
	}
	ctx, cancel = context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return readAnswer(tls.Client(conn, conf), peer)
}

func readAnswer(r io.Reader, peer string) (a answer, err error) {
	if err := json.NewDecoder(io.LimitReader(r, maxAnswer)).Decode(&a); err != nil {
		return answer{}, err
	}
	// A stale DNS record may lead to another peer, which must not speak for this one.
	if a.Self != peer {
		return answer{}, fmt.Errorf("%q answers at its address: %w", a.Self, atoll.ErrIdentity)
	}
	return a, nil
}
