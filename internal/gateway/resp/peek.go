package resp

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// INFO does not count as use of a database, so an idle database closes even while a monitoring agent polls.

// PeekResult is what is known of a database without opening it, or keeping it open. The zero value means that nothing is
// known.
type PeekResult struct {
	// DB is set if the database is open at this server. It may close at any time.
	DB *db.DB
	// Closed says that no server has it open, and that it has Keys keys, none of which expires.
	Closed bool
	Keys   int64
}

// startPeek is like startOpening, for INFO. It opens a database only if Options.Peek knows nothing about it.
func (s *Server) startPeek(user, name string) *opening {
	if s.o.Peek == nil || isReplay(user) {
		return s.startOpening(user, name, false)
	}
	key := s.key(user, name) + "\x00glance"
	if s.opening[key] != nil {
		return s.opening[key]
	}
	o := &opening{done: make(chan struct{})}
	s.opening[key] = o
	s.l.wg.Go(func() {
		defer close(o.done) // Waiters resume only after the posts to the loop.
		defer s.l.post(func() { delete(s.opening, key) })
		ctx, cancel := context.WithTimeout(s.running, syncLimit)
		defer cancel()
		o.glimpse, o.err = s.o.Peek(ctx, user, name)
		o.db = o.glimpse.DB
		if o.glimpse != (PeekResult{}) || errors.As(o.err, new(*Elsewhere)) {
			return
		}
		d, err := opened{Database: Database{DB: s.empty, Writer: true}, used: time.Now()}, error(nil)
		if !errors.Is(o.err, atoll.ErrNotExist) || !Numbered(name) {
			d, err = s.open(user, name, false)
		}
		o.db, o.err, d.fresh = d.DB, err, false
		if err == nil {
			s.hand(user, name, d)
		}
	})
	return o
}
