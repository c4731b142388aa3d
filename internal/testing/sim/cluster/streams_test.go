package cluster

import (
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// streamed is a volume that is large enough for a deep queue of batches. Each of its writers has one span.
var streamed = &kind{"streamed", 64 * 64, 64, dialNBD(nbdConnection{})}

// streamWrites is how many writes the clients of a stream make together.
const streamWrites = 256

// streamToSlowDisks writes without pauses to disks whose flushes are slow, and takes machines away in the middle.
// A few writers make nodes write zeros far ahead of their batches, and many make the primary keep more batches in flight.
func (w *world) streamToSlowDisks() {
	w.logf("episode: stream to slow disks")
	name := streamed.name
	request := &atollv1.CreateVolumeRequest{Name: name, SizeBytes: int64(streamed.registers) * atoll.BlockSize, Cache: writethrough.name, Redundancy: w.drawRedundancy()}
	if _, err := call(w, w.api().Volumes.CreateVolume, request); err != nil {
		return
	}
	m := w.addMedium(streamed, name, make([]int64, streamed.registers))
	for _, d := range w.disks() {
		usual := d.flush
		d.flush = 30 * time.Millisecond
		defer func() { d.flush = usual }()
	}
	for _, writers := range []int{1, streamed.registers / streamed.span} {
		m.streamThroughOutage(writers)
		w.within(w.plan.recovery, "read the stream", func() error { return errorOf(m.readAll(pick(w, w.gateways()...), name)) })
		m.checkContents()
	}
	w.forget(m)
	w.covered("stream to slow disks")
}

// streamThroughOutage ends after streamWrites, or when every writer has failed.
func (m *medium) streamThroughOutage(writers int) {
	w, at := m.w, pick(m.w, m.w.gateways()...)
	var wg sync.WaitGroup
	defer wg.Wait()
	begun, outageAt := 0, streamWrites/4+w.rng.IntN(streamWrites/2)
	outage := func() {
		time.Sleep(w.between(time.Microsecond, 60*time.Millisecond))
		concurrently(subset(w, w.machines), func(victim *machine) { w.inject(pick(w, w.plan.outages...), victim, time.Second) })
	}
	for i := range writers {
		wg.Go(func() {
			_ = m.connect(at, m.name, func(c connection) (err error) { // The history has the failed writes.
				for err == nil && begun < streamWrites {
					if begun++; begun == outageAt {
						wg.Go(outage)
					}
					err = m.write(c, i*m.span, m.span-w.rng.IntN(m.span/2), w.nextID())
				}
				return err
			})
		})
	}
}
