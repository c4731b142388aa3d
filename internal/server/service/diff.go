package service

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

func (svc *versionService) Diff(ctx context.Context, r *atollv1.DiffRequest, out atollv1connect.VersionServiceDiffServerStream) error {
	send, stop := api.ReportInDiff(ctx, out.Send)
	defer stop()
	name, to, err := naming.SplitSpec(r.Name)
	if err != nil {
		return err
	}
	var from medium.VersionSpec
	if r.From != "" {
		if from, err = medium.ParseSpec(r.From); err == nil && from.IsZero() {
			err = fmt.Errorf("diff from the current state: %w", atoll.ErrInvalid)
		}
		if err != nil {
			return err
		}
	}
	find := naming.FindVolume
	if r.Keys || r.AnyKind {
		find = naming.Find
	}
	rec, err := find(ctx, svc.cat, name)
	if err != nil {
		return err
	}
	if c, err := svc.router.ForwardTarget(ctx, rec.ID); err != nil {
		return err
	} else if c != nil {
		return relayDiff(ctx, c.Client, r, send)
	}
	defer svc.stats.Timed(rec.Kind, "diff")()
	if r.Keys {
		return svc.diffKeys(ctx, name, r, send)
	}
	err = useState(ctx, svc.media, rec, to, func(o *mediaset.Handle, to medium.VersionSpec) error {
		resolve := func(spec medium.VersionSpec) (medium.Version, error) { return mediaset.Resolve(o, spec) }
		return diff(ctx, o.Volume(), resolve, from, to, r, send)
	})
	if mediaset.Unopenable(err) && !to.IsZero() {
		return svc.diffUnopenable(ctx, rec, from, to, r, send, err)
	}
	return err
}

// diffKeys sends which keys differ between two states of a database.
func (svc *versionService) diffKeys(ctx context.Context, name string, r *atollv1.DiffRequest, send func(*atollv1.DiffResponse) error) error {
	if r.From == "" {
		return fmt.Errorf("diff of database %q: want a version to compare with: %w", name, atoll.ErrInvalid)
	}
	var states [2]*db.DB
	for i, spec := range []string{name + "@" + r.From, strings.TrimSuffix(r.Name, "@cur")} {
		s, err := svc.media.OpenEngineByName(ctx, catalog.KindDB, spec)
		if err != nil {
			return err
		}
		defer s.Leave()
		states[i] = s.Engine.(*db.DB)
	}
	batch, size := &atollv1.DiffResponse{}, 0
	var bad error
	err := db.Diff(ctx, states[0], states[1], func(c db.Change) bool {
		batch.Keys = append(batch.Keys, &atollv1.KeyChange{Key: c.Name, Was: c.Old.String(), Is: c.New.String()})
		if size += len(c.Name); len(batch.Keys) == DiffBatch || size >= diffBytes {
			bad = send(batch)
			batch, size = &atollv1.DiffResponse{}, 0
		}
		return bad == nil
	})
	if err := errors.Join(err, bad); err != nil {
		return err
	}
	return send(batch)
}

// relayDiff passes on the answers of the owner.
func relayDiff(ctx context.Context, c *api.Client, r *atollv1.DiffRequest, send func(*atollv1.DiffResponse) error) error {
	for m, err := range api.Messages(c.Versions.Diff(api.Forwarding(ctx), r)) {
		if err == nil {
			err = send(m)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Answers of a difference are sent when they have so many extents or keys, so many bytes of
// keys, or are so old.
const (
	DiffBatch = 4096
	diffBytes = 256 << 10
	diffAge   = time.Second
)

// diff sends what differs between two states of an open volume.
func diff(ctx context.Context, vol *volume.Volume, resolve func(medium.VersionSpec) (medium.Version, error), fromSpec, toSpec medium.VersionSpec, r *atollv1.DiffRequest, send func(*atollv1.DiffResponse) error) error {
	var from, to medium.Version
	var err error
	size := vol.Size()
	if !fromSpec.IsZero() {
		if from, err = resolve(fromSpec); err != nil {
			return err
		}
	}
	if !toSpec.IsZero() {
		if to, err = resolve(toSpec); err != nil {
			return err
		}
		size = to.Size
	}
	if r.Offset < 0 || r.Length < 0 || r.Offset%atoll.BlockSize != 0 {
		return fmt.Errorf("diff of %d bytes at %d: want whole blocks of %d: %w", r.Length, r.Offset, atoll.BlockSize, atoll.ErrInvalid)
	}
	n := max(0, size-r.Offset)
	if r.Length > 0 {
		n = min(n, r.Length)
	}
	if err := send(&atollv1.DiffResponse{SizeBytes: size}); err != nil || n == 0 {
		return err
	}
	var batch []*atollv1.Extent
	var bad error
	sent := time.Now()
	flush := func() bool {
		if len(batch) > 0 {
			bad = send(&atollv1.DiffResponse{Extents: batch})
			batch, sent = nil, time.Now()
		}
		return bad == nil
	}
	err = vol.Diff(ctx, from.Number, to.Number, r.Offset, n, func(off, n int64, zero bool) bool {
		batch = append(batch, &atollv1.Extent{Offset: off, Length: n, Zero: zero})
		return len(batch) < DiffBatch && time.Since(sent) < diffAge || flush()
	})
	if err == nil {
		flush()
	}
	return errors.Join(err, bad)
}
