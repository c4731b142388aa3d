package nbd

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// noteRequest records a change, and refuses the request of a failed connection. inFlight counts the request already,
// so FailClients waits for one that has just been let through.
func (c *conn) noteRequest(r *request) {
	switch {
	case c.failed.Load():
		r.code, r.why = errnoIO, "the volume was restored or shrunk under this connection"
	case r.code == 0 && (r.typ == cmdWrite || r.typ == cmdTrim || r.typ == cmdZeroes) && !c.wrote.Load():
		c.wrote.Store(true)
	}
}

// plainClients returns the writable connections to an export that belong neither to a recorded block device nor to
// another server.
func (s *Server) plainClients(export string) (list []*conn) {
	for _, c := range s.list() {
		c.mu.Lock()
		if c.mu.export == export && c.mu.plain {
			list = append(list, c)
		}
		c.mu.Unlock()
	}
	return list
}

// Writers lists the plain connections that have changed an export, and can go on doing so.
func (s *Server) Writers(export string) (list []ConnInfo) {
	for _, c := range s.plainClients(export) {
		if c.wrote.Load() && !c.failed.Load() {
			list = append(list, c.info())
		}
	}
	return list
}

// FailClients answers all later requests of the plain, writable connections to an export with EIO, and waits for
// their earlier requests. The connections stay open, so that no client reconnects by itself.
func (s *Server) FailClients(ctx context.Context, export string) error {
	list := s.plainClients(export)
	for _, c := range list {
		c.failed.Store(true)
	}
	for _, c := range list {
		for backoff := retry.NewBackoff(time.Millisecond, 20*time.Millisecond); c.inFlight.Load() > 0; {
			if backoff.Wait(ctx) != nil {
				return fmt.Errorf("requests of client %s still run: %w", c.peer, atoll.ErrBusy)
			}
		}
	}
	return nil
}
