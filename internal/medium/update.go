package medium

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// maxUpdateConflicts is how often Update begins again because somebody else has changed the record.
const maxUpdateConflicts = 10

// Update changes the medium's record, durably. It calls change with the current record, and again if somebody else
// changes it in between. It fails with ErrFenced if the medium has another primary (M13). After a timeout the change
// may have been stored, and then Info shows it soon.
func (m *Medium) Update(ctx context.Context, change func(*catalog.Medium)) error {
	if err := m.check(); err != nil {
		return err
	}
	if err := acquire(ctx, m.updates); err != nil {
		return fmt.Errorf("update medium %v: %w", m.id, err)
	}
	defer func() { <-m.updates }()
	for try := 0; ; try++ {
		rec, err := m.opts.Catalog.Medium(ctx, m.id)
		if err != nil {
			return fmt.Errorf("update medium %v: %w", m.id, err)
		}
		change(&rec)
		rec, err = m.own.updateRecord(ctx, rec)
		if err == nil {
			m.info.Store(&rec)
			return nil
		}
		if errors.Is(err, atoll.ErrTimeout) {
			m.kick(m.recordDoubt)
		}
		if !errors.Is(err, atoll.ErrConflict) || try == maxUpdateConflicts {
			return fmt.Errorf("update medium %v: %w", m.id, m.note(err))
		}
	}
}

// updateRecord holds off this primary's changes of the head, which would otherwise conflict with it on a busy medium.
func (o *owner) updateRecord(ctx context.Context, rec catalog.Medium) (catalog.Medium, error) {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	if err := acquire(ctx, o.sem); err != nil {
		return catalog.Medium{}, err
	}
	defer func() { <-o.sem }()
	return o.catalog.UpdateAsPrimary(ctx, rec, o.head())
}

// RereadRecord makes Info, and the notes in the log, show what others have changed in the record.
func (m *Medium) RereadRecord(ctx context.Context) error {
	if err := acquire(ctx, m.updates); err != nil {
		return err
	}
	defer func() { <-m.updates }()
	rec, err := m.opts.Catalog.Medium(ctx, m.id)
	if err == nil {
		m.info.Store(&rec)
	}
	return err
}

// followRecord reads the record again whenever Info may be out of date in a way that matters.
func (m *Medium) followRecord(ctx context.Context) {
	for {
		select {
		case <-m.minimumUsed:
			m.followMinimum(ctx)
		case <-m.recordDoubt:
			m.resolveUpdate(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// resolveUpdate finds out what became of an Update that timed out. It writes the record, so that a transaction which is
// still on its way can no longer succeed. If the catalog takes no writes, as when it is full, a read must do.
func (m *Medium) resolveUpdate(ctx context.Context) {
	if sleep(ctx, rereadEvery) != nil || m.check() != nil || m.Update(ctx, func(*catalog.Medium) {}) == nil {
		return
	}
	if err := m.RereadRecord(ctx); err != nil && !errors.Is(err, atoll.ErrNotExist) {
		m.log.Debug("record not reread; retrying", "medium", m.id, "err", err)
		m.kick(m.recordDoubt)
	}
}
