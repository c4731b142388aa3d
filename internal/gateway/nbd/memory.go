package nbd

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/base/budget"
)

const (
	// uncountedBytes is how much a connection may have in flight without the server's budget: 32
	// requests of 4 KiB with their requestCost. So small requests never wait for other clients.
	uncountedBytes = 256 << 10
	// chunkedCost is the cost up to which requests are granted memory together, uncountedBytes at a time, so that they
	// seldom take the locks that all connections share.
	chunkedCost = 32<<10 + requestCost
)

// clients is the connections that draw on one share of the budget.
type clients struct {
	share *budget.Share
	young atomic.Pointer[cohort] // New grants join this cohort. join creates the first.

	mu struct {
		sync.Mutex // The lock is never held across I/O.
		quotas     map[Device]*quota
		cohorts    []*cohort // These cohorts are older than young.
		looked     time.Time // The last of them ended at this time.
	}
}

// quota keeps the connections of one device to three quarters of a share, or to one larger
// request. So a device that is slow or hangs leaves the rest, and the overdraft, to the others.
type quota struct {
	*semaphore.Weighted
	size   int64
	bypass *semaphore.Weighted // bypass has a capacity of bypassBytes.
	conns  int                 // clients.mu guards this field.
}

// join returns the quota of a device, nil if there is no budget. The caller must call leave later.
func (cs *clients) join(dev Device) *quota {
	if cs.share == nil {
		return nil
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	q := cs.mu.quotas[dev]
	if q == nil {
		size := cs.share.Ceiling() / 4 * 3
		q = &quota{Weighted: semaphore.NewWeighted(size), size: size, bypass: semaphore.NewWeighted(bypassBytes)}
		if cs.mu.quotas == nil {
			cs.mu.quotas = map[Device]*quota{}
			cs.young.Store(&cohort{})
		}
		cs.mu.quotas[dev] = q
	}
	q.conns++
	return q
}

func (cs *clients) leave(dev Device) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if q := cs.mu.quotas[dev]; q != nil {
		q.conns--
		if q.conns == 0 {
			delete(cs.mu.quotas, dev)
		}
	}
}

// grant is memory of the budget for one request, or for several small ones of a connection.
// The last of them to end gives it back.
type grant struct {
	claim  budget.Claim
	quota  *quota
	weight int64 // The grant holds this much of quota.
	left   int64 // These bytes remain for further requests. Only the reader uses the field.
	users  atomic.Int32

	cohort   *cohort
	bypassed bool // If set, the grant holds part of the quota's bypass.
}

// join adds a request if the grant, which may be nil, is still held and has enough left.
func (g *grant) join(cost int64) bool {
	if g == nil || g.left < cost {
		return false
	}
	for n := g.users.Load(); n > 0; n = g.users.Load() {
		if g.users.CompareAndSwap(n, n+1) {
			g.left -= cost
			return true
		}
	}
	return false
}

// leave ends a request's use of the grant, which may be nil.
func (g *grant) leave() {
	if g != nil && g.users.Add(-1) == 0 {
		n := g.claim.Held()
		g.cohort.held.Add(-n)
		g.claim.Release()
		if g.bypassed {
			g.quota.bypass.Release(min(n, bypassBytes))
		}
		g.quota.Release(g.weight)
	}
}

// try takes n bytes if they are spare, so that they may be held during a wait for the throttle.
func (g *grant) try(n int64) bool {
	if !g.quota.TryAcquire(g.weight) {
		return false
	}
	if !g.claim.TrySpare(n) {
		g.quota.Release(g.weight)
		return false
	}
	return true
}

// stall records when a connection was first seen waiting for its client.
type stall struct {
	since    time.Time
	progress uint64
}

// reserve waits until r fits into the limits of the connection, the device and the server. A
// request is never refused for lack of memory, which a guest would take for a broken disk. The
// error ends the stream.
func (c *conn) reserve(r *request) error {
	if !c.budget.try(r.cost) {
		c.flushReplies() // Unsent replies hold budget.
		if err := c.budget.acquire(c.ctx, r.cost); err != nil {
			return err
		}
	}
	if c.quota == nil || r.into != nil || r.code != 0 || c.budget.used.Load() <= uncountedBytes {
		return nil
	}
	if c.chunk.join(r.cost) {
		r.grant = c.chunk
		return nil
	}
	share, n := c.clients.share, r.cost
	if n <= chunkedCost {
		n = uncountedBytes
	}
	// Bytes weigh more while the share is below its ceiling.
	weight := int64(float64(n) * float64(share.Ceiling()) / float64(share.Limit()))
	g := &grant{claim: share.Claim(), quota: c.quota, weight: min(weight, c.quota.size), left: n - r.cost}
	if !g.try(n) {
		c.flushReplies()
		if err := c.awaitMemory(r, g, n); err != nil {
			c.budget.release(r.cost)
			return err
		}
	}
	g.cohort = c.clients.young.Load()
	g.cohort.held.Add(n)
	g.users.Store(1)
	r.grant = g
	if g.left > 0 {
		c.chunk = g
	}
	return nil
}

// awaitMemory gets n bytes for g. Memory is short, so r passes the throttle before it holds any.
func (c *conn) awaitMemory(r *request, g *grant, n int64) error {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	watch := time.AfterFunc(hurryGrace, func() {
		c.watchWait(ctx)
		cancel()
	})
	defer watch.Stop()
	if err := c.admit(ctx, r); err != nil {
		return err
	}
	r.admitted = true
	c.overQuota.Store(true)
	err := g.quota.Acquire(ctx, g.weight)
	c.overQuota.Store(false)
	if err != nil {
		return err
	}
	if err := c.awaitShare(ctx, g, n); err != nil {
		g.quota.Release(g.weight)
		return err
	}
	g.claim.Set(n)
	return nil
}

// watchWait runs while the reader waits for memory, and so cannot see the end of the stream. It
// returns when ctx ends, or the client has left and its requests have had their grace. Meanwhile
// it evicts the stalled clients that hold the device's quota.
func (c *conn) watchWait(ctx context.Context) {
	tick := time.NewTicker(hurryGrace)
	defer tick.Stop()
	for gone, evicted := time.Duration(0), time.Now(); ; {
		if c.raw.left() {
			gone += hurryGrace
			if gone >= c.s.o.Grace || len(c.hurried) > 0 {
				return
			}
		}
		if c.overQuota.Load() && time.Since(evicted) >= time.Second {
			c.s.evictStalled(c.clients, c.opened)
			evicted = time.Now()
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// evictStalled disconnects clients that hold memory which others wait for, and neither send the rest of a request nor
// take their replies. It looks at the clients of dev, or at all if dev is nil.
func (s *Server) evictStalled(of *clients, dev Device) {
	for _, c := range s.list() {
		c.mu.Lock()
		holds := c.clients == of && (dev == nil || c.mu.dev == dev)
		c.mu.Unlock()
		if holds && c.stalled(time.Now()) {
			s.o.Log.Warn("client disconnected: it was stalled while others waited for its memory", "peer", c.peer)
			_ = c.raw.Close() // The connection is discarded either way.
		}
	}
}

// stalled is called now and then, and reports whether nothing has moved for budget.StallTime.
func (c *conn) stalled(now time.Time) bool {
	c.out.mu.Lock()
	blocked := c.out.mu.writing || c.receiving.Load()
	c.out.mu.Unlock()
	progress := c.in.moved.Load() + c.out.moved.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	switch seen := &c.mu.stall; {
	case !blocked || c.budget.used.Load() <= uncountedBytes:
		*seen = stall{}
	case seen.since.IsZero() || seen.progress != progress:
		*seen = stall{now, progress}
	default:
		return now.Sub(seen.since) >= budget.StallTime
	}
	return false
}
