package resp

import (
	"slices"
	"time"
)

// minIdle is how long a database must have been unused before ReleaseOldest gives it up.
const minIdle = time.Second

// ReleaseOldest gives up the least recently used quarter of the databases, so that they can close. Clients that have
// one selected open it again. It spares those in which a client would lose state, and does not wait.
func (s *Server) ReleaseOldest() { s.l.post(s.releaseOldest) }

func (s *Server) releaseOldest() {
	var busy []*conn
	for _, c := range s.l.conns {
		inTransaction, inLongValue := c.multi != nil || len(c.watched) > 0, c.long.going != nil || c.long.coming != nil
		if c.away || inTransaction || inLongValue {
			busy = append(busy, c)
		}
	}
	var keys []string
	for key, o := range s.dbs {
		if o.DB != s.empty && !s.needs(o, busy) {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b string) int { return s.dbs[a].used.Compare(s.dbs[b].used) })
	for _, key := range keys[:min(len(keys), len(s.dbs)/4+1)] {
		s.drop(key, s.dbs[key])
	}
}

// needs reports whether a database was used a moment ago, or has state that its close would lose.
func (s *Server) needs(o *opened, busy []*conn) bool {
	recent := s.l.now.Sub(o.used) < minIdle || s.l.now.Sub(o.scanned) < scanPause
	if recent || s.observed(o.DB) || s.l.jobs.holds(o.DB) {
		return true
	}
	return slices.ContainsFunc(busy, func(c *conn) bool { return c.db == o || c.pins(o.DB) })
}
