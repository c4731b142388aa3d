package cluster

import (
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// runSlowDisk makes writes depend on one server's slow disks, which also stall once. Every medium must take writes again
// while they are still slow.
func (w *world) runSlowDisk() {
	w.drawPlan()
	w.startCluster()
	w.must("set the cluster's minimum", errorOf(call(w, w.api().Cluster.SetConfig, &atollv1.SetConfigRequest{Name: "min-replicas", Value: "2"})))
	for range 6 {
		w.within(requestLimit, "create a medium", func() error { return errorOf(w.createMediumWith(database, "replicas=3")) })
	}
	w.episode(func(w *world) {
		const length = 5 * time.Minute
		slow, absent := w.machines[0], w.machines[2]
		var faults sync.WaitGroup
		faults.Go(func() { w.inject(powerFault, absent, length) })
		time.Sleep(20 * time.Second)
		for _, d := range slow.disks {
			faults.Go(func() { hold(&d.slow, length-20*time.Second) })
			faults.Go(func() { d.occupy(10 * time.Second) })
		}
		time.Sleep(2 * time.Minute)
		concurrently(w.media, func(m *medium) {
			w.within(2*time.Minute, "a write to "+m.name+" beside a slow disk", func() error { return m.connect(slow, m.name, m.writeSome) })
		})
		faults.Wait()
	})
	w.finish()
}

func TestWritesBesideSlowDisk(t *testing.T) {
	tiertest.Standard(t)
	o := program{path: build(t), script: "slow disk"}.run(tiertest.SeedOr(t, 1))
	if o.finding != "" {
		t.Fatalf("%s\n%s", o.finding, o.trace[max(0, len(o.trace)-16<<10):])
	}
}
