package catalog

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
)

// maxRenewals bounds the renewals under way.
const maxRenewals = int((maxPatience + atoll.LeaseUse) / atoll.RenewEvery)

// maxSuspension is how long late confirmations keep the lease of a suspended session alive. The catalog may be slow only
// for this process, whose media then have to go to others.
const maxSuspension = 15 * time.Second

// renewal is the outcome of the nth attempt to renew a lease.
type renewal struct {
	n     int
	start clock.Mark
	err   error
}

// renew keeps the lease alive until ctx ends or the session is lost. Renewals overlap, so that a slow one does not hold
// up the next.
func (s *Session) renew(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := time.NewTimer(atoll.RenewEvery)
	defer t.Stop()
	done := make(chan renewal, maxRenewals)
	suspended, begun, running, counted := false, 0, 0, 0
	var lastErr error
	var suspendedAt time.Time
	for {
		var r renewal
		select {
		case <-t.C:
			t.Reset(atoll.RenewEvery)
			if !suspended && !s.Valid() {
				suspended, suspendedAt = true, time.Now()
				s.c.metrics.leaseSuspended()
				s.c.log.WarnContext(ctx, "session suspended: the catalog does not answer", "process", s.proc.ID, "err", cmp.Or(lastErr, atoll.ErrTimeout))
			}
			if running < maxRenewals {
				begun, running = begun+1, running+1
				r := renewal{n: begun, start: s.c.clock.Mark()}
				limit := maxPatience
				if suspended && time.Since(suspendedAt) >= maxSuspension {
					limit = atoll.RenewTimeout
				}
				s.wg.Go(func() {
					r.err = s.ask(ctx, limit)
					done <- r
				})
			}
			continue
		case r = <-done:
			running--
		case <-ctx.Done():
			return
		}
		switch lastErr = r.err; {
		case ctx.Err() != nil:
			return
		case errors.Is(r.err, atoll.ErrNotExist):
			s.end()
			s.c.metrics.leaseLost()
			s.c.log.WarnContext(ctx, "session lost", "process", s.proc.ID, "err", r.err)
			return
		case r.n < counted: // A later renewal has succeeded.
		case r.err == nil:
			counted = r.n
			s.extend(r.start)
			if suspended && s.Valid() {
				suspended = false
				s.forgetReports() // The store may have been restored from a snapshot.
				s.c.log.InfoContext(ctx, "session resumed", "process", s.proc.ID)
			}
		case r.n == begun:
			t.Reset(retryWait)
		}
	}
}

// ask renews the lease once. The renewal counts only if a majority of the catalog's members confirms the process's
// record within limit (K4).
//
// A process that cannot use the catalog has to let its lease expire, so that others take its media over. So without a
// recent confirmation, it keeps the lease alive only after one. But that may come too late to make the session valid:
// a catalog that is merely slow would get far more work from the end of a lease.
func (s *Session) ask(ctx context.Context, limit time.Duration) error {
	if s.c.clock.Since(*s.heard.Load()) >= atoll.LeaseUse {
		if err := s.awaitConfirmation(ctx, limit); err != nil {
			return err
		}
		return s.keepAlive(ctx)
	}
	kept := make(chan error, 1)
	go func() { kept <- s.keepAlive(ctx) }()
	return errors.Join(s.awaitConfirmation(ctx, limit), <-kept)
}

func (s *Session) awaitConfirmation(ctx context.Context, limit time.Duration) error {
	ctx, done := context.WithTimeout(ctx, limit)
	defer done()
	err := s.confirm(ctx)
	if err == nil {
		s.heard.Store(new(s.c.clock.Mark()))
	}
	return err
}

func (s *Session) keepAlive(ctx context.Context) error {
	ctx, done := context.WithTimeout(ctx, atoll.LeaseUse)
	defer done()
	return s.c.kv.KeepAlive(ctx, s.lease)
}

// extend notes a renewal that was begun at start.
func (s *Session) extend(start clock.Mark) {
	s.renewed.Store(&start)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.renewed != nil {
		close(s.mu.renewed)
		s.mu.renewed = nil
	}
}
