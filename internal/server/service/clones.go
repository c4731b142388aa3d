package service

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

func (f *finder) findToClone(ctx context.Context, _ string, r *atollv1.CloneVersionRequest) (catalog.Medium, error) {
	name, _, err := naming.SplitSpec(r.Source)
	if err == nil {
		err = catalog.ValidateName(r.Name)
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	rec, err := naming.Find(ctx, f.cat, name)
	if err != nil {
		return catalog.Medium{}, err
	}
	return rec, checkParent(ctx, f.cat, r.Name, r.NoParents)
}

func (svc *versionService) CloneVersion(ctx context.Context, r *atollv1.CloneVersionRequest) (*atollv1.Volume, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Volume, error) {
		_, spec, err := naming.SplitSpec(r.Source)
		if err != nil {
			return nil, err
		}
		var made catalog.Medium
		err = useState(ctx, svc.media, rec, spec, func(o *mediaset.Handle, spec medium.VersionSpec) (err error) {
			defer svc.stats.Timed(rec.Kind, "clone")()
			made, err = svc.clone(ctx, o, rec, spec, r)
			return err
		})
		if mediaset.Unopenable(err) && !spec.IsZero() {
			made, err = svc.cloneUnopenable(ctx, rec, spec, r, err)
		}
		if err != nil {
			return nil, naming.Taken("clone "+r.Source+" to", r.Name, err)
		}
		if rec.Parent != nil {
			svc.monitor.ReviseClone(ctx, made.ID)
		}
		svc.log.Info("volume cloned", "medium", made.ID, "name", made.Name, "parent", rec.ID, "ver", made.Parent.Version)
		return svc.describer.describe(made), nil
	})
}

// clone makes a clone of an open volume.
func (svc *versionService) clone(ctx context.Context, o *mediaset.Handle, rec catalog.Medium, spec medium.VersionSpec, r *atollv1.CloneVersionRequest) (catalog.Medium, error) {
	if _, err := svc.cat.Entry(ctx, r.Name); err == nil { // Checking early avoids making a needless version.
		return catalog.Medium{}, fmt.Errorf("clone %q to %q: %w", r.Source, r.Name, atoll.ErrExist)
	}
	m, err := newClone(o.Medium().Info(), rec, r)
	if err != nil {
		return catalog.Medium{}, err
	}
	var v medium.Version
	if spec.IsZero() {
		props := manage.VersionProps(rec, map[string]string{medium.PropForClone: "true"})
		v, err = o.Backup(ctx, volume.BackupOptions{Memo: "for the clone " + shorten(r.Name), Props: props})
	} else {
		v, err = mediaset.Resolve(o, spec)
	}
	if err == nil {
		err = o.Volume().Settled(ctx)
	}
	if err != nil {
		return catalog.Medium{}, err
	}
	m.Size = v.Size
	return medium.Clone(ctx, svc.media.MediumOptions(), o.Medium(), v.Number, m)
}

// newClone returns the record of a clone of rec. open is that medium's record as its primary has it.
func newClone(open, rec catalog.Medium, r *atollv1.CloneVersionRequest) (catalog.Medium, error) {
	m := catalog.Medium{Name: r.Name, Kind: rec.Kind, Owner: cmp.Or(r.Owner, rec.Owner)}
	err := settings.Clone(&m, settings.WithBucketOf(open, rec), settings.Settings{Cache: settings.CacheMode(r.Cache)}, r.Properties)
	return m, cmp.Or(checkCache(r.Cache, rec.Kind), err)
}

// shorten cuts a name for a memo.
func shorten(name string) string {
	if len(name) > 200 {
		return strings.ToValidUTF8(name[:200], "") + "…"
	}
	return name
}

// checkParent refuses a new name whose directory is missing, if noParents is set.
func checkParent(ctx context.Context, cat *catalog.Catalog, name string, noParents bool) error {
	if !noParents {
		return nil
	}
	_, err := cat.Entry(ctx, catalog.ParentPath(name))
	if err != nil {
		return api.WithHint(fmt.Errorf("directory of %q: %w", name, err), "create it first")
	}
	return nil
}

func (svc *versionService) Flatten(ctx context.Context, r *atollv1.FlattenRequest) (*atollv1.Task, error) {
	return route.AtPrimary(ctx, svc.calls, r, func(rec catalog.Medium) (*atollv1.Task, error) {
		if rec.Parent == nil {
			return nil, fmt.Errorf("flatten %s, which is not a clone: %w", naming.Called(rec), atoll.ErrInvalid)
		}
		admit := func(o *mediaset.Handle) error { return o.Admit("") }
		return svc.tasks.startTask(ctx, "flatten", rec, admit, func(ctx context.Context, o *mediaset.Handle, t *task) error {
			defer svc.monitor.ReviseClone(ctx, rec.ID)
			if rec.Kind == catalog.KindVolume {
				return o.Volume().Flatten(ctx, t.progress)
			}
			return o.Volume().Flatten(ctx, inData(ctx, o, t.progress))
		})
	})
}

// inData turns progress through the addresses of a file system or database, which are nearly all
// unused, into progress through its data.
func inData(ctx context.Context, o *mediaset.Handle, progress func(done, total int64)) func(off, size int64) {
	var last, done int64
	total := o.Volume().Stats().MappedBlocks * atoll.BlockSize
	return func(off, size int64) {
		if off > last {
			_ = o.Volume().Extents(ctx, last, off-last, func(n int64, hole bool) bool { // Flatten meets the same errors.
				if !hole {
					done += n
				}
				return true
			})
			last = off
		}
		if off == size {
			done = total
		}
		progress(min(done, total), total)
	}
}

func (svc *versionService) ListChildren(ctx context.Context, r *atollv1.ListChildrenRequest) (*atollv1.ListChildrenResponse, error) {
	name, spec, err := naming.SplitSpec(r.Name)
	if err != nil {
		return nil, err
	}
	rec, err := naming.Find(ctx, svc.cat, name)
	if err != nil {
		return nil, err
	}
	number := uint64(0)
	if !spec.IsZero() {
		if number, err = svc.versionNumber(ctx, rec, spec); err != nil {
			return nil, err
		}
	}
	out := &atollv1.ListChildrenResponse{}
	return out, svc.children(ctx, rec, number, r.Descendants, out, 0)
}

// versionNumber finds the number of a version without having to be the volume's primary.
func (svc *versionService) versionNumber(ctx context.Context, rec catalog.Medium, spec medium.VersionSpec) (uint64, error) {
	list, err := svc.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: rec.Name})
	if err != nil {
		return 0, err
	}
	for _, v := range list.Versions {
		asLast := spec.Last && v.Last
		asRelease := spec.Release && v.Release
		byName := spec.Name != "" && v.Name == spec.Name
		if asLast || asRelease || byName || spec.Number == v.Number {
			return v.Number, nil
		}
	}
	return 0, fmt.Errorf("version %v of volume %q: %w", spec, rec.Name, atoll.ErrNotExist)
}

// maxDepth bounds how deep clones of clones are listed.
const maxDepth = 1000

// children adds the clones of a medium, of one version if number is not 0.
func (svc *versionService) children(ctx context.Context, rec catalog.Medium, number uint64, deep bool, out *atollv1.ListChildrenResponse, depth int) error {
	list, err := manage.Clones(ctx, svc.cat, rec.ID)
	if err != nil {
		return err
	}
	for _, c := range list {
		if number != 0 && c.Version != number {
			continue
		}
		c.Parent = fmt.Sprintf("%s@%d", rec.Name, c.Version)
		out.Children = append(out.Children, c)
		if !deep || depth == maxDepth {
			continue
		}
		id, err := atoll.ParseMediumID(c.Id)
		if err != nil {
			return err
		}
		if err := svc.children(ctx, catalog.Medium{ID: id, Name: c.Name}, 0, true, out, depth+1); err != nil {
			return err
		}
	}
	return nil
}
