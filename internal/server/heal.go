package server

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/storage/heal"
)

// startHealer has this process's nodes join and leave copysets as the catalog
// says.
func (s *Server) startHealer(_, _ context.Context) error {
	if !s.cfg.has("node") {
		return nil
	}
	h := heal.Open(heal.Options{
		Catalog: s.cat, Nodes: s.nodes, Local: s.disks.Local, Media: settling{s}, Rate: s.cfg.RepairRate, Users: s.users, ScrubRate: s.cfg.ScrubRate, ScrubEvery: max(s.cfg.ScrubEvery, 1), Grace: max(s.cfg.EvictAfter, 1),
		Sweep: min(max(s.cfg.EvictAfter/4, 100*time.Millisecond), sweepMost), Log: s.log, Metrics: s.metrics.heal,
		Sealed: settling{s}.sealed,
	})
	s.disks.SetHealer(h)
	s.onStop(h.Close)
	s.onStop(s.control.Manage.Records.StartLogRetries())
	return nil
}

// sweepMost is the longest time between looks for copies to evict.
const sweepMost = time.Minute

// settling settles media for the controller and the healer.
type settling struct{ s *Server }

// Lengths implements heal.Media.
func (m settling) Lengths(ctx context.Context, id atoll.MediumID, segs []atoll.SegmentID) (map[atoll.SegmentID]atoll.BlockNo, error) {
	return medium.RecordedLengths(ctx, medium.Options{Catalog: m.s.cat, Nodes: m.s.nodes}, id, segs)
}

func (m settling) sealed(ctx context.Context, id atoll.MediumID) ([]catalog.Sealed, error) {
	return medium.RecordedSegments(ctx, medium.Options{Catalog: m.s.cat, Nodes: m.s.nodes}, id)
}

// Settle implements controller.Media and heal.Media.
func (m settling) Settle(ctx context.Context, id atoll.MediumID) error {
	left, err := medium.Settle(ctx, medium.Options{
		Catalog: m.s.cat, Nodes: m.s.nodes, Session: m.s.session(), Log: m.s.log, Metrics: m.s.metrics.medium, Streams: m.s.metrics.stream,
	}, id)
	if left > 0 {
		if rec, err := m.s.cat.Medium(ctx, id); err == nil {
			mediaset.RecordIncomplete(ctx, m.s.cat, m.s.session(), m.s.log, rec)
		}
	}
	return err
}
