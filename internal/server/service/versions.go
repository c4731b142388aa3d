package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/backup/mirror"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/maintenance"
)

// propGroup is the property of versions that were made at one point.
const propGroup = "group"

// propImageSize is the property in which clients keep the exact size of an image
// that is not a multiple of 4 KiB. Versions get that of the moment.
const propImageSize = "rbd.size"

// versionProps are the properties of a version to be made of rec: those given,
// and what of the record belongs to the state of the moment.
func versionProps(rec catalog.Medium, given map[string]string) map[string]string {
	size := rec.Props[propImageSize]
	if size == "" || given[propImageSize] != "" {
		return given
	}
	props := map[string]string{}
	maps.Copy(props, given)
	props[propImageSize] = size
	return props
}

// use opens a volume that this server may deal with and hands it to fn, unless an
// import to it is under way.
func (b *Backend) use(ctx context.Context, rec catalog.Medium, fn func(*mediaset.Handle) error) error {
	o, err := b.volumes.Visit(ctx, rec)
	if err != nil {
		return err
	}
	defer o.Release()
	if err := o.Admit(""); err != nil {
		return err
	}
	return naming.Named(fn(o), rec)
}

// findVersion finds the medium of NAME@VERSION and refuses a name without a
// version.
func (b *Backend) findVersion(ctx context.Context, text string, _ any) (catalog.Medium, error) {
	name, spec, err := naming.SplitSpec(text)
	if err == nil && spec.IsZero() {
		err = fmt.Errorf("%q names no version; want NAME@VERSION: %w", text, atoll.ErrInvalid)
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, b.cat, name)
}

// versionMessage describes a version of rec.
func (b *Backend) versionMessage(rec catalog.Medium, st medium.State, v medium.Version, children []string) *atollv1.Version {
	last, _ := st.Resolve(medium.VersionSpec{Last: true})
	return describeVersion(rec, v, last.Number, st.Release, children, b.cat.Clock().Read())
}

// describeVersion is versionMessage for a caller that knows the numbers of the last and the released version.
func describeVersion(rec catalog.Medium, v medium.Version, last, release uint64, children []string, now clock.Reading) *atollv1.Version {
	out := &atollv1.Version{
		Number: v.Number, Name: v.Name, Memo: v.Memo, Time: timestamppb.New(v.Time), Parent: v.Parent, SizeBytes: v.Size,
		UsedBytes: v.Used, UniqueBytes: v.Unique, Last: v.Number == last, Release: v.Number == release,
		Protected: v.Flags&medium.FlagProtected != 0, Deleting: v.Flags&medium.FlagDeleting != 0,
		Internal: v.Flags&medium.FlagInternal != 0, Children: children, Group: v.Props[propGroup],
		Medium: rec.Name, MediumId: rec.ID.String(), LockedUntil: lockedUntil(v.Lock(), now),
	}
	out.OnlyLocked = !out.Protected && out.LockedUntil != nil
	out.Protected = out.Protected || out.OnlyLocked // Programs that know no locks then leave it alone.
	if rec.Kind != catalog.KindVolume {
		out.SizeBytes = 0 // only addresses
	}
	for k, p := range v.Props {
		if k != propGroup && (k != medium.PropLock || v.Flags&medium.FlagLocked == 0) {
			if out.Properties == nil {
				out.Properties = map[string]string{}
			}
			out.Properties[k] = p
		}
	}
	return out
}

// CreateVersion implements api.Versions.
func (b *Backend) CreateVersion(ctx context.Context, r *atollv1.CreateVersionRequest) (*atollv1.CreateVersionResponse, error) {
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
		if recs[i], err = naming.Find(ctx, b.cat, name); err != nil {
			return nil, err
		}
		if named[recs[i].ID] {
			return nil, fmt.Errorf("%q is named twice: %w", name, atoll.ErrInvalid)
		}
		named[recs[i].ID] = true
	}
	parts, err := b.partition(ctx, recs)
	if err != nil {
		return nil, err
	}
	b.flushForCopy(ctx, parts, r.Properties)
	if len(parts) > 1 {
		return b.createApart(ctx, parts, recs, r)
	}
	// A part lists first the media that have a primary.
	first := slices.IndexFunc(recs, func(m catalog.Medium) bool { return m.Name == parts[0].names[0] })
	return route.WithPrimary(ctx, b.router, recs[first].ID, func(primary *route.Remote) (*atollv1.CreateVersionResponse, error) {
		return b.createAt(ctx, primary, recs, r)
	})
}

// createAt makes versions of media that share a primary, which is nil for this server.
func (b *Backend) createAt(ctx context.Context, primary *route.Remote, recs []catalog.Medium, r *atollv1.CreateVersionRequest) (*atollv1.CreateVersionResponse, error) {
	if out, done, err := route.PassTo[atollv1.CreateVersionResponse](ctx, b.router, primary, recs[0], atollv1connect.VersionServiceCreateVersionProcedure, r); done {
		return out, err
	}
	out, err := b.createVersions(ctx, recs, r, "", nil)
	if err != nil {
		return nil, err
	}
	if err := b.awaitReadable(ctx, recs); err != nil && api.Forwarded(ctx) { // whoever asked reads them without us
		return nil, err
	}
	return out, nil
}

// awaitReadable waits until the other servers, if there are any, can read the versions that were
// made here. Those are durable even if it fails.
func (b *Backend) awaitReadable(ctx context.Context, recs []catalog.Medium) error {
	if len(b.cat.State().Processes) <= 1 && !api.Forwarded(ctx) {
		return nil
	}
	for _, rec := range recs {
		if err := b.volumes.Settled(ctx, rec.ID); err != nil {
			return err
		}
	}
	return nil
}

// createVersions makes versions of volumes of this server at one point. When others
// take part, group is what all have in common, and hold keeps the volumes at rest until
// all are.
func (b *Backend) createVersions(ctx context.Context, recs []catalog.Medium, r *atollv1.CreateVersionRequest, group string, hold func(context.Context) error) (*atollv1.CreateVersionResponse, error) {
	defer b.opts.Stats.Timed(recs[0].Kind, "backup")()
	if group == "" && len(recs) > 1 {
		group = mediaset.NewID()
	}
	release, err := b.volumes.AdmitGroup(ctx, recs)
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
		o, err := b.volumes.Visit(ctx, rec)
		if err != nil {
			return nil, err
		}
		open = append(open, o)
	}
	return b.backUp(ctx, open, recs, r, group, hold)
}

// backUp is createVersions for media that the caller has opened.
func (b *Backend) backUp(ctx context.Context, open []*mediaset.Handle, recs []catalog.Medium, r *atollv1.CreateVersionRequest, group string, hold func(context.Context) error) (*atollv1.CreateVersionResponse, error) {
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
		opts[i] = volume.BackupOptions{Name: r.Name, Memo: r.Memo, Protected: r.Protected, Props: versionProps(rec, props)}
		if r.Properties[mediaset.PropTemporary] != "" || r.Properties[ingest.PropMirrorSnapshot] != "" {
			opts[i].Flags = medium.FlagInternal
		}
	}
	// Groups, rules and schedules do not wait for replicas, since their other media would wait too.
	automatic := props[medium.PropForRemote] != "" || props[maintenance.PropMadeBy] != ""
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
		out.Versions = append(out.Versions, b.versionMessage(recs[i], open[i].State(), v, nil))
	}
	return out, nil
}

func (b *Backend) findWithVersions(ctx context.Context, name string, r *atollv1.ListVersionsRequest) (catalog.Medium, error) {
	if name, version, found := strings.Cut(r.Name, "@"); found {
		return catalog.Medium{}, api.WithHint(fmt.Errorf("versions of %q: want a volume, not its version %q: %w", r.Name, version, atoll.ErrInvalid),
			fmt.Sprintf("%q shows all of them", "atoll versions "+name))
	}
	return naming.Find(ctx, b.cat, name)
}

// listVersionsHere is ListVersions at the primary.
func (b *Backend) listVersionsHere(ctx context.Context, rec catalog.Medium, r *atollv1.ListVersionsRequest) (*atollv1.ListVersionsResponse, error) {
	o, err := b.volumes.Visit(ctx, rec)
	if mediaset.Unopenable(err) && !r.Exact {
		return b.listUnopenable(ctx, rec, r, err)
	}
	if err != nil {
		return nil, err
	}
	defer o.Release()
	var exact *volume.Volume
	if r.Exact {
		exact = o.Volume()
	}
	st := o.State()
	out, err := b.listVersions(ctx, rec, st, r.All, exact)
	if base := st.Find(st.CurParent); err == nil && r.Compare && base != nil {
		out.Unchanged, err = o.Unchanged(ctx, *base)
	}
	if err != nil || !r.Changed {
		return out, err
	}
	visible := slices.DeleteFunc(st.Versions, func(v medium.Version) bool { return v.Hidden() || v.Props[mediaset.PropTemporary] != "" })
	changed, err := o.Volume().Changed(ctx, visible)
	if err != nil {
		return nil, naming.Named(err, rec)
	}
	for _, v := range out.Versions {
		bytes, counted := changed[v.Number]
		if counted {
			v.ChangedBytes = &bytes
		}
	}
	return out, nil
}

// listVersions describes the versions in st. It measures what each holds alone in exact, unless that is nil.
func (b *Backend) listVersions(ctx context.Context, rec catalog.Medium, st medium.State, all bool, exact *volume.Volume) (*atollv1.ListVersionsResponse, error) {
	children, err := b.clones(ctx, rec.ID)
	if err != nil {
		return nil, err
	}
	names := map[uint64][]string{}
	for _, c := range children {
		names[c.Version] = append(names[c.Version], c.Name)
	}
	out := &atollv1.ListVersionsResponse{CurParent: st.CurParent, Release: st.Release}
	if last, err := st.Resolve(medium.VersionSpec{Last: true}); err == nil {
		out.Last = last.Number
	}
	now := b.cat.Clock().Read()
	for _, v := range st.Versions {
		if v.Hidden() && !all {
			continue
		}
		if exact != nil {
			if _, v.Unique, err = exact.Usage(ctx, v.Number); errors.Is(err, atoll.ErrNotExist) {
				continue // deleted meanwhile
			}
			if err != nil {
				return nil, err
			}
		}
		out.Versions = append(out.Versions, describeVersion(rec, v, out.Last, st.Release, names[v.Number], now))
	}
	return out, nil
}

// clones lists the media that began as versions of one.
func (b *Backend) clones(ctx context.Context, id atoll.MediumID) ([]*atollv1.Child, error) {
	pins, err := b.cat.Pins(ctx, id)
	if err != nil {
		return nil, err
	}
	var out []*atollv1.Child
	for _, p := range pins {
		if p.Clone == 0 {
			continue
		}
		m, err := b.cat.Medium(ctx, p.Clone)
		if errors.Is(err, atoll.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if m.State == catalog.MediumLive || m.State == catalog.MediumTrashed {
			out = append(out, &atollv1.Child{Name: m.Name, Id: m.ID.String(), Version: p.Version, Trashed: m.State == catalog.MediumTrashed})
		}
	}
	return out, nil
}

// updateVersionHere is UpdateVersion at the primary.
func (b *Backend) updateVersionHere(ctx context.Context, rec catalog.Medium, r *atollv1.UpdateVersionRequest) (*atollv1.Version, error) {
	_, spec, err := naming.SplitSpec(r.Name)
	if err := cmp.Or(err, requireID(rec, r.MediumId)); err != nil {
		return nil, err
	}
	var out *atollv1.Version
	err = b.useVersions(ctx, rec, func(o *mediaset.Handle) error {
		if err := o.Volume().Settled(ctx); err != nil {
			return err
		}
		v, err := resolveToChange(o, spec)
		if err != nil {
			return err
		}
		if v.Hidden() {
			return fmt.Errorf("version %d: %w", v.Number, atoll.ErrNotExist)
		}
		if err := b.changeLock(ctx, o, v, r); err != nil {
			return err
		}
		if r.NewName != nil || r.Memo != nil || r.Protected != nil {
			err = o.Medium().Edit(ctx, func(st *medium.State) error {
				x := st.Find(v.Number)
				if x == nil || x.Hidden() {
					return fmt.Errorf("version %d: %w", v.Number, atoll.ErrNotExist)
				}
				change(x, r)
				return nil
			})
		}
		st := o.State()
		out = b.versionMessage(rec, st, *cmp.Or(st.Find(v.Number), &v), nil)
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// resolveToChange finds a version to delete or update. It refuses "last" while another version
// is newer: earlier releases took that one, and a program may still mean it.
func resolveToChange(o *mediaset.Handle, spec medium.VersionSpec) (medium.Version, error) {
	v, err := mediaset.Resolve(o, spec)
	if err != nil || !spec.Last {
		return v, err
	}
	for _, newer := range naming.Visible(o.State()) {
		if newer.Number > v.Number {
			return v, api.WithHint(fmt.Errorf("%s@last is version %d, but a restore, clone or copy has saved the newer version %d: %w", o.Name(), v.Number, newer.Number, atoll.ErrInvalid),
				"name the version by its number")
		}
	}
	return v, nil
}

// change applies a request to a version.
func change(v *medium.Version, r *atollv1.UpdateVersionRequest) {
	if r.NewName != nil {
		v.Name = *r.NewName
	}
	if r.Memo != nil {
		v.Memo = *r.Memo
	}
	if r.Protected != nil {
		v.Props = maps.Clone(v.Props)
		delete(v.Props, mirror.PropProtected) // A mirror's source cannot end a protection that was set here.
		v.Flags &^= medium.FlagProtected
		if *r.Protected {
			v.Flags |= medium.FlagProtected
		}
	}
}

func (b *Backend) findToDeleteVersion(ctx context.Context, _ string, r *atollv1.DeleteVersionRequest) (catalog.Medium, error) {
	name, spec, err := naming.SplitSpec(r.Name)
	switch {
	case err != nil:
	case spec.IsZero() && strings.Contains(r.Name, "@"):
		err = api.WithHint(fmt.Errorf("delete %q: that is the volume's current state, not a version: %w", r.Name, atoll.ErrInvalid),
			fmt.Sprintf("%q shows its versions", "atoll versions "+name))
	case spec.IsZero() != r.All:
		err = fmt.Errorf("delete %q: want NAME@VERSION for one version, or NAME for all: %w", r.Name, atoll.ErrInvalid)
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	return naming.Find(ctx, b.cat, name)
}

// deleteVersionHere is DeleteVersion at the primary.
func (b *Backend) deleteVersionHere(ctx context.Context, rec catalog.Medium, r *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error) {
	_, spec, err := naming.SplitSpec(r.Name)
	if err := cmp.Or(err, requireID(rec, r.MediumId)); err != nil {
		return nil, err
	}
	out := &atollv1.DeleteVersionResponse{}
	err = b.useVersions(ctx, rec, func(o *mediaset.Handle) error {
		list := naming.Visible(o.State())
		if !r.All {
			v, err := resolveToChange(o, spec)
			if err != nil {
				return err
			}
			list, out.Version = []medium.Version{v}, b.versionMessage(rec, o.State(), v, nil)
		}
		return b.deleteVersions(ctx, o, list, r.DryRun, out)
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// deleteVersions deletes some versions, or none if one of them is locked or protected.
func (b *Backend) deleteVersions(ctx context.Context, o *mediaset.Handle, list []medium.Version, dryRun bool, out *atollv1.DeleteVersionResponse) error {
	now := b.cat.Clock().Read()
	for _, v := range list {
		if v.Lock().Holds(now) { // The medium would refuse too, but not in a dry run.
			return lockRefusal(o, v, now)
		}
		if v.Flags&medium.FlagProtected != 0 {
			return api.WithHint(fmt.Errorf("version %s of volume %q is protected: %w", naming.VersionLabel(v), o.Name(), atoll.ErrBusy), "unprotect it first")
		}
	}
	var numbers []uint64
	for _, v := range list {
		if dryRun {
			if _, unique, err := o.Volume().Usage(ctx, v.Number); err == nil {
				out.Bytes += max(0, unique)
			}
		} else {
			numbers = append(numbers, v.Number)
		}
		out.Versions++
	}
	return o.Volume().DeleteVersions(ctx, numbers)
}

// releaseVersionHere is ReleaseVersion at the primary.
func (b *Backend) releaseVersionHere(ctx context.Context, rec catalog.Medium, r *atollv1.ReleaseVersionRequest) (*atollv1.Version, error) {
	_, spec, err := naming.SplitSpec(r.Name)
	if err != nil {
		return nil, err
	}
	var out *atollv1.Version
	err = b.use(ctx, rec, func(o *mediaset.Handle) error {
		v, err := medium.Version{}, error(nil)
		if spec.IsZero() {
			v, err = o.Backup(ctx, volume.BackupOptions{Props: versionProps(rec, nil)})
		} else {
			v, err = mediaset.Resolve(o, spec)
		}
		if err == nil {
			err = o.Volume().Settled(ctx)
		}
		if err != nil {
			return err
		}
		err = o.Medium().Edit(ctx, func(st *medium.State) error {
			if x := st.Find(v.Number); x == nil || x.Hidden() {
				return fmt.Errorf("version %d: %w", v.Number, atoll.ErrNotExist)
			}
			st.Release = v.Number
			return nil
		})
		out = b.versionMessage(rec, o.State(), v, nil)
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// restoreVersionHere is RestoreVersion at the primary.
func (b *Backend) restoreVersionHere(ctx context.Context, rec catalog.Medium, r *atollv1.RestoreVersionRequest) (*atollv1.RestoreVersionResponse, error) {
	_, spec, err := naming.SplitSpec(r.Name)
	if err != nil {
		return nil, err
	}
	out := &atollv1.RestoreVersionResponse{}
	err = b.use(ctx, rec, func(o *mediaset.Handle) error {
		defer b.opts.Stats.Timed(rec.Kind, "restore")()
		v, err := mediaset.Resolve(o, spec)
		if err != nil {
			return err
		}
		if err := cmp.Or(checkRestoreSpec(rec, spec, v), o.RefuseObjectLock(ctx)); err != nil {
			return err
		}
		if err := b.checkVersionOpens(ctx, rec, v); err != nil {
			return err
		}
		if public, err := b.hasPublicACLs(ctx, rec, v); err != nil {
			return err
		} else if public {
			return b.restoreWithACLs(ctx, rec, o, v, r.Backup, out)
		}
		return b.whileUnused(ctx, rec, o, func() error {
			if opts := undoVersion(rec, v, r.Backup); opts != nil {
				saved, err := o.Backup(ctx, *opts)
				if err != nil {
					return err
				}
				out.Saved = b.versionMessage(rec, o.State(), saved, nil)
			}
			if err := o.RestoreSaved(ctx, v.Number, out.Saved.GetNumber()); err != nil {
				return err
			}
			export.Of(o).ReconnectAttachments()
			out.Version = b.versionMessage(rec, o.State(), v, nil)
			return nil
		})
	})
	if mediaset.Unopenable(err) {
		out, err = b.restoreUnopenable(ctx, rec, spec, r.Backup, err)
	}
	if err != nil {
		return nil, err
	}
	b.log.Info("volume restored", "medium", rec.ID, "name", rec.Name, "ver", out.Version.Number)
	return out, nil
}

// checkRestoreSpec refuses "last" if it stands for a version that a restore has saved.
func checkRestoreSpec(rec catalog.Medium, spec medium.VersionSpec, v medium.Version) error {
	if spec.Last && v.BeforeRestore() {
		return api.WithHint(fmt.Errorf("%s has only versions that restores saved; name one by its number: %w", naming.Called(rec), atoll.ErrInvalid),
			fmt.Sprintf("%q lists them", "atoll versions "+rec.Name))
	}
	return nil
}

// undoVersion describes the version that a restore to v saves, and is nil unless one is wanted.
func undoVersion(rec catalog.Medium, v medium.Version, wanted bool) *volume.BackupOptions {
	if !wanted {
		return nil
	}
	props := versionProps(rec, map[string]string{medium.PropBeforeRestore: "true"})
	return &volume.BackupOptions{Memo: "before the restore of " + naming.VersionLabel(v), Props: props}
}
