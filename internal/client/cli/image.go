package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/transfer"
	"github.com/atollstore/atoll/internal/formats/rbdstream"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// Properties of volumes and versions that keep what rbd's images have and
// volumes do not.
const (
	PropSize        = "rbd.size" // exact bytes; volumes are multiples of 4 KiB. Versions get their volume's
	propOrder       = "rbd.order"
	PropFeatures    = "rbd.features"
	propStripeUnit  = "rbd.stripe_unit"
	propStripeCount = "rbd.stripe_count"
	PropMeta        = "rbd.meta." // and a key of image-meta
)

// ExactSize returns the exact size of an image: as kept in its properties, as
// long as that agrees with the size of the volume.
func ExactSize(props map[string]string, size int64) int64 {
	if n, err := strconv.ParseInt(props[PropSize], 10, 64); err == nil && n >= 0 && RoundUp(n) == size {
		return n
	}
	return size
}

// KeepSize notes the exact size of a volume's head.
func KeepSize(ctx context.Context, c *api.Client, name string, props map[string]string, exact int64) error {
	value := ""
	if RoundUp(exact) != exact {
		value = strconv.FormatInt(exact, 10)
	}
	if props[PropSize] == value {
		return nil
	}
	_, err := c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: name, Properties: map[string]string{PropSize: value}})
	return err
}

// rbd lets snapshots have names that here mean a number or a role. Such names
// are kept with a tilde before them.
func KeptName(rbd string) string {
	if needsTilde(strings.TrimLeft(rbd, "~")) {
		return "~" + rbd
	}
	return rbd
}

// StreamName is the inverse of keptName.
func StreamName(kept string) string {
	if bare := strings.TrimLeft(kept, "~"); bare != kept && needsTilde(bare) {
		return kept[1:]
	}
	return kept
}

func needsTilde(name string) bool {
	digits := name != "" && strings.Trim(name, "0123456789") == ""
	return digits || name == versionCur || name == versionLast || name == versionRelease
}

// FindSnap looks a version up by the name that it has in rbd's streams, or as
// users name versions.
func FindSnap(r *atollv1.ListVersionsResponse, name string) *atollv1.Version {
	for _, v := range r.Versions {
		if v.Name != "" && v.Name == KeptName(name) {
			return v
		}
	}
	return findVersion(r, name)
}

// SnapName is a version's name in rbd's streams.
func SnapName(v *atollv1.Version) string { return StreamName(versionName(v)) }

// Header makes the header of an image stream of a volume's properties.
func Header(props map[string]string) rbdstream.Header {
	h := rbdstream.DefaultHeader()
	number := func(key string, to *uint64) {
		if n, err := strconv.ParseUint(props[key], 10, 64); err == nil {
			*to = n
		}
	}
	number(propOrder, &h.Order)
	number(PropFeatures, &h.Features)
	h.StripeUnit = uint64(h.ObjectSize())
	number(propStripeUnit, &h.StripeUnit)
	number(propStripeCount, &h.StripeCount)
	for k, v := range props {
		if key, ok := strings.CutPrefix(k, PropMeta); ok {
			h.Meta = append(h.Meta, rbdstream.Meta{Key: key, Value: v})
		}
	}
	slices.SortFunc(h.Meta, func(a, b rbdstream.Meta) int { return strings.Compare(a.Key, b.Key) })
	return h
}

// headerProperties is the inverse of header: what differs from the defaults.
func headerProperties(h rbdstream.Header) map[string]string {
	props := map[string]string{}
	d := rbdstream.DefaultHeader()
	d.StripeUnit = uint64(h.ObjectSize())
	for _, f := range []struct {
		has        rbdstream.Fields
		key        string
		value, def uint64
	}{
		{rbdstream.HasOrder, propOrder, h.Order, d.Order}, {rbdstream.HasFeatures, PropFeatures, h.Features, d.Features},
		{rbdstream.HasStripeUnit, propStripeUnit, h.StripeUnit, d.StripeUnit}, {rbdstream.HasStripeCount, propStripeCount, h.StripeCount, d.StripeCount},
	} {
		if h.Has&f.has != 0 && f.value != f.def {
			props[f.key] = strconv.FormatUint(f.value, 10)
		}
	}
	for _, m := range h.Meta {
		props[PropMeta+m.Key] = m.Value
	}
	return props
}

// Image is a volume on a server as an image with its history.
type Image struct {
	C     *api.Client
	Name  string
	Conns int // NBD connections for each state
}

var _ transfer.Image = (*Image)(nil)

// Volume asks the server about the image.
func (m *Image) Volume(ctx context.Context) (*atollv1.Volume, error) {
	return m.C.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: m.Name})
}

// List asks the server for the versions.
func (m *Image) List(ctx context.Context) (*atollv1.ListVersionsResponse, error) {
	r, err := m.C.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: m.Name})
	if err != nil {
		return nil, err
	}
	r.Versions = visible(r.Versions)
	return r, nil
}

// Header implements transfer.Image.
func (m *Image) Header(ctx context.Context) (rbdstream.Header, error) {
	v, err := m.Volume(ctx)
	if err != nil {
		return rbdstream.Header{}, err
	}
	return Header(v.Properties), nil
}

// Versions implements transfer.Image. Versions without a name go by their number.
func (m *Image) Versions(ctx context.Context) ([]transfer.Version, error) {
	r, err := m.List(ctx)
	if err != nil {
		return nil, err
	}
	out := make([]transfer.Version, 0, len(r.Versions))
	for _, v := range r.Versions {
		protected := v.Protected && !v.OnlyLocked // A lock must not become a protection that never ends.
		out = append(out, transfer.Version{Name: SnapName(v), Size: ExactSize(v.Properties, v.SizeBytes), Protected: protected})
	}
	return out, nil
}

// Open implements transfer.Image. For the head it makes a version, which goes
// away when the state is closed.
func (m *Image) Open(ctx context.Context, version string) (transfer.State, error) {
	vol, err := m.Volume(ctx)
	if err != nil {
		return nil, err
	}
	for try := 1; ; try++ {
		s, err := m.open(ctx, vol, version)
		if err == nil || version != "" || vol.Mirror == "" || try == mirrorTries {
			return s, err
		}
		now, failed := m.Volume(ctx)
		if failed != nil || now.MirrorVersion == vol.MirrorVersion {
			return nil, err
		}
		vol = now
	}
}

// mirrorTries is how often Open tries, because a mirror removes its version as soon as the next has arrived.
const mirrorTries = 5

func (m *Image) open(ctx context.Context, vol *atollv1.Volume, version string) (_ transfer.State, err error) {
	s := &state{c: m.C, name: m.Name}
	if version == "" && vol.Mirror != "" {
		if s.v, err = m.mirrorVersion(ctx, vol); err != nil {
			return nil, err
		}
	} else if version == "" {
		if s.v, err = m.freeze(ctx); err != nil {
			return nil, err
		}
		s.temporary = true
	} else {
		r, err := m.List(ctx)
		if err != nil {
			return nil, err
		}
		if s.v = FindSnap(r, version); s.v == nil {
			return nil, fmt.Errorf("version %q of volume %q: %w", version, m.Name, atoll.ErrNotExist)
		}
		s.id = fmt.Sprintf("%s@%d", vol.Id, s.v.Number)
	}
	if s.disk, err = openExport(ctx, m.C, vol.Urls, Numbered(m.Name, s.v), m.Conns); err == nil {
		err = s.measure(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// leftover is how old a version must be that a command made for itself to be one
// that the command could not delete any more.
const leftover = 24 * time.Hour

// sweep deletes what commands that were killed have left.
func (m *Image) sweep(ctx context.Context) error {
	r, err := m.C.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: m.Name, All: true})
	if err != nil {
		return err
	}
	for _, v := range r.Versions {
		if v.Properties[temporaryProperty] == "" || v.Deleting || time.Since(v.Time.AsTime()) < leftover {
			continue
		}
		_, err := m.C.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: Numbered(m.Name, v)})
		if err != nil && !errors.Is(err, atoll.ErrNotExist) {
			return err
		}
	}
	return nil
}

// freeze makes a version of the head for as long as it is read.
func (m *Image) freeze(ctx context.Context) (*atollv1.Version, error) {
	if err := m.sweep(ctx); err != nil {
		return nil, err
	}
	r, err := m.C.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{
		Media: []string{m.Name}, Memo: "for a command that reads it", Properties: map[string]string{temporaryProperty: "1"}})
	if err != nil {
		return nil, err
	}
	if len(r.Versions) != 1 {
		return nil, fmt.Errorf("create a version of %s: the server created %d: %w", m.Name, len(r.Versions), atoll.ErrInvalid)
	}
	return r.Versions[0], nil
}

// headOnly shows one state of an image as if it had no history.
type headOnly struct {
	*Image
	version string // "" = the head
}

// Versions implements transfer.Image.
func (headOnly) Versions(context.Context) ([]transfer.Version, error) { return nil, nil }

// Open implements transfer.Image.
func (h headOnly) Open(ctx context.Context, version string) (transfer.State, error) {
	if version == "" {
		version = h.version
	}
	return h.Image.Open(ctx, version)
}

// state is one version of an image, read over NBD.
type state struct {
	c         *api.Client
	name      string
	v         *atollv1.Version
	id        string
	temporary bool
	size      int64
	disk      *transfer.NBD // nil until it is open
}

var _ transfer.State = (*state)(nil)

// measure finds the exact size. What was kept is believed only if nobody wrote
// behind it.
func (s *state) measure(ctx context.Context) error {
	s.size = s.disk.Size()
	exact := ExactSize(s.v.Properties, s.size)
	tail := make([]byte, s.size-exact)
	if len(tail) == 0 {
		return nil
	}
	if err := s.disk.ReadAt(ctx, tail, exact); err != nil {
		return err
	}
	if host.AllZero(tail) {
		s.size = exact
	}
	return nil
}

// Size implements transfer.State.
func (s *state) Size() int64 { return s.size }

// ID implements transfer.State.
func (s *state) ID() string { return s.id }

// ReadAt implements transfer.State.
func (s *state) ReadAt(ctx context.Context, p []byte, off int64) error {
	return s.disk.ReadAt(ctx, p, off)
}

// Fetch is as of transfer.NBD.
func (s *state) Fetch(ctx context.Context, off int64, n int) (*host.Buffer, error) {
	return s.disk.Fetch(ctx, off, n)
}

// Holes implements transfer.State.
func (s *state) Holes(ctx context.Context, off, n int64, fn func(n int64, hole bool) bool) error {
	return s.disk.Holes(ctx, off, n, fn)
}

// Changes implements transfer.State.
func (s *state) Changes(ctx context.Context, since string, off, n int64, fn func(n int64, changed bool) bool) error {
	m := Image{C: s.c, Name: s.name}
	r, err := m.List(ctx)
	if err != nil {
		return err
	}
	from := FindSnap(r, since)
	if from == nil {
		return fmt.Errorf("version %q of volume %q: %w", since, s.name, atoll.ErrNotExist)
	}
	at, end, more := off, off+n, true
	emit := func(to int64, changed bool) {
		if to = min(to, end); more && to > at {
			more = fn(to-at, changed)
			at = to
		}
	}
	// The changes are asked for in whole blocks.
	first, last := off&^(atoll.BlockSize-1), min((end+atoll.BlockSize-1)&^(atoll.BlockSize-1), s.v.SizeBytes)
	err = Diff(ctx, s.c, &atollv1.DiffRequest{
		Name: Numbered(s.name, s.v), From: strconv.FormatUint(from.Number, 10), Offset: first, Length: last - first,
	}, func(e *atollv1.Extent) bool {
		if e.Zero && e.Offset >= from.SizeBytes {
			return true
		}
		emit(e.Offset, false)
		emit(e.Offset+e.Length, true)
		return more
	})
	emit(end, false)
	return err
}

// cleanTime bounds the work of cleaning up after a command, which happens also
// when that was interrupted.
const cleanTime = 30 * time.Second

// Close implements transfer.State.
func (s *state) Close() error {
	var err error
	if s.disk != nil {
		err = s.disk.Close()
	}
	if !s.temporary {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), cleanTime)
	defer cancel()
	_, derr := s.c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: Numbered(s.name, s.v)})
	return errors.Join(err, derr)
}

// Diff calls fn for what differs, until it returns false.
func Diff(ctx context.Context, c *api.Client, req *atollv1.DiffRequest, fn func(*atollv1.Extent) bool) error {
	if req.Length < 0 {
		return nil
	}
	_, err := diffSized(ctx, c, req, fn)
	return err
}

// diffSized is diff that also returns the size of the volume at its end.
func diffSized(ctx context.Context, c *api.Client, req *atollv1.DiffRequest, fn func(*atollv1.Extent) bool) (size int64, _ error) {
	for m, err := range api.Messages(c.Versions.Diff(ctx, req)) {
		if err != nil {
			return size, err
		}
		size = max(size, m.SizeBytes) // only the first tells
		for _, e := range m.Extents {
			if !fn(e) {
				return size, nil
			}
		}
	}
	return size, nil
}

// openExport connects to an export that is beside those of the given addresses.
func openExport(ctx context.Context, c *api.Client, urls []string, export string, conns int) (*transfer.NBD, error) {
	v := &atollv1.Volume{Name: export}
	for _, u := range urls {
		p, err := exportURL(u, export)
		if err != nil {
			return nil, err
		}
		v.Urls = append(v.Urls, p)
	}
	return OpenVolume(ctx, c, v, max(1, conns))
}

// exportURL is the address of another export beside the one that u names.
func exportURL(u, export string) (string, error) {
	a, err := nbd.ParseURI(u)
	if err != nil {
		return "", err
	}
	return a.Beside(export).String(), nil
}
