package quota

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// A writer without space waits for what any medium of the cluster can free (E4). Open media
// report through their server's record; a medium that is closed with garbage leaves a
// record of its own, and the leader opens it when space is short.

const (
	// spaceEvery is how often a server reports its media's space while that is short, and spaceEverySlow how
	// often otherwise. spaceStep is the smallest change that is reported.
	spaceEvery     = time.Second
	spaceEverySlow = 3 * time.Second
	spaceStep      = 1 << 20
	// comingAge is how long Coming caches the catalog's answer for waiting writers.
	comingAge = 100 * time.Millisecond
	// GarbageBytes is how much garbage, over all replicas, makes it worth opening a closed medium.
	GarbageBytes = 2 << 20
	// deletingPage is how many removed media Coming searches for one that is being deleted.
	deletingPage = 32
)

// clusterSpace is a server's view of reclaim outside its own pool.
type clusterSpace struct {
	cat     *catalog.Catalog
	session func() *catalog.Session
	closed  atomic.Int64  // closed is the garbage of closed media. It is 0 unless this server leads.
	asking  chan struct{} // asking is the lock for the fields below.
	asked   time.Time
	bytes   int64 // bytes is the garbage of closed media.
	more    bool  // A medium is being deleted.
}

var _ volume.Remote = (*clusterSpace)(nil)

// Reclaimable implements volume.Remote.
func (c *clusterSpace) Reclaimable() int64 { return c.others().Reclaimable + c.closed.Load() }

// others sums up what the other servers report.
func (c *clusterSpace) others() (sum catalog.ProcessSpace) {
	self := c.session().ID()
	for id, p := range c.cat.State().Processes {
		if id != self {
			sum.Reclaimable += p.Space.Reclaimable
			sum.Coming, sum.Pending = sum.Coming+p.Space.Coming, sum.Pending || p.Space.Pending
		}
	}
	return sum
}

// Coming implements volume.Remote. If the catalog does not answer, it uses the previous answer.
func (c *clusterSpace) Coming(ctx context.Context) (bytes int64, unknown bool) {
	select {
	case c.asking <- struct{}{}:
		defer func() { <-c.asking }()
	case <-ctx.Done():
		return 0, false
	}
	if time.Since(c.asked) > comingAge {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if closed, err := c.cat.Garbage(ctx); err == nil {
			c.bytes = SumOf(closed)
		}
		if media, err := c.cat.Deleting(ctx, 0, deletingPage); err == nil {
			c.more = slices.ContainsFunc(media, func(m catalog.Medium) bool { return m.State == catalog.MediumDeleting })
		}
		c.asked = time.Now()
	}
	others := c.others()
	return c.bytes + others.Coming, c.more || others.Pending
}

// SumOf adds up the garbage of media.
func SumOf(garbage map[atoll.MediumID]int64) (sum int64) {
	for _, n := range garbage {
		sum += n
	}
	return sum
}

// ShortOfSpace reports whether media with the default number of replicas are close to being refused,
// in the cluster or in a disk class.
func (s *Service) ShortOfSpace() bool {
	for _, list := range s.opts.Nodes.SpaceGroups(s.opts.Nodes.Space()) {
		if n := list[min(len(list), 3)-1]; n.Free < n.Total/50+2*atoll.SegmentFor(n.Total).Bytes() {
			return true
		}
	}
	return false
}

// ReportSpace keeps the server's record up to date, and has idle media reclaim.
func (s *Service) ReportSpace(ctx context.Context) {
	last := time.Now()
	for range retry.Every(ctx, spaceEvery) {
		s.pool.Maintain()
		use, short := s.pool.Use(), s.ShortOfSpace()
		now := catalog.ProcessSpace{Open: use.Open, Reclaimable: use.Reclaimable + s.space.closed.Load()}
		if short {
			now.Coming, now.Pending = use.Coming, use.Pending > 0
		}
		if !spaceChanged(s.opts.Session().Process().Space, now) || !short && time.Since(last) < spaceEverySlow {
			continue
		}
		last = time.Now()
		if err := s.opts.Session().SetSpace(ctx, now); err != nil && ctx.Err() == nil {
			s.opts.Log.Debug("space not reported", "err", err)
		}
	}
}

// spaceChanged reports whether a report differs enough from the last one to be sent.
func spaceChanged(old, now catalog.ProcessSpace) bool {
	differs := func(a, b int64) bool { return max(a-b, b-a) >= spaceStep || b == 0 && a != 0 }
	return differs(old.Open, now.Open) || differs(old.Reclaimable, now.Reclaimable) || differs(old.Coming, now.Coming) || old.Pending != now.Pending
}

// SetClosedGarbage records how many bytes the cluster's closed media could free. Only the leader
// counts them; other servers say 0.
func (s *Service) SetClosedGarbage(bytes int64) { s.space.closed.Store(bytes) }
