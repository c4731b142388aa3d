package service

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// This file has what the calls about media have to know of mirrors. Package mirror serves their own calls.

// PolicyFor implements mirror.Control.
func (b *Backend) PolicyFor(redundancy string) (catalog.Policy, error) {
	return b.redundancy(redundancy, 0)
}

// useVersions is use for an fn that leaves the working state alone, which a mirror allows too.
func (b *Backend) useVersions(ctx context.Context, rec catalog.Medium, fn func(*mediaset.Handle) error) error {
	o, err := b.volumes.Visit(ctx, rec)
	if err != nil {
		return err
	}
	defer o.Release()
	if err := o.AdmitToVersions(); err != nil {
		return err
	}
	return naming.Named(fn(o), rec)
}

// useState is useVersions for an fn that reads the state which spec names. In a mirror, the current
// version stands for the working state.
func (b *Backend) useState(ctx context.Context, rec catalog.Medium, spec medium.VersionSpec, fn func(*mediaset.Handle, medium.VersionSpec) error) error {
	return b.useVersions(ctx, rec, func(o *mediaset.Handle) error {
		if !spec.IsZero() || !mediaset.Mirrored(o.Medium().Info()) {
			return fn(o, spec)
		}
		var failed error // This is fn's error, whose ErrNotExist need not be about this version.
		_, err := mediaset.AtMirrorVersion(ctx, b.volumes, o.Medium().Info(), func(number uint64) (none struct{}, err error) {
			spec := medium.VersionSpec{Number: number}
			failed = fn(o, spec)
			if failed != nil {
				_, err = mediaset.Resolve(o, spec)
			}
			return none, err
		})
		if err != nil {
			return err
		}
		return failed
	})
}

// refuseInMirror refuses to remove a medium that belongs to a mirror, in any role.
func (b *Backend) refuseInMirror(rec catalog.Medium) error {
	if m, ok := b.cat.State().MirrorOf(rec.ID); ok && m.Role != catalog.MirrorRemoving {
		return api.WithHint(fmt.Errorf("%s belongs to mirror %q: %w", naming.Called(rec), m.Name, atoll.ErrBusy),
			fmt.Sprintf("an administrator ends the mirror with %q", "atoll mirror rm "+m.Name))
	}
	return nil
}

// createVersion keeps users from making the hidden versions of mirrors, which only a mirror deletes.
func (r rights) createVersion(ctx context.Context, q *atollv1.CreateVersionRequest) error {
	if err := r.own(ctx, q.Media...); errors.Is(err, atoll.ErrDenied) && savesBeforeRestore(q) {
		return r.saveAsGrantee(ctx, q.Media[0], err)
	} else if err != nil {
		return err
	}
	for key := range q.Properties {
		if strings.HasPrefix(key, "atoll.mirror-") {
			return fmt.Errorf("property %.64q is for mirrors: %w", key, atoll.ErrDenied)
		}
	}
	return nil
}

// addMirror fills in a medium's mirror and the version that its readers get.
func (b *Backend) addMirror(v *atollv1.Volume, rec catalog.Medium) {
	v.Mirror = settings.Mirror.Of(rec)
	if v.Mirror != "" {
		m := b.cat.State().Mirrors[v.Mirror]
		v.MirrorVersion = m.VersionOf(m.Current(), rec.ID)
	}
}
