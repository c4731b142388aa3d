package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const compressedSegment = "compressed segment"

// drawCompression lets three seeds in seven compress. Their media begin with it, and the operator turns it off and on.
// The episode comes first, so that the later ones meet compressed data.
func (w *world) drawCompression() {
	if w.plan.compresses = w.seed%7 < 3; w.plan.compresses {
		w.plan.actions = append(w.plan.actions, action{"compression", toggleCompression})
		w.plan.episodes = append(w.plan.episodes, (*world).compress)
	}
}

// mayCompress reports whether a new medium compresses.
func (w *world) mayCompress(k *kind, redundancy string) bool {
	return w.plan.compresses && k != database && redundancy != "replicas=1"
}

func (m *medium) setCompression(on bool) error {
	return errorOf(call(m.w, m.w.api().Volumes.SetSettings, &atollv1.SetSettingsRequest{Name: m.name, Compress: &on}))
}

func toggleCompression(w *world, m *medium) error {
	_, err := call(w, w.api().Volumes.EstimateCompression, &atollv1.EstimateCompressionRequest{Name: m.name})
	return errors.Join(err, m.setCompression(!w.oneIn(3)))
}

// hidesBlocks reports whether a search of the disks may miss a medium's blocks, because they are or get compressed.
func hidesBlocks(v *atollv1.Volume) bool { return v.Compress || v.Compression != nil }

// compress gives a volume sealed data in several versions, turns compression on, and strikes while that is at work.
// Afterwards the data must become compressed.
func (w *world) compress() {
	w.logf("episode: compression")
	redundancy := w.drawRedundancy()
	if redundancy == "replicas=1" {
		return
	}
	concurrently(w.media, (*medium).pause) // Only this volume keeps the disks busy then.
	var m *medium
	w.within(statusLag, "create a volume", func() (err error) {
		m, err = w.createMediumWith(writethrough, redundancy)
		return err
	})
	w.within(statusLag, "turn compression off", func() error { return m.setCompression(false) })
	for range 4 {
		for key := 0; key < m.registers; key += m.span / 4 {
			w.within(statusLag, "write", func() error {
				return m.connect(pick(w, w.gateways()...), m.name, func(c connection) error { return m.write(c, key, m.span/4, w.nextID()) })
			})
		}
		w.within(statusLag, "make a version", func() error { return errorOf(m.newVersion()) })
	}
	time.Sleep(sealTime)
	w.within(statusLag, "turn compression on", func() error { return m.setCompression(true) })
	victim := pick(w, w.machines...)
	for range 1 + w.rng.IntN(2) {
		victim.awaitWork()
	}
	m.startClients()
	w.inject(pick(w, pick(w, w.plan.outages...), blackoutFault), victim, w.between(time.Millisecond, 10*time.Second))
	w.afterFaults(m.name+" is compressed", func() error {
		v, err := ask(w, w.api().Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: m.name})
		if err == nil && v.Compression.GetSavedBytes() == 0 {
			m.pause() // Its segments are sealed when it rests.
			return errors.New(v.Compression.String())
		}
		return err
	})
}

// runCompression has only that episode, on three servers.
func (w *world) runCompression() {
	w.drawPlan()
	w.plan.compresses = true
	w.startCluster()
	w.episode((*world).compress)
	w.episode((*world).compress)
	w.finish()
}

// A volume and its versions keep their contents when a fault interrupts their compression.
func TestInterruptedCompression(t *testing.T) {
	tiertest.Standard(t)
	o := program{path: build(t), script: "compression"}.run(tiertest.SeedOr(t, 1))
	if o.finding != "" {
		t.Fatalf("%s\n%s", o.finding, o.trace[max(0, len(o.trace)-16<<10):])
	}
	if !strings.Contains(string(o.trace), coveredMark+compressedSegment+"\n") {
		t.Error("nothing was compressed")
	}
}
