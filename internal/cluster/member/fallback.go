package member

import (
	"context"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/periodic"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog/kv"
)

// An interval and two failed probes take about 1 s. A session stays valid for at least 1.6 s
// after a cut, so it is normally not even suspended.
const (
	probeEvery    = 250 * time.Millisecond
	probeTimeout  = 400 * time.Millisecond
	searchTimeout = 1500 * time.Millisecond
	// probesToReturn is how many probes in a row must succeed before a fallback ends.
	probesToReturn = 8
	// fallbackDrain is how long the requests on a fallback that has ended may take.
	fallbackDrain = 2 * time.Second
)

// ProblemCutOff is the code of the problem that a controller reports while it has a Fallback.
const ProblemCutOff = "controller-cut-off"

// FollowQuorum sends this server's catalog requests, watches and lease renewals to another
// controller whenever that one has a quorum and its own etcd member has none. It must be
// called after the first session is open, and works until CloseCatalog. While idle returns true,
// the session's renewals stand in for probes.
func (s *Membership) FollowQuorum(idle func() bool) {
	f := &fallback{s: s, idle: idle}
	stop := periodic.Tick(probeEvery, f.step)
	stopChecks := periodic.Tick(supersededEvery, s.CheckSuperseded)
	stopWatching := s.watchController()
	s.stopFallback = func() {
		stop()
		stopChecks()
		stopWatching()
		if q := s.etcdAccess.fallback.Swap(nil); q != nil {
			s.etcdAccess.route.Use(s.etcdAccess.way)
			q.close()
		}
		f.draining.Wait()
	}
}

// Fallback returns the address of the controller that this server uses in place of its own
// etcd member, and since when. The address is empty if there is none.
func (s *Membership) Fallback() (addr string, since time.Time) {
	if q := s.etcdAccess.fallback.Load(); q != nil && s.etcdAccess.member() != nil {
		return q.addr, q.found
	}
	return "", time.Time{}
}

// fallback is the state of FollowQuorum. One goroutine uses it.
type fallback struct {
	s         *Membership
	idle      func() bool
	successes int // successes counts consecutive good probes of the usual connection.
	draining  sync.WaitGroup
}

func (f *fallback) step(ctx context.Context) {
	s, o := f.s, f.s.etcdAccess
	current, etcd := o.fallback.Load(), o.member()
	// A server with a tunnel to every controller already fails over among them.
	if current == nil && len(s.home.otherKnown(s.cfg)) <= len(o.tunnels()) {
		return
	}
	if current == nil && f.idle() && f.renewsOnTime(ctx) {
		return
	}
	if responds(ctx, o.way) {
		f.successes++
		if current != nil && (f.successes >= probesToReturn || !responds(ctx, current.store)) {
			f.use(ctx, nil)
		}
		return
	}
	f.successes = 0
	if current != nil && responds(ctx, current.store) {
		return
	}
	q := s.home.findQuorum(ctx, s.cfg, searchTimeout)
	switch {
	case q == nil:
	case responds(ctx, o.way): // An election has ended meanwhile.
		q.close()
	case etcd != nil && !q.listsUs:
		q.close()
		if err := s.stepDown(ctx, etcd, q.addr); err != nil && ctx.Err() == nil {
			s.log.Warn("controller role not given up cleanly", "err", err)
		}
	default:
		f.use(ctx, q)
	}
}

// renewsOnTime reports whether the session's renewal, which makes the same requests as a probe, is not overdue. It waits
// for one that is overdue before the next step, so that the probes start no later in the lease than they would otherwise.
func (f *fallback) renewsOnTime(ctx context.Context) bool {
	const overdue = atoll.RenewEvery + probeEvery/2
	session := f.s.session()
	left := overdue - session.SinceRenewal()
	if left > 0 && left < probeEvery {
		_ = retry.Sleep(ctx, left) // The caller's probe ends with ctx too.
	}
	return session.SinceRenewal() < overdue
}

// use routes requests to q, or over the usual connection if q is nil.
func (f *fallback) use(ctx context.Context, q *quorumMember) {
	o := f.s.etcdAccess
	if q == nil {
		o.route.Redirect(o.way)
		f.s.log.Info("the usual etcd member answers again")
	} else {
		o.route.Redirect(q.store)
		f.s.log.Warn("the usual etcd member does not answer; using another controller's", "controller", q.addr)
	}
	if old := o.fallback.Swap(q); old != nil {
		f.draining.Go(func() {
			_ = retry.Sleep(ctx, fallbackDrain)
			old.close()
		})
	}
}

func responds(ctx context.Context, store kv.KV) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return kv.Probe(ctx, store) == nil
}
