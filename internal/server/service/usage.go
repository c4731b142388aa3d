package service

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

const (
	// countWait bounds a call of CountMedia.
	countWait = 2 * time.Second
	// countParallel is how many media one call of CountMedia has open at a time.
	countParallel = 4
)

// visibleSize is the size of a volume. File systems and databases have none: theirs only bounds addresses.
func visibleSize(m catalog.Medium) int64 {
	if m.Kind != catalog.KindVolume {
		return 0
	}
	return m.Size
}

func addSummary(v *atollv1.Volume, s catalog.Summary) {
	v.MappedBytes, v.Versions = proto.Int64(s.Mapped), proto.Int32(int32(s.Versions))
	v.Last, v.Release = proto.Uint64(s.Last), proto.Uint64(s.Release)
	addClassSummary(v, s.Classes)
	v.Compression = compressionMessage(v.Compress, s.Compression)
}

// addHead fills in a medium's primary or, if it is idle, the figures that its head has.
func (b *Backend) addHead(v *atollv1.Volume, h catalog.Head) {
	v.ServedBy, v.Server = b.servedBy(h)
	if !v.Open {
		b.addIdleHealth(v, h)
	}
	switch {
	case v.Open:
	case h.Summary != nil:
		addSummary(v, *h.Summary)
	case h.Epoch == 0: // The medium was never opened.
		addSummary(v, catalog.Summary{})
		if v.Parent != "" {
			v.MappedBytes = nil // A clone starts with its parent's data.
		}
	}
}

// addEntryUsage fills in the usage of the media in a page of a directory. out describes list.
func (b *Backend) addEntryUsage(ctx context.Context, g localState, page *atollv1.ListDirectoryRequest, list []catalog.Entry, out []*atollv1.Entry) error {
	var media []*atollv1.Volume
	var entries []*atollv1.Entry
	for i, e := range list {
		if e.Medium != nil {
			media, entries = append(media, b.describeAt(g, *e.Medium)), append(entries, out[i])
		}
	}
	if err := b.addHeads(ctx, media); err != nil {
		return err
	}
	b.addRemoteUsage(ctx, media, func(ctx context.Context, c *api.Client) (remote []*atollv1.Volume, err error) {
		r, err := c.Names.ListDirectory(ctx, page)
		if err != nil {
			return nil, err
		}
		for _, e := range r.Entries {
			v := &atollv1.Volume{Id: e.Id, Open: true, MappedBytes: e.MappedBytes, Versions: e.Versions, Health: e.Health}
			if e.InUse {
				v.Connections = 1
			}
			remote = append(remote, v)
		}
		return remote, nil
	})
	for i, v := range media {
		e := entries[i]
		e.MappedBytes, e.Versions, e.Server, e.InUse = v.MappedBytes, v.Versions, v.Server, v.Connections > 0
		e.Health = v.Health
	}
	return nil
}

// CountMedia implements api.Backend. An open that outlasts the call goes on, and serves the next listing.
func (b *Backend) CountMedia(ctx context.Context, r *atollv1.CountMediaRequest) (*atollv1.CountMediaResponse, error) {
	if len(r.Names) > maxPage {
		return nil, fmt.Errorf("count %d media: want at most %d: %w", len(r.Names), maxPage, atoll.ErrTooLarge)
	}
	ctx, cancel := context.WithTimeout(ctx, countWait)
	defer cancel()
	names, counted := make(chan string, len(r.Names)), make(chan *atollv1.Volume, len(r.Names))
	for _, name := range r.Names {
		names <- name
	}
	close(names)
	for range countParallel {
		b.wg.Go(func() {
			for name := range names {
				if ctx.Err() != nil {
					return
				}
				v, err := b.countMedium(ctx, name)
				if err != nil {
					b.log.Debug("medium not counted", "name", name, "err", err)
				}
				counted <- v
			}
		})
	}
	out := &atollv1.CountMediaResponse{}
	for range r.Names {
		select {
		case v := <-counted:
			if v != nil {
				out.Volumes = append(out.Volumes, v)
			}
		case <-ctx.Done():
			return out, nil
		}
	}
	return out, nil
}

// countMedium describes one of the caller's media with its figures. If it is idle and has none, it
// is opened and closed. Without figures the result is nil.
func (b *Backend) countMedium(ctx context.Context, name string) (*atollv1.Volume, error) {
	rec, err := b.cat.MediumByName(ctx, name)
	who := auth.Caller(ctx)
	if err == nil && !who.May(auth.Read, rec.Owner) {
		who, err = b.logins.WithGrants(ctx, who)
	}
	if err != nil || !who.Can(auth.Read, auth.MediumObject(rec)) {
		return nil, err
	}
	h, err := b.cat.Head(ctx, rec.ID)
	if err != nil {
		return nil, err
	}
	v := b.describeAt(localState{}, rec)
	b.addHead(v, h)
	if v.MappedBytes == nil && v.ServedBy == "" && b.mayOpenToCount() {
		err = b.volumes.Borrow(ctx, rec, countWait, func(_ context.Context, o *mediaset.Handle) error {
			addSummary(v, o.Summary())
			return nil
		})
	}
	if v.MappedBytes == nil {
		return nil, err
	}
	return v, nil
}

// mayOpenToCount reports whether this server may open a medium only for its figures. On a degraded
// cluster that could hang, or report an unused medium as down.
func (b *Backend) mayOpenToCount() bool {
	for _, n := range b.cat.State().Nodes {
		if n.State != catalog.NodeRemoved && (!n.Up || n.Report.Silent) {
			return false
		}
	}
	return b.opts.Gateway && len(b.volumes.MediaProblems()) == 0 && !b.opts.Quotas.ShortOfSpace()
}
