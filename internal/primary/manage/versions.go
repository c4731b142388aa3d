package manage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/mediastats"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// Versions takes, lists, changes and deletes versions, also in groups that span servers.
type Versions struct {
	cat        *catalog.Catalog
	media      *mediaset.Set
	router     *route.Router
	records    *Records
	calls      route.Forwarder
	stats      *mediastats.Stats
	session    func() *catalog.Session
	note       func(context.Context, catalog.Event)
	stopping   <-chan struct{}
	wg         *sync.WaitGroup
	groups     *groupSet
	largeLock  *semaphore.Weighted // snapshotMany holds it.
	largeCalls atomic.Int32        // So many calls of snapshotMany hold or await the lock.
}

// Use opens a volume that this server may deal with and hands it to fn, unless an
// import to it is under way.
func Use(ctx context.Context, media *mediaset.Set, rec catalog.Medium, fn func(*mediaset.Handle) error) error {
	o, err := media.AcquireTransient(ctx, rec)
	if err != nil {
		return err
	}
	defer o.Release()
	if err := o.Admit(""); err != nil {
		return err
	}
	return naming.Named(fn(o), rec)
}

// VersionMessage describes a version of rec.
func VersionMessage(cat *catalog.Catalog, rec catalog.Medium, st medium.State, v medium.Version, children []string) *atollv1.Version {
	last, _ := st.Resolve(medium.VersionSpec{Last: true})
	return describeVersion(rec, v, last.Number, st.Release, children, cat.Clock().Read())
}

// describeVersion is VersionMessage for a caller that knows the numbers of the last and the released version.
func describeVersion(rec catalog.Medium, v medium.Version, last, release uint64, children []string, now clock.Reading) *atollv1.Version {
	out := &atollv1.Version{
		Number: v.Number, Name: v.Name, Memo: v.Memo, Time: timestamppb.New(v.Time), Parent: v.Parent, SizeBytes: v.Size,
		UsedBytes: v.Used, UniqueBytes: v.Unique, Last: v.Number == last, Release: v.Number == release,
		Protected: v.Flags&medium.FlagProtected != 0, Deleting: v.Flags&medium.FlagDeleting != 0,
		Internal: v.Flags&medium.FlagInternal != 0, Children: children, Group: v.Props[propGroup],
		Medium: rec.Name, MediumId: rec.ID.String(), LockedUntil: LockedUntil(v.Lock(), now),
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

// ListVersions lists a medium's versions, at its primary.
func (vs *Versions) ListVersions(ctx context.Context, r *atollv1.ListVersionsRequest) (*atollv1.ListVersionsResponse, error) {
	return route.AtPrimary(ctx, vs.calls, r, func(rec catalog.Medium) (*atollv1.ListVersionsResponse, error) {
		o, err := vs.media.AcquireTransient(ctx, rec)
		if mediaset.Unopenable(err) && !r.Exact {
			return vs.listUnopenable(ctx, rec, r, err)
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
		out, err := vs.listVersions(ctx, rec, st, r.All, exact)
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
	})
}

// listVersions describes the versions in st. It measures what each holds alone in exact, unless that is nil.
func (vs *Versions) listVersions(ctx context.Context, rec catalog.Medium, st medium.State, all bool, exact *volume.Volume) (*atollv1.ListVersionsResponse, error) {
	children, err := Clones(ctx, vs.cat, rec.ID)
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
	now := vs.cat.Clock().Read()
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

// Clones lists the media that began as versions of one.
func Clones(ctx context.Context, cat *catalog.Catalog, id atoll.MediumID) ([]*atollv1.Child, error) {
	pins, err := cat.Pins(ctx, id)
	if err != nil {
		return nil, err
	}
	var out []*atollv1.Child
	for _, p := range pins {
		if p.Clone == 0 {
			continue
		}
		m, err := cat.Medium(ctx, p.Clone)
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

// UpdateVersion renames, annotates, protects or locks a version, at its primary.
func (vs *Versions) UpdateVersion(ctx context.Context, r *atollv1.UpdateVersionRequest) (*atollv1.Version, error) {
	return route.AtPrimary(ctx, vs.calls, r, func(rec catalog.Medium) (*atollv1.Version, error) {
		_, spec, err := naming.SplitSpec(r.Name)
		if err := cmp.Or(err, requireID(rec, r.MediumId)); err != nil {
			return nil, err
		}
		var out *atollv1.Version
		err = UseVersions(ctx, vs.media, rec, func(o *mediaset.Handle) error {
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
			if err := vs.changeLock(ctx, o, v, r); err != nil {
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
			out = VersionMessage(vs.cat, rec, st, *cmp.Or(st.Find(v.Number), &v), nil)
			return err
		})
		if err != nil {
			return nil, err
		}
		return out, nil
	})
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
		delete(v.Props, ingest.PropMirrorProtected) // A mirror's source cannot end a protection that was set here.
		v.Flags &^= medium.FlagProtected
		if *r.Protected {
			v.Flags |= medium.FlagProtected
		}
	}
}

// DeleteVersion deletes one or all of a medium's versions, at its primary.
func (vs *Versions) DeleteVersion(ctx context.Context, r *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error) {
	return route.AtPrimary(ctx, vs.calls, r, func(rec catalog.Medium) (*atollv1.DeleteVersionResponse, error) {
		_, spec, err := naming.SplitSpec(r.Name)
		if err := cmp.Or(err, requireID(rec, r.MediumId)); err != nil {
			return nil, err
		}
		out := &atollv1.DeleteVersionResponse{}
		err = UseVersions(ctx, vs.media, rec, func(o *mediaset.Handle) error {
			list := naming.Visible(o.State())
			if !r.All {
				v, err := resolveToChange(o, spec)
				if err != nil {
					return err
				}
				list, out.Version = []medium.Version{v}, VersionMessage(vs.cat, rec, o.State(), v, nil)
			}
			return vs.deleteVersions(ctx, o, list, r.DryRun, out)
		})
		if err != nil {
			return nil, err
		}
		return out, nil
	})
}

// deleteVersions deletes some versions, or none if one of them is locked or protected.
func (vs *Versions) deleteVersions(ctx context.Context, o *mediaset.Handle, list []medium.Version, dryRun bool, out *atollv1.DeleteVersionResponse) error {
	now := vs.cat.Clock().Read()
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

// UseVersions is Use for an fn that leaves the working state alone, which a mirror allows too.
func UseVersions(ctx context.Context, media *mediaset.Set, rec catalog.Medium, fn func(*mediaset.Handle) error) error {
	o, err := media.AcquireTransient(ctx, rec)
	if err != nil {
		return err
	}
	defer o.Release()
	if err := o.AdmitToVersions(); err != nil {
		return err
	}
	return naming.Named(fn(o), rec)
}

// listUnopenable is ListVersions from the manifest alone.
func (vs *Versions) listUnopenable(ctx context.Context, rec catalog.Medium, r *atollv1.ListVersionsRequest, cause error) (*atollv1.ListVersionsResponse, error) {
	st, err := medium.ReadState(ctx, vs.media.MediumOptions(), rec.ID)
	if err != nil {
		return nil, cause
	}
	return vs.listVersions(ctx, rec, st, r.All, nil)
}
