package cluster

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// uploads is a bucket whose objects are large enough to go straight to shards.
var uploads = &kind{"uploads", 2, 1, func(ctx context.Context, at *machine, name string) (connection, error) {
	c, err := dialS3(ctx, at, name)
	large := c.(s3Connection)
	large.size = func(value int64) int { return volume.DirectLeast + itemSize(value) }
	return large, err
}}

// uploadToShards has two clients upload to a coded bucket, while a version is made or machines are taken away.
func (w *world) uploadToShards() {
	w.logf("episode: upload to shards")
	if w.hosts() < 3 {
		return
	}
	request := &atollv1.CreateVolumeRequest{Name: uploads.name, Kind: "fs", Redundancy: "ec=2+1", Properties: map[string]string{api.BucketProperty: api.BucketOn}}
	if _, err := call(w, w.api().Volumes.CreateVolume, request); err != nil {
		return
	}
	m := w.addMedium(uploads, uploads.name, make([]int64, uploads.registers))
	outage := func() {
		concurrently(subset(w, w.machines), func(victim *machine) { w.inject(pick(w, w.plan.outages...), victim, time.Second) })
	}
	version := func() { _, _ = m.newVersion() } // One that has failed is not judged.
	for _, trouble := range []func(){w.noteDataPaths, version, outage, outage} {
		var wg sync.WaitGroup
		for key := range m.registers {
			wg.Go(func() { // The history has the failed writes.
				_ = m.connect(pick(w, w.gateways()...), m.name, func(c connection) error { return m.write(c, key, 1, w.nextID()) })
			})
		}
		time.Sleep(w.between(time.Millisecond, pick(w, 100*time.Millisecond, time.Second)))
		trouble()
		wg.Wait()
		w.within(w.plan.recovery, "read the uploads", func() error { return errorOf(m.readAll(pick(w, w.gateways()...), m.name)) })
		m.checkContents()
		w.noteDataPaths()
	}
	w.forget(m)
}

// runUploads has only that episode, on three servers.
func (w *world) runUploads() {
	w.drawPlan()
	w.startCluster()
	w.uploadToShards()
	w.within(w.plan.recovery, "all servers start", w.allServe)
	w.finish()
}

// Objects that went straight to shards outlive crashes, and their space returns.
func TestUploadsToShards(t *testing.T) {
	tiertest.Standard(t)
	o := program{path: build(t), script: "uploads"}.run(tiertest.SeedOr(t, 1))
	if o.finding != "" {
		t.Fatalf("%s\n%s", o.finding, o.trace[max(0, len(o.trace)-16<<10):])
	}
	if !strings.Contains(string(o.trace), coveredMark+"direct segment\n") {
		t.Error("no upload went straight to shards")
	}
}
