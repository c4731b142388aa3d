package cluster

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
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

// delayMount kills a primary, often during a snapshot, while a mount elsewhere has an unsynced write. That mount must
// last, although it cannot reach the successor for some seconds.
func (w *world) delayMount() {
	w.logf("episode: late mount")
	media, gateways := filter(w.media, func(m *medium) bool { return m.kind == fileSystem }), w.gateways()
	if len(media) == 0 || len(gateways) < 2 {
		return
	}
	m, late := pick(w, media...), pick(w, gateways...)
	victim, p := pick(w, filter(gateways, func(m *machine) bool { return m != late })...), late.newMountPoint(m.name)
	p.clients++
	defer p.Close()
	w.within(w.plan.recovery, "a mount", func() error { return p.mount(w.ctx) })
	_, err := call(w, w.api().Volumes.MoveVolume, &atollv1.MoveVolumeRequest{Name: m.name, To: victim.name, Force: true})
	if err != nil {
		return
	}
	time.Sleep(time.Second)
	defer w.expectMountsToLast([]*medium{m}, victim)()
	w.must("an unsynced write", p.kernel.run(func(k *kernel) error {
		f, err := k.top().open("unsynced", true)
		if err != nil {
			return err
		}
		defer f.close()
		return f.write([]byte("x"))
	}))
	var wg sync.WaitGroup
	if w.oneIn(2) {
		wg.Go(func() { _, _ = m.newVersion() })
		time.Sleep(w.between(time.Millisecond, 100*time.Millisecond))
	}
	wg.Go(func() { w.inject(killFault, victim, w.between(100*time.Millisecond, 20*time.Second)) })
	heal := late.unplug()
	time.Sleep(w.between(5*time.Second, 9*time.Second))
	heal()
	wg.Wait()
	w.within(w.plan.recovery, "all servers start", w.allServe)
	m.pause()
	m.checkMounts()
	w.covered("late mount")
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
