package mimei

import (
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/cluster/listen"
)

// ReleaseDead rolls back the transactions of the handles that dead connections used last, and stops
// those handles from keeping their media in use. Sessions and handles stay valid, because clients
// share them between machines; the next call opens the medium again, as after a failover.
func (s *Service) ReleaseDead(dead listen.DeadConns) {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.mu.handles))
	s.mu.Unlock()
	for _, h := range all {
		// Temporary and Mac files are in a medium of the service, where they block nobody.
		internal := h.file != nil && (h.file.mac != nil || h.file.path == "")
		if h.seat != nil && !internal {
			h.releaseIfDead(dead)
		}
	}
}

func (h *handle) releaseIfDead(dead listen.DeadConns) {
	h.mu.Lock()
	tx, v := h.tx, h.seat.detachIfDead(dead)
	if v != nil && tx != nil {
		h.away = v // The next call then reports that the transaction is lost.
	}
	h.mu.Unlock()
	if v == nil {
		return
	}
	if tx != nil {
		tx.Rollback()
	}
	v.Leave()
}

// detachIfDead removes and returns the open medium if a dead connection used it last.
func (t *seat) detachIfDead(dead listen.DeadConns) (v *Visit) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if dead[listen.ConnID(t.conn.Load())] {
		v, t.mu.visit = t.mu.visit, nil
	}
	return v
}
