package discovery

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// exchangeTimeout bounds one connection, including the creation of a token.
	exchangeTimeout = 15 * time.Second
	// maxHandshakes is how many connections may be unauthenticated at the same time.
	maxHandshakes = 64
)

// Options are what a Service needs.
type Options struct {
	Net    host.Net
	Listen string // Listen is the address where this server answers.
	// Self and Peers are API addresses. Peers may include Self; the first may create the cluster.
	Self  string
	Peers []string
	// Address returns where the server with that API address answers.
	Address    func(peer string) string
	SecretFile string
	Log        *slog.Logger
}

// answer is what a server says about itself.
type answer struct {
	Self  string `json:"self"`
	First string `json:"first"`
	// New is true if the server belongs to no cluster, holds no cluster's data, and is not joining one.
	New   bool   `json:"new,omitempty"`
	Token string `json:"token,omitempty"`
}

// Inviter creates a join token.
type Inviter func(context.Context) (token string, err error)

// Service answers the peers of one server, and finds that server's cluster.
type Service struct {
	opts       Options
	listener   net.Listener
	handshakes *host.Lobby
	isNew      atomic.Bool
	invite     atomic.Pointer[Inviter]
	cancel     context.CancelFunc
	wg         sync.WaitGroup
}

// Start begins to answer peers. At first the answer says that this server is not new and has no token.
func Start(o Options) (*Service, error) {
	if err := CheckSecret(o.SecretFile); err != nil {
		return nil, err
	}
	l, err := o.Net.Listen(o.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen for peers: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &Service{opts: o, listener: l, handshakes: host.NewLobby(maxHandshakes), cancel: cancel}
	s.wg.Go(func() { s.accept(ctx) })
	return s, nil
}

// Invite sets the function that creates a token for each peer that asks. With nil, peers get no token.
func (s *Service) Invite(invite Inviter) { s.invite.Store(&invite) }

// Close stops answering, and waits for the connections.
func (s *Service) Close() error {
	s.cancel()
	err := s.listener.Close()
	s.wg.Wait()
	return err
}

func (s *Service) accept(ctx context.Context) {
	for {
		conn, err := s.listener.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) || retry.Sleep(ctx, 50*time.Millisecond) != nil {
				return
			}
			continue
		}
		s.handshakes.Enter(conn)
		s.wg.Go(func() {
			if err := s.reply(ctx, conn); err != nil {
				s.opts.Log.Debug("peer not answered", "peer", conn.RemoteAddr(), "err", err)
			}
		})
	}
}

func (s *Service) reply(ctx context.Context, conn net.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	secure := tls.Server(conn, &tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return tlsConfig(s.opts.SecretFile) },
	})
	err := secure.Handshake()
	s.handshakes.Leave(conn)
	if err != nil {
		return err
	}
	a := answer{Self: s.opts.Self, First: s.opts.Peers[0], New: s.isNew.Load()}
	if invite := s.invite.Load(); invite != nil && *invite != nil {
		a.Token, err = (*invite)(ctx)
	}
	return errors.Join(err, json.NewEncoder(secure).Encode(a))
}
