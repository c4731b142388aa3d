package manage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// propGroup is the property of versions that were made at one point.
const propGroup = "group"

// propImageSize is the property in which clients keep the exact size of an image
// that is not a multiple of 4 KiB. Versions get that of the moment.
const propImageSize = "rbd.size"

// VersionProps are the properties of a version to be made of rec: those given,
// and what of the record belongs to the state of the moment.
func VersionProps(rec catalog.Medium, given map[string]string) map[string]string {
	size := rec.Props[propImageSize]
	if size == "" || given[propImageSize] != "" {
		return given
	}
	props := map[string]string{}
	maps.Copy(props, given)
	props[propImageSize] = size
	return props
}

// CreateVersion makes versions of some media at one instant, whichever servers have them.
func (vs *Versions) CreateVersion(ctx context.Context, r *atollv1.CreateVersionRequest) (*atollv1.CreateVersionResponse, error) {
	if len(r.Media) == 0 {
		return nil, fmt.Errorf("create a version: want at least one volume: %w", atoll.ErrInvalid)
	}
	if r.Name != "" {
		if err := catalog.ValidateVersionName(r.Name); err != nil {
			return nil, err
		}
	}
	recs := make([]catalog.Medium, len(r.Media))
	named := map[atoll.MediumID]bool{}
	for i, name := range r.Media {
		var err error
		if recs[i], err = naming.Find(ctx, vs.cat, name); err != nil {
			return nil, err
		}
		if named[recs[i].ID] {
			return nil, fmt.Errorf("%q is named twice: %w", name, atoll.ErrInvalid)
		}
		named[recs[i].ID] = true
	}
	parts, err := vs.partition(ctx, recs)
	if err != nil {
		return nil, err
	}
	vs.flushForCopy(ctx, parts, r.Properties)
	if len(parts) > 1 {
		return vs.createApart(ctx, parts, recs, r)
	}
	// A part lists first the media that have a primary.
	first := slices.IndexFunc(recs, func(m catalog.Medium) bool { return m.Name == parts[0].names[0] })
	return route.WithPrimary(ctx, vs.router, recs[first].ID, func(primary *route.Remote) (*atollv1.CreateVersionResponse, error) {
		return vs.createAt(ctx, primary, recs, r)
	})
}

// createAt makes versions of media that share a primary, which is nil for this server.
func (vs *Versions) createAt(ctx context.Context, primary *route.Remote, recs []catalog.Medium, r *atollv1.CreateVersionRequest) (*atollv1.CreateVersionResponse, error) {
	if out, done, err := route.PassTo[atollv1.CreateVersionResponse](ctx, vs.router, primary, recs[0], atollv1connect.VersionServiceCreateVersionProcedure, r); done {
		return out, err
	}
	out, err := vs.createVersions(ctx, recs, r, "", nil)
	if err != nil {
		return nil, err
	}
	if err := vs.awaitReadable(ctx, recs); err != nil && api.Forwarded(ctx) { // whoever asked reads them without us
		return nil, err
	}
	return out, nil
}

// awaitReadable waits until the other servers, if there are any, can read the versions that were
// made here. Those are durable even if it fails.
func (vs *Versions) awaitReadable(ctx context.Context, recs []catalog.Medium) error {
	if len(vs.cat.State().Processes) <= 1 && !api.Forwarded(ctx) {
		return nil
	}
	for _, rec := range recs {
		if err := vs.media.AwaitVersions(ctx, rec.ID); err != nil {
			return err
		}
	}
	return nil
}

// createVersions makes versions of volumes of this server at one point. When others
// take part, group is what all have in common, and hold keeps the volumes at rest until
// all are.
func (vs *Versions) createVersions(ctx context.Context, recs []catalog.Medium, r *atollv1.CreateVersionRequest, group string, hold func(context.Context) error) (*atollv1.CreateVersionResponse, error) {
	defer vs.stats.Timed(recs[0].Kind, "backup")()
	if group == "" && len(recs) > 1 {
		group = mediaset.NewID()
	}
	release, err := vs.media.AdmitGroup(ctx, recs)
	if err != nil {
		return nil, err
	}
	defer release()
	var open []*mediaset.Handle
	defer func() {
		for _, o := range open {
			o.Release()
		}
	}()
	for _, rec := range recs {
		o, err := vs.media.AcquireTransient(ctx, rec)
		if err != nil {
			return nil, err
		}
		open = append(open, o)
	}
	return vs.backUp(ctx, open, recs, r, group, hold)
}

// backUp is createVersions for media that the caller has opened.
func (vs *Versions) backUp(ctx context.Context, open []*mediaset.Handle, recs []catalog.Medium, r *atollv1.CreateVersionRequest, group string, hold func(context.Context) error) (*atollv1.CreateVersionResponse, error) {
	props := map[string]string{}
	maps.Copy(props, r.Properties)
	if group != "" {
		props[propGroup] = group
	}
	opts := make([]volume.BackupOptions, len(recs))
	for i, rec := range recs {
		if err := open[i].Admit(""); err != nil {
			return nil, err
		}
		opts[i] = volume.BackupOptions{Name: r.Name, Memo: r.Memo, Protected: r.Protected, Props: VersionProps(rec, props)}
		if r.Properties[mediaset.PropTemporary] != "" || r.Properties[ingest.PropMirrorSnapshot] != "" {
			opts[i].Flags = medium.FlagInternal
		}
	}
	// Groups, rules and schedules do not wait for replicas, since their other media would wait too.
	automatic := props[medium.PropForRemote] != "" || props[medium.PropMadeBy] != ""
	if group == "" && !automatic {
		open[0].AwaitMinimum(ctx)
	}
	made, err := mediaset.BackUp(ctx, open, opts, hold)
	err = naming.Named(err, recs...)
	if errors.Is(err, atoll.ErrExist) {
		err = api.WithHint(err, "choose another name, or delete that version first")
	}
	if err != nil {
		return nil, err
	}
	out := &atollv1.CreateVersionResponse{}
	for i, v := range made {
		out.Versions = append(out.Versions, VersionMessage(vs.cat, recs[i], open[i].State(), v, nil))
	}
	return out, nil
}
