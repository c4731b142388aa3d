package medium

import (
	"context"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// SoleWriter returns catalog.Head.SoleWriter, and whether this primary has followed one that did
// not close the medium.
func (m *Medium) SoleWriter() (id atoll.UUID, takenOver bool) {
	h := m.own.head()
	return h.SoleWriter, h.Since == h.Epoch
}

// SetSoleWriter stores catalog.Head.SoleWriter. After an error the head has the old or the new
// value, until a later call succeeds.
func (m *Medium) SetSoleWriter(ctx context.Context, id atoll.UUID) error {
	if err := m.check(); err != nil {
		return err
	}
	return m.own.write(ctx, true, func(h catalog.Head) (catalog.Head, error) {
		h.SoleWriter = id
		return h, nil
	})
}

// LeaveKeyCount has a clean Close store catalog.Head.Keys.
func (m *Medium) LeaveKeyCount(keys int64) { m.own.keys.Store(&keys) }

// LeaveSummary has a clean Close store catalog.Head.Summary.
func (m *Medium) LeaveSummary(s catalog.Summary) { m.own.summary.Store(&s) }

// HeadKeptSince returns an epoch since which the medium's head has not been rebuilt.
func (m *Medium) HeadKeptSince() atoll.Epoch { return m.own.head().Kept }
