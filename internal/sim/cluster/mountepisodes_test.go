package cluster

import (
	"errors"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
)

// crashOthers lets all machines but one crash and restart, also during each other's recovery and for a long time.
// The mounts of that one must last.
func (w *world) crashOthers() {
	w.logf("episode: crashes of other machines")
	survivor := pick(w, w.gateways()...)
	others := filter(w.machines, func(m *machine) bool { return m != survivor })
	if len(others) == 0 {
		return
	}
	defer w.expectMountsToLast(w.media, others...)()
	concurrently(subset(w, others), func(m *machine) {
		for range 1 + w.rng.IntN(3) {
			time.Sleep(w.between(100*time.Millisecond, 10*time.Second))
			m.awaitWork()
			w.inject(pick(w, killFault, powerFault, restartFault), m, w.between(100*time.Millisecond, pick(w, 10*time.Second, 10*time.Minute)))
		}
	})
	w.within(w.plan.recovery, "all servers start", w.allServe)
	concurrently(w.media, (*medium).pause)
	concurrently(w.media, (*medium).checkMounts)
}

// mountExclusively takes an exclusive mount through a crash of another machine. It must last, and keep other mounts out.
func (w *world) mountExclusively() {
	w.logf("episode: exclusive mount")
	i := slices.IndexFunc(w.media, func(m *medium) bool { return len(w.mountsOf(m.name)) > 0 })
	if i < 0 {
		return
	}
	m, at := w.media[i], pick(w, w.gateways()...)
	m.pause()
	w.unmountAll(m.name)
	p := at.newMountPoint(m.name)
	p.flags = "exclusive"
	w.within(w.plan.recovery, "an exclusive mount", func() error { return p.mount(w.ctx) })
	p.mustLast = p.kernel
	w.must("a write on an exclusive mount", m.writeSome(p))
	if victim := pick(w, w.machines...); victim != at {
		w.inject(pick(w, killFault, restartFault), victim, w.between(100*time.Millisecond, 20*time.Second))
		w.within(w.plan.recovery, "all servers start", w.allServe)
	}
	m.checkMounts()
	second := pick(w, w.gateways()...).newMountPoint(m.name)
	second.retired = true
	w.within(statusLag, "the refusal of a second mount", func() error {
		err := second.mount(w.ctx)
		if err == nil {
			w.failf("%s is mounted beside its exclusive mount", m.name)
		}
		if errors.Is(err, atoll.ErrReadOnly) {
			return nil
		}
		return err
	})
	p.retired = true
	p.unmount()
	w.covered("exclusive mount")
}
