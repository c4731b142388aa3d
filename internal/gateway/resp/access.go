package resp

import (
	"context"

	"github.com/atollstore/atoll/internal/medium/db"
)

// An entry of Server.dbs is a user's permission to use a database under a name. Commands, keyspace events and
// invalidations all need one, so they end when it is dropped, and only Options.Open can make another (Q9).

// watchAccess revokes an entry when its Database.Access ends.
func (s *Server) watchAccess(as alias, o *opened) {
	if o.Access == nil {
		return
	}
	stop, leave := context.AfterFunc(o.Access, func() { s.l.post(func() { s.revoke(as, o) }) }), o.Leave
	o.Leave = func() {
		stop()
		if leave != nil {
			leave()
		}
	}
}

// watchRemoteAccess closes the connection if its user loses access before life, which is that of its session at a
// primary, ends.
func (c *conn) watchRemoteAccess(life context.Context, primary *Elsewhere) {
	if primary.Hold == nil {
		return
	}
	context.AfterFunc(life, primary.Hold(func() {
		c.l.post(func() {
			if life.Err() == nil {
				c.close()
			}
		})
	}))
}

// revoke drops an entry, unless it has been replaced, and disconnects those who use it.
func (s *Server) revoke(as alias, o *opened) {
	key := s.key(as.user, as.name)
	if s.dbs[key] != o {
		return
	}
	for _, c := range s.l.conns {
		if c.db == o {
			c.close()
		}
	}
	s.drop(key, o)
}

// permits reports whether a user has an entry for a database under a name.
func (s *Server) permits(as alias, d *db.DB) bool {
	o := s.dbs[s.key(as.user, as.name)]
	return o != nil && o.DB == d
}

// observed reports whether a database has blocked clients, keyspace events or tracked keys.
func (s *Server) observed(d *db.DB) bool { return s.l.blocked[d] != nil || s.l.tracking.dbs[d] != nil }

// detachUnpermitted stops the tracking of a database for clients that have no entry for it. They track it again
// if they can open it.
func (s *Server) detachUnpermitted(d *db.DB) {
	on := s.l.tracking.dbs[d]
	if on == nil {
		return
	}
	for t := range on.trackers {
		if !s.permits(t.as, d) {
			t.lose()
			s.l.again = append(s.l.again, t.c)
		}
	}
}
