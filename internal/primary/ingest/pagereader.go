package ingest

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// propImageSize is the property in which clients keep the exact size of an image that is not a
// multiple of 4 KiB.
const propImageSize = "rbd.size"

// Layout is what a medium needs beside the pages of a version in order to open them. Its JSON
// is stored in remotes and sent between clusters, so fields may only be added.
type Layout struct {
	Kind catalog.MediumKind `json:"kind"`
	// Size is that of the volume. A file system or database has a large one, which is nearly all holes.
	Size int64 `json:"size"`
	// Level is the format level that the pages need: at most catalog.LevelPages, but for present and former buckets.
	Level    int               `json:"level"`
	Keyspace settings.Keyspace `json:"keyspace,omitempty"` // Only a database has one.
	// ImageSize is the exact size that clients noted for a volume, in decimal.
	ImageSize string `json:"imageSize,omitempty"`
}

// PageReader reads the raw pages of a version of any kind of medium, at any server. The version
// and its base are pinned until Close, or until the server loses its session; then reads fail
// with ErrFenced. Its methods may be called concurrently.
type PageReader struct {
	view, base *medium.View // base may be nil.
	vol        *volume.Volume
	layout     Layout
	borrowed   bool // view relies on a clone's pin.
}

// ReadPages opens a version. base is the number of the version with which Changes compares it,
// or 0 for an empty medium. Hidden versions are found by number. ErrNotExist if either is gone.
// A version that another server has just made is found once it is in the manifest, as it is when
// CreateVersion returns.
func ReadPages(ctx context.Context, media *mediaset.Set, id atoll.MediumID, spec medium.VersionSpec, base uint64) (_ *PageReader, err error) {
	open, opts := media.MediumOptions(), media.VolumeOptions(id)
	if err := errors.Join(opts.Memory.Admit(), media.AwaitVersions(ctx, id)); err != nil {
		return nil, err
	}
	r := &PageReader{}
	defer func() {
		if err != nil {
			_ = r.Close() // A leftover pin ends with the session.
		}
	}()
	if base != 0 {
		if r.base, err = medium.OpenView(ctx, open, id, medium.VersionSpec{Number: base}); err != nil {
			return nil, err
		}
	}
	if r.view, err = medium.OpenView(ctx, open, id, spec); err != nil {
		return nil, err
	}
	if err := r.openVolume(ctx, media); err != nil {
		return nil, err
	}
	return r, nil
}

func (r *PageReader) openVolume(ctx context.Context, media *mediaset.Set) (err error) {
	opts := media.VolumeOptions(r.Info().ID)
	// The shared cache is bypassed: each page is read once, and would displace what clients use.
	opts.Cache = nil
	r.vol, err = volume.OpenVersion(ctx, r.view, opts)
	if err != nil {
		return err
	}
	r.layout = LayoutOf(r.view.Info())
	r.layout.Size, r.layout.ImageSize = r.Version().Size, r.Version().Props[propImageSize]
	return nil
}

// Version returns the version that is open.
func (r *PageReader) Version() medium.Version { return r.view.Version() }

// Versions returns the versions of the medium that users saw, or a mirror kept, when it was opened.
func (r *PageReader) Versions() []medium.Version {
	return slices.DeleteFunc(slices.Clone(r.view.State().Versions), func(v medium.Version) bool {
		return v.Hidden() && (v.Props[PropMirrorSnapshot] == "" || v.Flags&medium.FlagDeleting != 0)
	})
}

// Release returns the number of the version that was released when the medium was opened, or 0.
func (r *PageReader) Release() uint64 { return r.view.State().Release }

// Layout returns what WritePages needs to know about the version.
func (r *PageReader) Layout() Layout { return r.layout }

// Changes calls fn for the ranges from offset from on that differ from the base: ascending, in
// whole pages, until fn returns false. A range is either a hole or data, which may equal the
// base's. It reads maps only, and costs as much as has changed. fn may call ReadAt.
func (r *PageReader) Changes(ctx context.Context, from int64, fn func(off, n int64, hole bool) bool) error {
	var base uint64
	if r.base != nil {
		base = r.base.Version().Number
	}
	return r.diff(ctx, base, from, r.layout.Size-from, fn)
}

// Allocated is Changes for the ranges within n bytes at off that hold data, whatever the base.
func (r *PageReader) Allocated(ctx context.Context, off, n int64, fn func(off, n int64) bool) error {
	return r.diff(ctx, 0, off, n, func(off, n int64, _ bool) bool { return fn(off, n) })
}

func (r *PageReader) diff(ctx context.Context, base uint64, off, n int64, fn func(off, n int64, hole bool) bool) error {
	if off%atoll.BlockSize != 0 || n%atoll.BlockSize != 0 {
		return fmt.Errorf("changes in %d bytes at %d: want whole pages of %d: %w", n, off, atoll.BlockSize, atoll.ErrInvalid)
	}
	return r.vol.Diff(ctx, base, r.Version().Number, off, n, fn)
}

// ReadAt fills p from off. Holes read as zeros.
func (r *PageReader) ReadAt(ctx context.Context, p []byte, off int64) error {
	return r.vol.Read(ctx, p, off)
}

// Close removes the pins.
func (r *PageReader) Close() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), mediaset.StopTimeout)
	defer cancel()
	if r.vol != nil {
		err = r.vol.Close(ctx)
	}
	for _, view := range []*medium.View{r.view, r.base} {
		if view != nil && !r.borrowed {
			err = errors.Join(err, view.Close(ctx))
		}
	}
	return err
}

// LayoutOf returns the layout of a medium's working state.
func LayoutOf(rec catalog.Medium) Layout {
	l := Layout{Kind: rec.Kind, Size: rec.Size, Level: catalog.LevelPages}
	if settings.HasVersionedPages(rec) || rec.HasObjectLock() { // A new bucket's flag precedes its pages.
		l.Level = catalog.LevelObjectVersions
	} else if settings.HasBucketPages(rec) {
		l.Level = catalog.LevelS3
	}
	if rec.Kind == catalog.KindDB {
		l.Keyspace = settings.Of(rec).Keyspace
	}
	return l
}
