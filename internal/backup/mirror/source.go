package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/ingest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Two clusters speak the MirrorService of the control API, in binary protobuf over TLS, which also
// protects the pages on their way. The follower calls, as an administrator of the other cluster:
//
//	ShareMirror     once: name, own cluster ID, media   ->  the mirror's ID; kind and settings of each
//	ExchangeMirror  IDs of its snapshots, advance       ->  role, base (newest common ID), newest
//	GetMirrorPages  medium, newest, base, offset        ->  layout, batch, batch, ..., batch with done
//	ExchangeMirror  the ID of newest                    ->  the other cluster drops older ones
//
//	layout  kind, size, format level, keyspace of a database, exact size of an image
//	batch   up to 1024 extents (offset, length, zero); up to 1 MiB of data for those not zero
//
// Extents are whole pages of 4 KiB within the size, ascending through the stream, and none begins
// before the offset asked for. Applied to the base, resized to the layout's size, they give the
// newest snapshot. A stream that ends without done is resumed from the end of its last whole batch.
// The pages of a file system or database are those of the volume that it lies in, so a follower
// refuses a format level above its own.
//
// With the newest snapshot, a follower that asks for it gets JSON about the buckets.
//
//	format   1; a follower ignores another
//	buckets  [{index, name, enabled, owner, rules}] for each medium that is or was a bucket: its place in
//	         the mirror, its name, whether it is one now, {name, strict, directory} of its owner, and the
//	         text of its policy, tags, and rules for CORS and expiry
//	keys     the access keys that reach them, as in the description of a cluster in a store
//	revoked  catalog.Mirror.RevokedKeys; release 0.5.0 neither writes nor reads it
//
// A snapshot with the property atoll.mirror-media, which has the IDs of the media, offers their versions too. The
// follower reads them with ListVersions, and names one in GetMirrorPages as "@NUMBER", in the place of a
// snapshot or a base. With a snapshot that lacks the property, no version is copied or deleted.
//
// In either role, a cluster that has a remote for the other reads that one's side with ListMirrors. If
// it shows another problem than the two sides have, the caller corrects it with ReportMirror.

const (
	// batchBytes and batchExtents bound one message of pages.
	batchBytes   = 1 << 20
	batchExtents = 1024
	// parallelIO is how many extents of a message are read or written concurrently.
	parallelIO = 16
	// maxSnapshots bounds the snapshots of a record. Only demoting again and again while the other
	// cluster is away, or restarting again and again, makes so many.
	maxSnapshots = 4
)

// commonBase returns the index of the newest snapshot that the other cluster has too, or -1.
func commonBase(own []catalog.MirrorSnapshot, theirs []string) int {
	for i, s := range slices.Backward(own) {
		if slices.Contains(theirs, s.ID) {
			return i
		}
	}
	return -1
}

// appendSnapshot adds a snapshot that this cluster has made. If there are too many, it keeps the two
// oldest, one of which the other cluster is known to have.
func appendSnapshot(m *catalog.Mirror, versions []uint64) {
	assertWhole(m, versions)
	m.Snapshots = append(m.Snapshots, catalog.MirrorSnapshot{ID: m.Pending.ID, Time: m.Pending.Time, Versions: versions})
	m.Pending = nil
	if len(m.Snapshots) > maxSnapshots {
		m.Snapshots = slices.Delete(m.Snapshots, 2, 3)
	}
}

// ExchangeMirror implements MirrorService.
func (g *Manager) ExchangeMirror(ctx context.Context, r *atollv1.ExchangeMirrorRequest) (*atollv1.ExchangeMirrorResponse, error) {
	m, err := g.find(ctx, r.Name, r.Id)
	if err != nil {
		return nil, err
	}
	release, err := g.offers.take(ctx, m.ID)
	if err != nil {
		return nil, err
	}
	defer release()
	out := &atollv1.ExchangeMirrorResponse{}
	id := mediaset.NewID()
	m, err = g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
		if m.Role == catalog.MirrorRemoving {
			return fmt.Errorf("mirror %q: %w", m.Name, atoll.ErrNotExist)
		}
		out.Base = ""
		if i := commonBase(m.Snapshots, r.Have); i >= 0 {
			m.Snapshots = m.Snapshots[i:]
			out.Base, m.Copied = m.Snapshots[0].ID, m.Snapshots[0].Time
		}
		if interval := r.Interval.AsDuration(); m.Role == catalog.MirrorSource && checkInterval(interval) == nil {
			m.Interval = interval
		}
		needsSnapshot := r.Restart || m.Current().ID == out.Base
		out.Fresh = r.Advance && m.Role == catalog.MirrorSource && needsSnapshot
		if out.Fresh { // MR2
			m.Pending = &catalog.PendingSnapshot{ID: id, Time: time.Now().UTC()}
		}
		return nil
	})
	if err == nil && out.Fresh {
		m, err = g.makeSnapshot(ctx, m)
	}
	if err != nil {
		return nil, err
	}
	out.Role, out.Newest, out.Time = string(m.Role), m.Current().ID, timestamppb.New(m.Current().Time)
	media, err := g.cat.MediaOf(ctx, m.Media)
	if err != nil {
		return nil, err
	}
	out.Encrypted = new(slices.ContainsFunc(m.Media, func(id atoll.MediumID) bool { return media[id].Encrypted() }))
	if r.WantBuckets && out.Newest != out.Base {
		if out.Buckets, err = g.buckets.offerBuckets(ctx, m); err != nil { // The data must flow nevertheless.
			g.log.Warn("rules and access keys of a mirror's buckets not sent; retrying with the next snapshot", "mirror", m.Name, "err", err)
		}
	}
	return out, nil
}

// makeSnapshot makes a source's pending snapshot: a version of each medium, at one moment.
func (g *Manager) makeSnapshot(ctx context.Context, m catalog.Mirror) (catalog.Mirror, error) {
	id := m.Pending.ID
	q := &atollv1.CreateVersionRequest{Memo: memo(m), Protected: true, Properties: map[string]string{ingest.PropMirrorSnapshot: id, propMedia: mediaList(m)}}
	for i := range m.Media {
		rec, err := g.member(ctx, m, i)
		if err != nil {
			return m, err
		}
		q.Media = append(q.Media, rec.Name)
	}
	made, err := g.opts.Versions.CreateVersion(ctx, q)
	if errors.Is(err, atoll.ErrNotExist) { // The follower would take ErrNotExist for the mirror's end.
		err = fmt.Errorf("%v: %w", err, atoll.ErrConflict)
	}
	if err != nil {
		return m, err
	}
	versions := make([]uint64, len(m.Media))
	for i, v := range made.Versions {
		if v.MediumId != m.Media[i].String() {
			return m, fmt.Errorf("%q was renamed during a snapshot of mirror %q: %w", v.Medium, m.Name, atoll.ErrConflict)
		}
		versions[i] = v.Number
	}
	return g.cat.UpdateMirror(ctx, m, func(m *catalog.Mirror) error {
		if err := requirePending(*m, id); err != nil {
			return err
		}
		appendSnapshot(m, versions)
		return nil
	})
}

func memo(m catalog.Mirror) string { return "of mirror " + m.Name }

// requirePending returns ErrConflict unless a snapshot is still the pending one. A change of role
// cancels any pending snapshot.
func requirePending(m catalog.Mirror, id string) error {
	if m.Pending == nil || m.Pending.ID != id {
		return fmt.Errorf("mirror %q has changed meanwhile: %w", m.Name, atoll.ErrConflict)
	}
	return nil
}

// numberOf returns the number of the medium's version that a snapshot's ID or a versionRef names, or 0.
func numberOf(m catalog.Mirror, id atoll.MediumID, ref string) uint64 {
	if text, ok := strings.CutPrefix(ref, "@"); ok {
		number, _ := strconv.ParseUint(text, 10, 64) // No version has the result of a bad number.
		return number
	}
	return m.VersionOf(m.Snapshot(ref), id)
}

// readPages opens a medium's version of a snapshot, to compare it with that of base, which may be empty.
// Either may be a versionRef.
func (g *Manager) readPages(ctx context.Context, m catalog.Mirror, index int, snapshot, base string) (*ingest.PageReader, error) {
	rec, err := g.member(ctx, m, index)
	if err != nil {
		return nil, err
	}
	number, baseNumber := numberOf(m, rec.ID, snapshot), numberOf(m, rec.ID, base)
	if number == 0 || baseNumber == 0 && base != "" {
		return nil, fmt.Errorf("mirror %q no longer has snapshot %.40q or its base: %w", m.Name, snapshot, atoll.ErrConflict)
	}
	r, err := ingest.ReadPages(ctx, g.media, rec.ID, medium.VersionSpec{Number: number}, baseNumber)
	return r, naming.Named(err, rec)
}

// GetMirrorPages implements MirrorService.
func (g *Manager) GetMirrorPages(ctx context.Context, r *atollv1.GetMirrorPagesRequest, out atollv1connect.MirrorServiceGetMirrorPagesServerStream) error {
	send := api.PageSender(ctx, out)
	m, err := g.find(ctx, r.Name, r.Id)
	if err != nil {
		return err
	}
	claim := g.opts.Memory.Share(budget.Mirrors).Claim()
	defer claim.Release()
	if err := claim.Wait(ctx, sendBytes); err != nil {
		return err
	}
	pages, err := g.readPages(ctx, m, int(r.Index), r.Snapshot, r.Base)
	if err != nil {
		return err
	}
	defer pages.Close()
	if err := send(&atollv1.GetMirrorPagesResponse{Layout: layoutMessage(pages.Layout())}); err != nil {
		return err
	}
	return sendChanges(qos.WithPacer(ctx, g.opts.Background), pages, r.Offset, send)
}

// pageSource is the part of a mediaset.PageReader that a stream needs.
type pageSource interface {
	Changes(ctx context.Context, from int64, fn func(off, n int64, hole bool) bool) error
	ReadAt(ctx context.Context, p []byte, off int64) error
}

// sendChanges sends what has changed from an offset on, in batches.
func sendChanges(ctx context.Context, pages pageSource, from int64, send func(*atollv1.GetMirrorPagesResponse) error) error {
	buf := host.Alloc(batchBytes)
	defer buf.Release()
	var extents []*atollv1.Extent
	var size int64
	flush := func(done bool) error {
		batch := &atollv1.GetMirrorPagesResponse{Extents: extents, Data: buf.Bytes()[:size], Done: done}
		extents, size = nil, 0
		if err := qos.Pace(ctx, len(batch.Data)); err != nil {
			return err
		}
		err := eachExtent(batch, func(e *atollv1.Extent, data []byte) error {
			if e.Zero {
				return nil
			}
			return pages.ReadAt(ctx, data, e.Offset)
		})
		if err != nil {
			return err
		}
		return send(batch)
	}
	var failed error
	err := pages.Changes(ctx, from, func(off, n int64, hole bool) bool {
		for n > 0 && failed == nil {
			length := n
			if !hole {
				length = min(n, batchBytes-size)
				size += length
			}
			extents = append(extents, &atollv1.Extent{Offset: off, Length: length, Zero: hole})
			off, n = off+length, n-length
			if size == batchBytes || len(extents) == batchExtents {
				failed = flush(false)
			}
		}
		return failed == nil
	})
	if err := errors.Join(err, failed); err != nil {
		return err
	}
	return flush(true)
}

// eachExtent calls fn in parallel for the extents of a valid batch, each with its part of the data.
func eachExtent(batch *atollv1.GetMirrorPagesResponse, fn func(e *atollv1.Extent, data []byte) error) error {
	var group errgroup.Group
	group.SetLimit(parallelIO)
	rest := batch.Data
	for _, e := range batch.Extents {
		var data []byte
		if !e.Zero {
			data, rest = rest[:e.Length], rest[e.Length:]
		}
		group.Go(func() error { return fn(e, data) })
	}
	return group.Wait()
}
