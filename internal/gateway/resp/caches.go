package resp

import (
	"github.com/atollstore/atoll/internal/base/budget"
)

// What the server keeps between requests draws on the share budget.RedisCaches. Its parts that clients would miss have
// fixed limits, and the others shrink when the pool lowers the share's limit.

const (
	defaultCacheBytes = 160 << 20 // This is the share of a server without a pool.
	maxScriptBytes    = 256 << 20
)

// caches has the limits of what the server keeps between requests.
type caches struct {
	share *budget.Share
	part  *budget.Part
}

func (s *Server) joinCaches() {
	share := s.o.Memory.Share(budget.RedisCaches)
	if share == nil {
		share = budget.NewCacheShare(budget.RedisCaches, defaultCacheBytes)
	}
	s.caches = caches{share, share.Join(func() { s.l.post(s.trimCaches) })}
}

func (m caches) textLimit() int     { return int(m.share.Ceiling() / 8) }
func (m caches) cursorLimit() int   { return int(m.share.Ceiling() / 8) }
func (m caches) compiledLimit() int { return int(m.share.Limit() / 4) }
func (m caches) machineLimit() int  { return int(m.share.Limit() / 4) }
func (m caches) trackedLimit() int  { return int(m.share.Limit() / 5) }
func (m caches) pendingLimit() int  { return int(m.share.Limit() / 20) }

// scriptLimit returns how much memory the scripts under way may use together: 40 % of the pool's usable memory.
func (m caches) scriptLimit() int { return int(min(2*m.share.Ceiling(), maxScriptBytes)) }

// countCaches tells the share what is used, at the end of a round.
func (l *loop) countCaches() {
	s, r, t := l.s, &l.s.scripts, &l.tracking
	s.caches.part.Set(int64(r.bytes + r.compiled + r.machineBytes + t.bytes + t.pendingBytes + s.cursors.bytes))
}

// trimCaches drops what exceeds the present limits.
func (s *Server) trimCaches() {
	s.scripts.trimCompiled(0)
	s.scripts.trim(nil)
	s.l.tracking.evict(s.caches.trackedLimit())
}
