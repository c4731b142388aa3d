package service

import (
	"context"
	"fmt"
	"time"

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

// CountMedia serves the API call. An open that outlasts the call goes on, and serves the next listing.
func (svc *volumeService) CountMedia(ctx context.Context, r *atollv1.CountMediaRequest) (*atollv1.CountMediaResponse, error) {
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
		svc.wg.Go(func() {
			for name := range names {
				if ctx.Err() != nil {
					return
				}
				v, err := svc.countMedium(ctx, name)
				if err != nil {
					svc.log.Debug("medium not counted", "name", name, "err", err)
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
func (svc *volumeService) countMedium(ctx context.Context, name string) (*atollv1.Volume, error) {
	rec, err := svc.cat.MediumByName(ctx, name)
	who := auth.Caller(ctx)
	if err == nil && !who.May(auth.Read, rec.Owner) {
		who, err = svc.logins.WithGrants(ctx, who)
	}
	if err != nil || !who.Can(auth.Read, auth.MediumObject(rec)) {
		return nil, err
	}
	h, err := svc.cat.Head(ctx, rec.ID)
	if err != nil {
		return nil, err
	}
	v := svc.describer.describeAt(localState{}, rec)
	svc.describer.addHead(v, h)
	if v.MappedBytes == nil && v.ServedBy == "" && svc.mayOpenToCount() {
		err = svc.media.Borrow(ctx, rec, countWait, func(_ context.Context, o *mediaset.Handle) error {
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
func (svc *volumeService) mayOpenToCount() bool {
	for _, n := range svc.cat.State().Nodes {
		if n.State != catalog.NodeRemoved && (!n.Up || n.Report.Silent) {
			return false
		}
	}
	return svc.isGateway && len(svc.media.MediaProblems()) == 0 && !svc.quotas.ShortOfSpace()
}
