package mediaset

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// NewDefect describes a defect of rec with the first line of detail.
func NewDefect(rec catalog.Medium, detail string) catalog.Defect {
	detail, _, _ = strings.Cut(detail, "\n")
	return catalog.Defect{Name: rec.Name, Removed: rec.State != catalog.MediumLive, Detail: detail}
}

// noteUnverified remembers that an open failed because the medium's replicas could not be verified. A nil
// unverified clears the entry.
func (v *Set) noteUnverified(rec catalog.Medium, unverified *stream.DoubtError) {
	v.mu.Lock()
	defer v.mu.Unlock()
	key := catalog.DefectKey{Medium: rec.ID, Code: catalog.DefectInDoubt}
	if unverified == nil {
		delete(v.mu.unrecorded, key)
		return
	}
	d := NewDefect(rec, "")
	d.Forcible = unverified.Forcible
	if unverified.Full {
		d.Detail = controller.FixFullDisks
	}
	v.mu.unrecorded[key] = d
}

// noteDamage remembers that no replica could serve a read.
func (v *Set) noteDamage(rec catalog.Medium, err error) {
	key := catalog.DefectKey{Medium: rec.ID, Code: catalog.DefectDamaged}
	if _, known := v.cat.State().Defects[key]; known {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.mu.unrecorded[key] = NewDefect(rec, err.Error())
}

// ForgetDamage drops unrecorded damage of a medium that has passed a full check since.
func (v *Set) ForgetDamage(id atoll.MediumID) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.mu.unrecorded, catalog.DefectKey{Medium: id, Code: catalog.DefectDamaged})
}

// UnrecordedDefects returns the defects that the catalog may not have yet.
func (v *Set) UnrecordedDefects() map[catalog.DefectKey]catalog.Defect {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.mu.unrecorded)
}

// RecordDefects moves the unrecorded defects into the catalog, in at most limit writes.
func (v *Set) RecordDefects(ctx context.Context, limit int) error {
	writes := 0
	for key, d := range v.UnrecordedDefects() {
		have, known := v.cat.State().Defects[key]
		newCause := key.Code == catalog.DefectInDoubt && have.Detail != d.Detail
		if !known || newCause || have.Forcible != d.Forcible {
			writes++
			if writes > limit {
				return nil
			}
			if err := v.cat.SetDefect(ctx, key, d); err != nil && !errors.Is(err, atoll.ErrTooLarge) {
				return err
			}
		}
		v.mu.Lock()
		delete(v.mu.unrecorded, key)
		v.mu.Unlock()
	}
	return nil
}

// RecordIncomplete records that a medium which nobody has open lacks replicas, so that the
// leader completes it when it can.
func RecordIncomplete(ctx context.Context, cat *catalog.Catalog, sess *catalog.Session, log *slog.Logger, rec catalog.Medium) {
	key := catalog.DefectKey{Medium: rec.ID, Code: catalog.DefectIncomplete}
	if _, known := cat.State().Defects[key]; known || !sess.Valid() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if err := cat.SetDefect(ctx, key, NewDefect(rec, "")); err != nil {
		log.Warn("missing replicas not recorded; the next open completes them", "medium", rec.ID, "err", err)
	}
}
