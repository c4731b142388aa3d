package medium

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// tenure is the owning of a medium under one session. An owner whose session was lost,
// because the catalog did not answer for too long, goes on under the next one when
// nobody took the medium over in between: the epoch stays its own, the head says so, and
// all that it has in memory is as true as before.
type tenure struct {
	session *catalog.Session
	over    chan struct{} // closed when another tenure has followed
}

// Valid reports whether this process may still be the owner: false when ownership is
// known to be lost, or the medium is closed. It is cheap.
func (m *Medium) Valid() bool { return !m.dead.Load() }

// Serves reports whether the process may act as the owner at this moment.
func (m *Medium) Serves() bool { return !m.dead.Load() && m.tenure.Load().session.Valid() }

// lease is what writers ask before they acknowledge.
func (m *Medium) lease() error {
	switch {
	case m.dead.Load():
		return atoll.ErrFenced
	case !m.tenure.Load().session.Valid():
		return atoll.ErrUnavailable
	}
	return nil
}

// Serving returns nil when the process may act as the owner, and is to be asked after a
// read, before anybody gets what was read. While the catalog does not say whether the
// lease holds it waits, at most until ctx ends or for atoll.RequestTimeout (see
// Options.Patient), and then returns ErrUnavailable. ErrFenced when ownership is lost,
// ErrClosed after Close.
func (m *Medium) Serving(ctx context.Context) error {
	if m.Serves() {
		return nil
	}
	for begun := time.Now(); ; {
		err := m.awaitLease(ctx)
		patient := m.opts.Patient != nil && m.opts.Patient() && time.Since(begun) < stream.MaxOutage
		if !patient || ctx.Err() != nil || !errors.Is(err, atoll.ErrUnavailable) {
			return err
		}
	}
}

// awaitLease is Serving for atoll.RequestTimeout at most.
func (m *Medium) awaitLease(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	for {
		if err := m.check(); err != nil {
			return err
		}
		t := m.tenure.Load()
		err := t.session.Await(ctx)
		if err == nil {
			return m.check()
		}
		if ctx.Err() == nil && errors.Is(err, atoll.ErrFenced) && m.opts.Next != nil {
			select { // another session may follow
			case <-t.over:
				continue
			case <-m.lost:
				continue
			case <-ctx.Done():
				err = fmt.Errorf("no session has followed the one that was lost: %w", atoll.ErrUnavailable)
			}
		}
		return fmt.Errorf("medium %v, epoch %v: %w", m.id, m.epoch, err)
	}
}

// follow waits for the session that takes the place of a lost one and goes on under it.
// ErrFenced when another process took the medium over, or it was trashed or deleted, in
// between.
func (m *Medium) follow(ctx context.Context) error {
	old := m.tenure.Load()
	if m.opts.Next == nil {
		return fmt.Errorf("the session of medium %v is lost: %w", m.id, atoll.ErrFenced)
	}
	before := m.Info().State
	backoff := retry.NewBackoff(10*time.Millisecond, time.Second)
	for {
		next, err := m.opts.Next(ctx, old.session)
		if err != nil {
			return err
		}
		err = m.own.enter(ctx, next.ID())
		if err == nil {
			// From here on nobody else can have it, so what the record says stands.
			var rec catalog.Medium
			if rec, err = m.opts.Catalog.Medium(ctx, m.id); err == nil && rec.State != before {
				err = fmt.Errorf("medium %v is in state %q now: %w", m.id, rec.State, atoll.ErrFenced)
				// The head now names a session that lives on, which would keep others from deleting or opening the medium.
				err = errors.Join(err, m.own.leave(ctx, atoll.UUID{}, false))
			}
		}
		switch {
		case err == nil:
			m.tenure.Store(&tenure{session: next, over: make(chan struct{})})
			close(old.over)
			m.log.InfoContext(ctx, "medium continues under a new session", "medium", m.id, "epoch", m.epoch)
			return nil
		case errors.Is(err, atoll.ErrFenced), errors.Is(err, atoll.ErrNotExist):
			return err
		}
		if err := sleep(ctx, backoff.Next()); err != nil {
			return err
		}
	}
}
