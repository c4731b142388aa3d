package http

import "github.com/atollstore/atoll/internal/cluster/listen"

// ReleaseDead ends the locks that were last taken, refreshed or used over dead connections.
func (g *Gateway) ReleaseDead(dead listen.DeadConns) {
	g.locks.remove(func(l *lock) bool { return dead[listen.ConnID(l.hold.conn.Load())] })
}

// bind ties a lock to the connection of the request.
func (q *request) bind(l *lock) { l.hold.conn.Store(uint64(listen.ConnOf(q.ctx))) }
