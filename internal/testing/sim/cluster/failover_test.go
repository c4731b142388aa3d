package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// takeoverLimit is how long clients of other servers may wait after one has failed. Status
	// must not say healthy while a client has waited longer.
	takeoverLimit = 15 * time.Second
	// statusLead is how much sooner than a client status may notice that an outage is over.
	statusLead = 5 * time.Second
)

// grayFailures leave a server running, but of little use.
var grayFailures = []fault{
	{"hung disks", func(m *machine, length time.Duration) { concurrently(m.disks, func(d *disk) { d.occupy(length) }) }},
	{"firewall", firewall},
	{"etcd unreachable", loseEtcd},
	{"only etcd reachable", func(m *machine, length time.Duration) {
		defer m.unplug()()
		time.Sleep(length)
	}},
	{"mute", func(m *machine, length time.Duration) {
		for _, other := range m.w.machines {
			defer m.w.cut(m, other)()
		}
		time.Sleep(length)
	}},
}

// failover makes one machine fail. A medium whose replicas are on different hosts must go on without it,
// unless its minimum of replicas needs that host.
func (w *world) failover() {
	w.logf("episode: failover")
	victim := pick(w, w.machines...)
	others := filter(w.gateways(), func(m *machine) bool { return m != victim })
	if len(others) == 0 {
		return
	}
	time.Sleep(3 * time.Second) // Primaries need 2 s to seal the segments of nodes that have crashed before.
	failure, needed := pick(w, w.plan.outages...), int32(2)
	if w.oneIn(2) { // Of two hosts that both run, nobody can tell which is at fault.
		failure, needed = pick(w, w.plan.grayFailures...), 3
	}
	redundant := filter(w.media, func(m *medium) bool { return m.goesOnWithout(victim, needed) })
	defer w.expectMountsToLast(redundant, victim)()
	var wg sync.WaitGroup
	defer wg.Wait()
	if slices.Contains(w.gateways(), victim) && !w.oneIn(4) { // A new primary has the most to do.
		_, _ = call(w, w.api().Volumes.MoveVolume, &atollv1.MoveVolumeRequest{Name: pick(w, w.media...).name, To: victim.name})
	}
	victim.awaitWork()
	wg.Go(func() { w.inject(failure, victim, 2*takeoverLimit) })
	concurrently(w.media, func(m *medium) {
		at, limit := pick(w, others...), w.plan.recovery
		if slices.Contains(redundant, m) {
			limit = takeoverLimit
			if m.mayHaveWriteLease(victim) { // The other mounts wait for writes that it may have reported as done (F19).
				limit += atoll.LiveMountGrace
			}
			defer w.covered("takeover")
		}
		waiting, served := context.WithCancel(w.ctx)
		defer served()
		wg.Go(func() { m.judgeStatus(waiting, at) })
		w.within(limit, "a write to "+m.name+" without "+victim.name, func() error { return m.connect(at, m.name, m.writeSome) })
	})
}

// judgeStatus asks a server for status while its client has waited too long for the medium, until waiting ends.
func (m *medium) judgeStatus(waiting context.Context, at *machine) {
	if retry.Sleep(waiting, takeoverLimit) != nil || !at.serves() {
		return
	}
	status, _ := at.process.api.Cluster.GetStatus(waiting, &atollv1.GetStatusRequest{}) // A server that does not answer claims nothing.
	if status.GetHealth() == "healthy" && retry.Sleep(waiting, statusLead) == nil {
		m.w.failf("status at %v says healthy, but its client has waited for %s for %v", at, m.name, takeoverLimit)
	}
}

// outliveLease stops the clock of a primary that goes on writing, so that only the nodes' fences stop it.
// Its reads may be stale then, and so may deletions of what seems absent; its client makes neither.
func (w *world) outliveLease() {
	w.logf("episode: stopped clock")
	m, victim := pick(w, w.media...), pick(w, w.gateways()...)
	others := filter(w.gateways(), func(other *machine) bool { return other != victim })
	if len(others) == 0 || !slices.Contains([]*kind{writethrough, database, bucket}, m.kind) {
		return
	}
	concurrently(w.media, (*medium).pause)
	_, _ = call(w, w.api().Volumes.MoveVolume, &atollv1.MoveVolumeRequest{Name: m.name, To: victim.name})
	ctx, cancel := context.WithCancel(w.ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		_ = m.connect(victim, m.name, func(c connection) (err error) {
			for err == nil && retry.Sleep(ctx, w.between(10*time.Millisecond, 200*time.Millisecond)) == nil {
				err = m.write(c, w.rng.IntN(m.registers), 1, w.nextID())
			}
			return err
		})
	})
	time.Sleep(time.Second)
	wg.Go(func() { // A client of another server asks for a new primary, whose fences must outlast a power cut.
		time.Sleep(4 * time.Second)
		_ = m.connect(pick(w, others...), m.name, m.readSome)
		if w.oneIn(2) {
			concurrently(others, func(other *machine) { other.keepDown(other.cutPower, time.Millisecond) })
		}
	})
	w.inject(fault{"stopped clock", stopClock}, victim, takeoverLimit)
}
