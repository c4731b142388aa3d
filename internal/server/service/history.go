package service

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/history"
)

// historyPeers is how many other servers are asked to fill a gap in the history.
const historyPeers = 3

func (svc *insightService) GetHistory(ctx context.Context, r *atollv1.GetHistoryRequest) (*atollv1.GetHistoryResponse, error) {
	span := time.Hour
	if r.Range != nil {
		span = r.Range.AsDuration()
	}
	if span <= 0 || span > history.Keep {
		return nil, fmt.Errorf("history of %v: want more than 0 and at most 24h: %w", span, atoll.ErrInvalid)
	}
	now := time.Now()
	points, step := svc.history.Points(ctx, now, span)
	out := &atollv1.GetHistoryResponse{From: timestamppb.New(now.Add(-span)), To: timestamppb.New(now), Step: durationpb.New(step)}
	for _, p := range points {
		out.Points = append(out.Points, &atollv1.HistoryPoint{
			Time: timestamppb.New(time.UnixMilli(p.Time)), Seconds: p.Covered.Seconds(), ReadBytes: p.ReadBytes, WrittenBytes: p.WrittenBytes,
			Reads: operationsMessage(p.Reads), Writes: operationsMessage(p.Writes), Flushes: operationsMessage(p.Flushes),
			Files: operationsMessage(p.Files), Commands: operationsMessage(p.Commands),
			RawTotalBytes: p.Total, RawUsedBytes: p.Used, RawReclaimableBytes: p.Reclaimable,
		})
	}
	return out, nil
}

func operationsMessage(o catalog.Operations) *atollv1.HistoryOperations {
	if o == (catalog.Operations{}) {
		return nil
	}
	return &atollv1.HistoryOperations{Count: o.Count, Seconds: o.Took.Seconds()}
}

func (svc *insightService) GetHistorySamples(_ context.Context, r *atollv1.GetHistorySamplesRequest) (*atollv1.GetHistorySamplesResponse, error) {
	return &atollv1.GetHistorySamplesResponse{Samples: svc.history.Samples(r.From.AsTime())}, nil
}

// recordedCluster implements history.Cluster.
type recordedCluster struct{ svc *insightService }

func (c recordedCluster) State() (*catalog.State, bool) {
	return c.svc.cat.State(), c.svc.session().Valid()
}

func (c recordedCluster) Publish(ctx context.Context) (err error) {
	a := c.svc.stats.Activity()
	if a.Commands, err = c.svc.redis.Commands(ctx); err != nil || a == c.svc.session().Process().Activity {
		return err
	}
	return c.svc.session().SetActivity(ctx, a)
}

// Fetch asks the servers that have run longest, those of this release first.
func (c recordedCluster) Fetch(ctx context.Context, from time.Time) (answers [][]byte) {
	asked := slices.SortedFunc(maps.Values(c.svc.cat.State().Processes), func(p, q catalog.Process) int { return p.Started.Compare(q.Started) })
	asked = slices.DeleteFunc(asked, func(p catalog.Process) bool { return p.ID == c.svc.session().ID() })
	same := slices.DeleteFunc(slices.Clone(asked), func(p catalog.Process) bool { return p.Version != c.svc.version })
	asked = append(same, slices.DeleteFunc(asked, func(p catalog.Process) bool { return p.Version == c.svc.version })...)
	asked = asked[:min(len(asked), historyPeers)]
	var mu sync.Mutex
	err := c.svc.router.Others(ctx, func(p catalog.Process, client *api.Client) error {
		if !slices.ContainsFunc(asked, func(q catalog.Process) bool { return q.ID == p.ID }) {
			return nil
		}
		r, err := client.Insight.GetHistorySamples(api.Forwarding(ctx), &atollv1.GetHistorySamplesRequest{From: timestamppb.New(from)})
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		answers = append(answers, r.Samples)
		return nil
	})
	if err != nil {
		c.svc.log.Debug("history of some servers not known", "err", err)
	}
	return answers
}
