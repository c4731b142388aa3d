package redis

import (
	"context"

	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// hold ties a database to the right with which it was opened, until its Leave. The gateway keeps it for all of a
// user's connections, also later ones, and for their events.
func (s *Frontend) hold(right auth.Right, d resp.Database) resp.Database {
	access, end := context.WithCancel(context.Background())
	release, leave := s.env.Auth.Hold(right, end), d.Leave
	d.Access, d.Leave = access, func() {
		release()
		leave()
	}
	return d
}
