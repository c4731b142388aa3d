package service

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// minScrubInterval is the shortest time between two scrubs of a store.
const minScrubInterval = time.Minute

func (svc *remoteService) SetRemoteScrub(ctx context.Context, q *atollv1.SetRemoteScrubRequest) (*atollv1.RemoteScrub, error) {
	r, err := findRemote(ctx, svc.cat, q.Name)
	switch {
	case err != nil:
	case !r.IsStore():
		err = fmt.Errorf("remote %q is a cluster, not a store: %w", q.Name, atoll.ErrInvalid)
	case q.Interval != nil && q.Interval.AsDuration() < minScrubInterval:
		err = fmt.Errorf("scrubs must be at least %s apart: %w", atoll.FormatDuration(minScrubInterval), atoll.ErrInvalid)
	case q.GetPercent() < 0 || q.GetPercent() > 100:
		err = fmt.Errorf("a scrub reads 0 to 100 percent of the data: %w", atoll.ErrInvalid)
	}
	if err != nil {
		return nil, err
	}
	r, err = svc.cat.UpdateRemote(ctx, q.Name, func(r *catalog.Remote) {
		s := &r.Scrub
		s.Interval, s.Percent, _ = r.ScrubSchedule()
		s.Off = q.Off
		if q.Interval != nil {
			s.Interval = q.Interval.AsDuration()
		}
		if q.Percent != nil {
			s.Percent = int(q.GetPercent())
		}
		if q.Now {
			s.Started = time.Unix(0, 0).UTC()
		}
	})
	if err != nil {
		return nil, err
	}
	return scrubMessage(r), nil
}

func scrubMessage(r catalog.Remote) *atollv1.RemoteScrub {
	if !r.IsStore() {
		return nil
	}
	interval, percent, on := r.ScrubSchedule()
	out := &atollv1.RemoteScrub{
		Off: !on, Interval: durationpb.New(interval), Percent: int32(percent), Error: r.Scrub.Error,
	}
	if !r.Scrub.Ended.IsZero() {
		out.Verified = timestamppb.New(r.Scrub.Ended)
	}
	return out
}

// listUnfinished returns the unfinished copies in a store, or those that were begun under a name.
func (svc *remoteService) listUnfinished(ctx context.Context, remote, name string) (out []*atollv1.Copy, err error) {
	store, err := openStore(ctx, svc.cat, remote, false)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	copies, err := store.UnfinishedCopies(ctx)
	for _, c := range copies {
		if (name == "" || name == c.Meta.Name) && len(out) < maxListedCopies {
			m := copyMessage(c)
			m.Finished, m.Damaged = nil, c.Damaged
			out = append(out, m)
		}
	}
	return out, err
}
