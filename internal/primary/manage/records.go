package manage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Records changes media's records, and has their logs repeat the change.
type Records struct {
	cat      *catalog.Catalog
	media    *mediaset.Set
	calls    route.Forwarder
	note     func(context.Context, catalog.Event)
	log      *slog.Logger
	unlogged unloggedSet
}

// Update changes a medium's record, again if someone else did in between.
func (rs *Records) Update(ctx context.Context, id atoll.MediumID, change func(*catalog.Medium) error) (catalog.Medium, error) {
	for range MaxTries {
		m, err := rs.cat.Medium(ctx, id)
		if err == nil && m.State != catalog.MediumLive {
			err = fmt.Errorf("medium %v is %s: %w", id, m.State, atoll.ErrNotExist)
		}
		old := m
		old.Props = maps.Clone(m.Props)
		if err == nil {
			err = change(&m)
		}
		if err != nil {
			return catalog.Medium{}, err
		}
		wasPublic := keepPrivate(old, &m)
		m, err = rs.cat.UpdateMedium(ctx, m)
		if err == nil && wasPublic {
			rs.noteKeptPrivate(ctx, m)
		}
		if err == nil && (m.Owner != old.Owner || !maps.Equal(m.Props, old.Props)) {
			rs.LogChange(ctx, m)
		}
		if !errors.Is(err, atoll.ErrConflict) {
			return m, err
		}
	}
	return catalog.Medium{}, fmt.Errorf("change medium %v: %w", id, atoll.ErrConflict)
}

// SetQuota sets the quota of a user, or at its primary that of a medium.
func (rs *Records) SetQuota(ctx context.Context, r *atollv1.SetQuotaRequest) (*atollv1.Quota, error) {
	if (r.Name == "") == (r.User == "") || r.Bytes < 0 {
		return nil, fmt.Errorf("set a quota of %d bytes: want a medium or a user, and not less than 0 bytes: %w", r.Bytes, atoll.ErrInvalid)
	}
	if r.User != "" {
		return rs.setUserQuota(ctx, r)
	}
	return route.AtPrimary(ctx, rs.calls, r, func(rec catalog.Medium) (*atollv1.Quota, error) {
		rec, err := rs.Update(ctx, rec.ID, func(m *catalog.Medium) error {
			return settings.Change(m, func(s *settings.Settings) { s.Quota = r.Bytes })
		})
		if err != nil {
			return nil, fmt.Errorf("set the quota of %q: %w", r.Name, err)
		}
		out := &atollv1.Quota{Bytes: settings.Of(rec).Quota}
		open, err := rs.media.IfOpen(rec.ID, func(o *mediaset.Handle) (err error) {
			if err = o.Volume().Checkpoint(ctx); err == nil {
				out.UsedBytes, err = quota.Of(o).Recount(ctx)
			}
			return err
		})
		if open {
			return out, err
		}
		all, err := rs.cat.Usages(ctx, rec.Owner)
		out.UsedBytes = all[rec.ID]
		return out, err
	})
}

func (rs *Records) setUserQuota(ctx context.Context, r *atollv1.SetQuotaRequest) (*atollv1.Quota, error) {
	for range MaxTries {
		u, err := rs.cat.User(ctx, r.User)
		if err != nil {
			return nil, err
		}
		u.Quota = r.Bytes
		if u, err = rs.cat.UpdateUser(ctx, u); errors.Is(err, atoll.ErrConflict) || errors.Is(err, atoll.ErrExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("set the quota of user %q: %w", r.User, err)
		}
		used, err := UsedBy(ctx, rs.cat, u)
		return &atollv1.Quota{Bytes: u.Quota, UsedBytes: used}, err
	}
	return nil, fmt.Errorf("set the quota of user %q: %w", r.User, atoll.ErrConflict)
}

// UsedBy returns the space that all media of a user take.
func UsedBy(ctx context.Context, cat *catalog.Catalog, u catalog.User) (sum int64, err error) {
	all, err := cat.Usages(ctx, u.Name)
	for _, n := range all {
		sum += n
	}
	return sum, err
}

// MaxTries bounds the attempts to update a record that others change concurrently.
const MaxTries = 16
