package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// AdoptMedium enters a medium that only the nodes know, with its head, in one transaction. It returns ErrExist if
// the name is taken, ErrConflict if the medium has a record, and ErrNotExist if it is a clone without its parent.
func (c *Reconciler) AdoptMedium(ctx context.Context, m Medium, h Head) (Medium, error) {
	if m.Parent == nil {
		return c.insertFound(ctx, m, h)
	}
	parent, err := c.media.Medium(ctx, m.Parent.Medium)
	if err == nil && parent.State == MediumDeleting {
		err = atoll.ErrNotExist
	}
	if err != nil {
		return Medium{}, fmt.Errorf("%q is a clone of medium %v: %w", m.Name, m.Parent.Medium, err)
	}
	return c.insertFound(ctx, m, h, Cmp{Key: recordKey(parent.ID), Rev: parent.Rev})
}

// AdoptCopyset is PutFoundCopyset for a running cluster. The set must be one that no medium in the catalog uses.
func (c *Reconciler) AdoptCopyset(ctx context.Context, set Copyset) error {
	return c.putCopyset(ctx, set, false)
}

// PostponeExpiry keeps a medium in the trash at least until a time, while State.Restored stands.
func (c *Reconciler) PostponeExpiry(ctx context.Context, m Medium, until time.Time) error {
	if m.State != MediumTrashed || !m.Trash.Expires.Before(until) {
		return nil
	}
	ctx, done := bound(ctx)
	defer done()
	note, w := *m.Trash, c.mark()
	note.Expires, m.Trash = until, &note
	_, err := c.apply(ctx, w, Txn{
		If:   []Cmp{comparing(), {Key: recordKey(m.ID), Rev: m.Rev}},
		Then: []Op{{Key: recordKey(m.ID), Value: encode(w, m)}, {Key: trashKey(m.ID), Value: encode(w, note)}},
		Read: []string{recordKey(m.ID)},
	})
	return wrapf(err, "postpone the expiry of %q", m.Name)
}
