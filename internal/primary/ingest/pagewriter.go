package ingest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/quota"
)

// Raw pages are written to a medium's working state, which no client sees meanwhile:
//
//   - An ordinary medium is taken with Rollback (mediaset.Exclusive), and its file system or
//     database is closed. It is rolled back unless the writer commits, also after a crash.
//   - A receiving medium, which is an incomplete new one or a mirror, says so in its record. No
//     server opens what lies in its working state or admits a client to it, so there is nothing
//     to roll back, and a writer may resume what another began.
//
// The pages of an index are not checked until they are used, and may name any owner, mode or
// device. So only administrators may cause them to be written.

// CheckLayout refuses pages that this cluster cannot take.
func CheckLayout(cat *catalog.Catalog, l Layout) error {
	if _, err := naming.ParseKind(string(l.Kind)); err != nil || l.Kind == "" {
		return fmt.Errorf("a medium of kind %.32q: %w", l.Kind, atoll.ErrUnsupported)
	}
	if _, err := strconv.ParseUint(l.ImageSize, 10, 63); err != nil && l.ImageSize != "" {
		return fmt.Errorf("image size %.32q: %w", l.ImageSize, atoll.ErrInvalid)
	}
	if err := cat.State().RequireLevel(l.Level, "receiving this medium", atoll.ErrVersion); err != nil {
		return err
	}
	return volume.CheckSize(l.Size)
}

// Incomplete gives the record of a medium that is about to be created the kind and size of a
// layout, and keeps clients out of it until a PageWriter commits. source says in messages where
// its pages come from. Call it before settings.Create, and pass l.Keyspace to that.
func Incomplete(cat *catalog.Catalog, m *catalog.Medium, l Layout, source string) error {
	if err := CheckLayout(cat, l); err != nil {
		return err
	}
	m.Kind, m.Size = l.Kind, l.Size
	settings.Incomplete.Set(m, strconv.Quote(source))
	return nil
}

// WriteOptions say what the pages that a PageWriter gets differ from.
type WriteOptions struct {
	// Base is the number of a version of the medium; 0 is an empty medium.
	Base uint64
	// Resume keeps what an earlier writer of the same pages has flushed to a receiving medium.
	Resume bool
}

// PageWriter writes the raw pages of a version into a medium of the same kind, at its primary.
// WriteAt and Zero may be called concurrently. After they have returned, end it with Commit or Abort.
type PageWriter struct {
	set    *mediaset.Set
	o      *mediaset.Handle
	layout Layout
	base   uint64
	hold   *mediaset.Exclusive
	ended  bool
}

// WritePages opens a medium here and makes the caller its only writer. An ordinary volume must
// have no clients (ErrBusy); those of a file system or database are kept out until the end.
func WritePages(ctx context.Context, media *mediaset.Set, rec catalog.Medium, l Layout, opts WriteOptions) (*PageWriter, error) {
	if err := CheckLayout(media.MediumOptions().Catalog, l); err != nil {
		return nil, err
	}
	if err := naming.RequireKind(rec, l.Kind); err != nil {
		return nil, err
	}
	if have := settings.Of(rec).Keyspace; l.Kind == catalog.KindDB && have != l.Keyspace {
		return nil, fmt.Errorf("%s has a %s keyspace, not a %.32s one: %w", naming.Called(rec), have, l.Keyspace, atoll.ErrInvalid)
	}
	o, err := media.Acquire(ctx, rec)
	if err != nil {
		return nil, err
	}
	hold, err := o.Exclusive(ctx, mediaset.ExclusiveOptions{Rollback: true, Receiving: true, Check: func(context.Context) error {
		if opts.Resume {
			return fmt.Errorf("resume writing pages to a medium that was rolled back: %w", atoll.ErrInvalid)
		}
		return nil
	}})
	if err != nil {
		o.Release()
		return nil, naming.Named(err, rec)
	}
	w := &PageWriter{set: media, o: o, layout: l, base: opts.Base, hold: hold}
	if err := w.begin(ctx, opts); err != nil {
		return nil, errors.Join(naming.Named(err, rec), w.Abort())
	}
	return w, nil
}

func (w *PageWriter) begin(ctx context.Context, opts WriteOptions) error {
	o := w.o
	if w.layout.Kind == catalog.KindFS && w.layout.Level >= catalog.LevelObjectVersions && !settings.HasVersionedPages(o.Medium().Info()) {
		if err := o.Medium().Update(ctx, settings.NoteVersionedPages); err != nil {
			return err
		}
	}
	if w.layout.Kind == catalog.KindFS && w.layout.Level >= catalog.LevelS3 && !settings.HasBucketPages(o.Medium().Info()) {
		if err := o.Medium().Update(ctx, settings.NoteBucketPages); err != nil {
			return err
		}
	}
	err := o.Export().Change(ctx, func() error {
		if !opts.Resume {
			if err := resetTo(ctx, o, opts.Base); err != nil {
				return err
			}
		}
		if o.Volume().Size() == w.layout.Size {
			return nil
		}
		return o.Volume().Resize(ctx, w.layout.Size)
	})
	if err != nil || opts.Resume || !quota.Of(o).Limited() {
		return err
	}
	// What was discarded may have used up a quota.
	if err = o.Volume().AwaitFreed(ctx); err == nil {
		_, err = quota.Of(o).Recount(ctx)
	}
	return err
}

// resetTo makes the working state that of a version, or empty for 0.
func resetTo(ctx context.Context, o *mediaset.Handle, number uint64) error {
	if number == 0 {
		if err := o.Volume().Zero(ctx, 0, o.Volume().Size(), true, false); err != nil {
			return err
		}
		return o.Volume().EncryptEmptied(ctx, o.Medium())
	}
	version, err := mediaset.Resolve(o, medium.VersionSpec{Number: number})
	if err != nil {
		return err
	}
	if err := unchanged(ctx, o, version); !errors.Is(err, atoll.ErrConflict) {
		return err
	}
	return o.Volume().Restore(ctx, number)
}

// WriteAt writes a copy of p. Quotas apply.
func (w *PageWriter) WriteAt(ctx context.Context, p []byte, off int64) error {
	return export.Of(w.o).Unthrottled().Write(ctx, nil, p, off, false)
}

// Zero makes a range a hole.
func (w *PageWriter) Zero(ctx context.Context, off, n int64) error {
	return export.Of(w.o).Unthrottled().Zero(ctx, off, n, true, false)
}

// Flush makes what was written durable, for a writer that resumes.
func (w *PageWriter) Flush(ctx context.Context) error { return w.o.Volume().Flush(ctx) }

// Allocated returns how many bytes are neither holes nor the base's. It may read the whole map.
func (w *PageWriter) Allocated(ctx context.Context) (bytes int64, err error) {
	err = w.o.Volume().Diff(ctx, w.base, 0, 0, w.layout.Size, func(_, n int64, hole bool) bool {
		if !hole {
			bytes += n
		}
		return true
	})
	return bytes, err
}

// Commit makes a version of the pages and checks that it opens. Unless the medium is a mirror, they
// are also its working state from then on, and clients are admitted. It ends the writer; after an
// error it has aborted, unless the error says that the outcome is unknown.
func (w *PageWriter) Commit(ctx context.Context, opts volume.BackupOptions) (medium.Version, error) {
	version, err := w.makeVersion(ctx, opts)
	if err != nil {
		return medium.Version{}, errors.Join(err, w.Abort())
	}
	defer w.end()
	rec := w.o.Medium().Info()
	if mediaset.Mirrored(rec) {
		return version, w.hold.Abort() // The medium stays a receiving one, and keeps the version.
	}
	err = w.hold.Commit(ctx, func(m *catalog.Medium) {
		settings.Incomplete.Set(m, "")
		setImageSize(m, w.layout.ImageSize)
	})
	if err != nil {
		return medium.Version{}, fmt.Errorf("it is not known whether %s has the new version: %v: %w", naming.Called(rec), err, atoll.ErrUnavailable)
	}
	return version, nil
}

// CommitIntermediate is Commit for an incomplete medium that stays so, because more versions follow.
func (w *PageWriter) CommitIntermediate(ctx context.Context, opts volume.BackupOptions) (medium.Version, error) {
	version, err := w.makeVersion(ctx, opts)
	return version, errors.Join(err, w.Abort())
}

// setImageSize notes the exact size of an image in its record, or that it is a multiple of 4 KiB.
func setImageSize(m *catalog.Medium, size string) {
	if m.Props[propImageSize] != size {
		_ = settings.ChangeProperties(m, map[string]string{propImageSize: size}) // Without the property, clients round the size up.
	}
}

// makeVersion makes the version of a commit, and deletes it again if its file system or database does not open.
func (w *PageWriter) makeVersion(ctx context.Context, opts volume.BackupOptions) (medium.Version, error) {
	if size := w.layout.ImageSize; size != "" {
		props := map[string]string{propImageSize: size}
		maps.Copy(props, opts.Props)
		opts.Props = props
	}
	version, err := w.o.Volume().Backup(ctx, opts)
	if err != nil {
		return version, err
	}
	rec := w.o.Medium().Info()
	view, _, err := w.set.OpenView(ctx, rec, strconv.FormatUint(version.Number, 10))
	if err == nil {
		view.Release()
		return version, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), mediaset.CloseTimeout)
	defer cancel()
	return version, errors.Join(fmt.Errorf("the received %s does not open: %w", naming.KindName(rec.Kind), err), w.o.DeleteProtected(ctx, version.Number))
}

// Abort rolls an ordinary medium back; if that fails, its next open does. A receiving one keeps
// what was written. After Commit it does nothing, so it can be deferred.
func (w *PageWriter) Abort() error {
	if w.ended {
		return nil
	}
	defer w.end()
	return w.hold.Abort()
}

func (w *PageWriter) end() {
	w.ended = true
	w.o.Release()
}
