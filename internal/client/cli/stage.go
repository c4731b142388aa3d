package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/client/transfer"
	"github.com/atollstore/atoll/internal/formats/rbdstream"
)

// keepEvery is how often a server is told that an import is alive; it gives one
// up after a minute of silence.
const keepEvery = 15 * time.Second

// Target is a volume that takes a diff.
type Target struct{ *Image }

var _ transfer.Target = Target{}

// Begin implements transfer.Target. An import that begins at no version, or is
// forced, begins at one made for it of the head as it is.
func (t Target) Begin(ctx context.Context, from string, force bool) (transfer.Stage, error) {
	vol, err := t.Volume(ctx)
	if err != nil {
		return nil, err
	}
	s := &diffStage{stageDisk: stageDisk{Image: t.Image, urls: vol.Urls}, vol: vol, stop: func() {}}
	var v *atollv1.Version
	if from == "" || force {
		if v, err = t.freeze(ctx); err != nil {
			return nil, err
		}
		s.base = &state{c: t.C, name: t.Name, v: v, temporary: true}
		if !force {
			err = t.mustBeEmpty(ctx, v)
		}
	} else if v, err = t.find(ctx, from); err == nil && v == nil {
		err = fmt.Errorf("version %q of volume %q: %w", from, t.Name, atoll.ErrNotExist)
	}
	if err == nil {
		err = s.begin(ctx, &atollv1.BeginImportRequest{Name: t.Name, From: strconv.FormatUint(v.Number, 10)})
	}
	if err != nil {
		return nil, errors.Join(err, s.Abort(ctx))
	}
	return s, nil
}

func (t Target) find(ctx context.Context, name string) (*atollv1.Version, error) {
	r, err := t.List(ctx)
	if err != nil {
		return nil, err
	}
	return FindSnap(r, name), nil
}

// mustBeEmpty fails with ErrConflict if a version holds anything but zeros.
func (t Target) mustBeEmpty(ctx context.Context, v *atollv1.Version) error {
	empty := true
	err := Diff(ctx, t.C, &atollv1.DiffRequest{Name: fmt.Sprintf("%s@%d", t.Name, v.Number)}, func(e *atollv1.Extent) bool {
		empty = empty && e.Zero
		return empty
	})
	if err == nil && !empty {
		err = fmt.Errorf("volume %q holds data: %w", t.Name, atoll.ErrConflict)
	}
	return err
}

// stageDisk is what is written to, over NBD.
type stageDisk struct {
	*Image
	export string
	urls   []string
	disk   *transfer.NBD // nil while it is not open
	size   int64         // exact
}

// open connects, also to see a new size.
func (d *stageDisk) open(ctx context.Context) (err error) {
	if err = d.close(); err == nil {
		d.disk, err = openExport(ctx, d.C, d.urls, d.export, d.Conns)
	}
	return err
}

func (d *stageDisk) close() error {
	if d.disk == nil {
		return nil
	}
	err := d.disk.Close()
	d.disk = nil
	return err
}

// Size implements transfer.Stage.
func (d *stageDisk) Size() int64 { return d.size }

// WriteAt implements transfer.Stage.
func (d *stageDisk) WriteAt(ctx context.Context, p []byte, off int64) error {
	return d.disk.WriteAt(ctx, p, off)
}

// Zero implements transfer.Stage. The last block of an image may be partly
// behind its end; it is zeroed whole.
func (d *stageDisk) Zero(ctx context.Context, off, n int64) error {
	if off+n == d.size {
		n = RoundUp(d.size) - off
	}
	return d.disk.Zero(ctx, off, n)
}

// Resize implements transfer.Stage.
func (d *stageDisk) Resize(ctx context.Context, size int64) error {
	if n := RoundUp(size); n != d.disk.Size() {
		if err := d.disk.Flush(ctx); err != nil {
			return err
		}
		if err := d.close(); err != nil {
			return err
		}
		// The writer was this command.
		_, err := d.C.Volumes.ResizeVolume(api.Confirmed(ctx), &atollv1.ResizeVolumeRequest{Name: d.export, SizeBytes: n, Shrink: true})
		if err != nil {
			return err
		}
		if err := d.open(ctx); err != nil {
			return err
		}
	}
	if tail := RoundUp(size) - size; size < d.size && tail > 0 {
		if err := d.disk.Zero(ctx, size, tail); err != nil {
			return err
		}
	}
	d.size = size
	return nil
}

// sizeProps is the exact size as a version's properties keep it.
func (d *stageDisk) sizeProps() map[string]string {
	if RoundUp(d.size) == d.size {
		return nil
	}
	return map[string]string{PropSize: strconv.FormatInt(d.size, 10)}
}

// diffStage is the private successor of a volume's head.
type diffStage struct {
	stageDisk
	vol  *atollv1.Volume
	base *state // a version made for this import, nil if none
	id   string // empty before it has begun
	stop func() // stop ends the calls of keep.

	saved *atollv1.Version // saved is the version that the import has made of the old contents, or nil.
}

// begin starts the import on the server.
func (s *diffStage) begin(ctx context.Context, req *atollv1.BeginImportRequest) error {
	r, err := s.C.Versions.BeginImport(ctx, req)
	if err != nil {
		return err
	}
	s.id, s.export, s.saved = r.ImportId, r.Export, r.Saved
	if err := s.open(ctx); err != nil {
		return err
	}
	s.size = ExactSize(s.vol.Properties, s.disk.Size())
	s.stop = periodic.Tick(keepEvery, s.keep)
	return nil
}

// keep tells the server that the import is alive.
func (s *diffStage) keep(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), keepEvery)
	defer cancel()
	// An import that the server does not know any more fails at its next step.
	_, _ = s.C.Versions.KeepImport(ctx, &atollv1.KeepImportRequest{ImportId: s.id, Medium: s.Name})
}

// end stops keeping the import alive and disconnects.
func (s *diffStage) end() error {
	s.stop()
	err := s.close()
	if s.base != nil {
		err = errors.Join(err, s.base.Close())
		s.base = nil
	}
	return err
}

// Snapshot implements transfer.Stage; diffs have no use for it.
func (s *diffStage) Snapshot(context.Context, transfer.Version) error {
	return fmt.Errorf("create a version during a diff import: %w", atoll.ErrUnsupported)
}

// Commit implements transfer.Stage.
func (s *diffStage) Commit(ctx context.Context, version *transfer.Version) error {
	if err := s.disk.Flush(ctx); err != nil {
		return err
	}
	if err := s.close(); err != nil { // the server takes over what is idle
		return err
	}
	req := &atollv1.CommitImportRequest{ImportId: s.id, Medium: s.Name, Properties: s.sizeProps()}
	if version != nil {
		req.To, req.Protected = KeptName(version.Name), version.Protected
	}
	if _, err := s.C.Versions.CommitImport(ctx, req); err != nil {
		return err
	}
	return errors.Join(s.end(), KeepSize(ctx, s.C, s.Name, s.vol.Properties, s.size))
}

// Abort implements transfer.Stage.
func (s *diffStage) Abort(ctx context.Context) error {
	err := s.close()
	if s.id != "" {
		_, aerr := s.C.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{ImportId: s.id, Medium: s.Name})
		err = errors.Join(err, aerr)
	}
	return errors.Join(err, s.end())
}

// Maker makes a volume of an image stream.
type Maker struct {
	*Image
	Req *atollv1.CreateVolumeRequest // replicas, cache and so on
}

var _ transfer.Maker = (*Maker)(nil)

// Create implements transfer.Maker.
func (m *Maker) Create(ctx context.Context, h rbdstream.Header, size int64) (transfer.Stage, error) {
	req := &atollv1.CreateVolumeRequest{Name: m.Name, SizeBytes: RoundUp(size), Replicas: m.Req.Replicas, Redundancy: m.Req.Redundancy, Cache: m.Req.Cache,
		Description: m.Req.Description, Owner: m.Req.Owner, Properties: headerProperties(h),
		DiskClass: m.Req.DiskClass, ColdClass: m.Req.ColdClass, ColdAfter: m.Req.ColdAfter, Compress: m.Req.Compress, MinReplicas: m.Req.MinReplicas}
	maps.Copy(req.Properties, m.Req.Properties)
	r, err := m.C.Volumes.CreateVolume(ctx, req)
	if err != nil {
		return nil, err
	}
	s := &newStage{stageDisk: stageDisk{Image: m.Image, export: m.Name, urls: r.Urls, size: size}}
	if err := s.open(ctx); err != nil {
		return nil, errors.Join(err, s.Abort(ctx))
	}
	return s, nil
}

// newStage is a volume in the making.
type newStage struct {
	stageDisk
	protected []string // These versions would keep Abort from removing the volume.
}

// Snapshot implements transfer.Stage.
func (s *newStage) Snapshot(ctx context.Context, v transfer.Version) error {
	if err := s.disk.Flush(ctx); err != nil {
		return err
	}
	if v.Protected {
		s.protected = append(s.protected, s.Name+"@"+KeptName(v.Name))
	}
	_, err := s.C.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{
		Media: []string{s.Name}, Name: KeptName(v.Name), Protected: v.Protected, Properties: s.sizeProps()})
	return err
}

// Commit implements transfer.Stage.
func (s *newStage) Commit(ctx context.Context, version *transfer.Version) error {
	if err := s.disk.Flush(ctx); err != nil {
		return err
	}
	if version != nil {
		if err := s.Snapshot(ctx, *version); err != nil {
			return err
		}
	}
	if err := KeepSize(ctx, s.C, s.Name, nil, s.size); err != nil {
		return err
	}
	return s.close()
}

// Abort implements transfer.Stage.
func (s *newStage) Abort(ctx context.Context) error {
	for _, name := range s.protected { // The removal reports a version that stays protected.
		_, _ = s.C.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: name, Protected: new(false)})
	}
	return errors.Join(s.close(), removeVolume(ctx, s.C, s.Name))
}
