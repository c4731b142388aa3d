package redis

import (
	"context"
	"fmt"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// maxCopyClients is how many clients of a server can read copies concurrently.
const maxCopyClients = 1024

// copyGateway runs the commands for copies in remotes. It has an event loop of its own, because a
// read from a store blocks the loop. It starts when it is first needed.
type copyGateway struct {
	mu     sync.Mutex
	server *resp.Server
	closed bool
}

func (g *copyGateway) start(o resp.Options) (_ *resp.Server, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil, fmt.Errorf("the server is stopping: %w", atoll.ErrClosed)
	}
	if g.server == nil {
		g.server, err = resp.New(o)
	}
	return g.server, err
}

func (g *copyGateway) close() error {
	g.mu.Lock()
	server := g.server
	g.closed = true
	g.mu.Unlock()
	if server == nil {
		return nil
	}
	return server.Close()
}

// openOrRelay implements resp.Options.Open for the main gateway.
func (s *Frontend) openOrRelay(ctx context.Context, user, name string, create bool) (resp.Database, error) {
	if !atoll.IsCopyName(name) {
		return s.openForRedis(ctx, user, name, create)
	}
	if _, err := s.env.Router.Find(ctx, request(user, name)); err != nil { // SELECT reports this error.
		return resp.Database{}, err
	}
	server, err := s.copies.start(resp.Options{
		Open: s.openCopy, Version: s.env.Version, MaxClients: maxCopyClients, Memory: s.env.Memory, Log: s.env.Log, NewPoller: s.cfg.NewPoller,
	})
	if err != nil {
		return resp.Database{}, err
	}
	return resp.Database{}, server.InProcess()
}

// openCopy implements resp.Options.Open for the copyGateway.
func (s *Frontend) openCopy(ctx context.Context, user, name string, _ bool) (resp.Database, error) {
	if !atoll.IsCopyName(name) {
		return resp.Database{}, s.gateway.InProcess()
	}
	return s.openForRedis(ctx, user, name, false)
}
