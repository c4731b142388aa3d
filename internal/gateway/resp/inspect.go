package resp

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// ClientInfo describes a connection of a client.
type ClientInfo struct {
	Peer, User, Name string
	Database         string // Database is the name that the client has selected.
	Since            time.Time
}

// Clients lists the clients that have logged in, without those that other servers forward.
func (s *Server) Clients(ctx context.Context) ([]ClientInfo, error) {
	return inLoop(ctx, s, func() (list []ClientInfo) {
		for _, c := range s.l.conns {
			if c.known && !c.closed && !c.link && !c.relayed && !isReplay(c.user) {
				list = append(list, ClientInfo{Peer: c.peer, User: c.user, Name: c.name, Database: c.dbName, Since: c.born})
			}
		}
		return list
	})
}

// Commands returns how many commands have run at this server, and for how long.
func (s *Server) Commands(ctx context.Context) (count int64, took time.Duration, err error) {
	sum, err := inLoop(ctx, s, func() (sum commandStats) {
		add := func(t *tally) {
			for _, n := range t.commands {
				sum.calls, sum.time = sum.calls+n.calls, sum.time+n.time
			}
		}
		add(&s.retired.here)
		for _, u := range s.stats {
			add(&u.here)
		}
		return sum
	})
	return sum.calls, sum.time, err
}

// Ping returns when the event loop has answered. It fails with atoll.ErrTimeout if ctx ends first.
func (s *Server) Ping(ctx context.Context) error {
	_, err := inLoop(ctx, s, func() bool { return true })
	return err
}

// inLoop returns the result of fn, which runs in the loop.
func inLoop[T any](ctx context.Context, s *Server, fn func() T) (none T, err error) {
	result := make(chan T, 1)
	if !s.l.post(func() { result <- fn() }) {
		return none, fmt.Errorf("ask the Redis gateway: %w", atoll.ErrClosed)
	}
	select {
	case r := <-result:
		return r, nil
	case <-ctx.Done():
		return none, fmt.Errorf("ask the Redis gateway: %w", atoll.ErrTimeout)
	}
}
