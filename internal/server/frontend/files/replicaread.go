package files

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/primary/route"
)

// countReplicaReads returns the function that adds to the metric.
func countReplicaReads(registry prometheus.Registerer) func(bytes int) {
	counter := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "atoll_mount_replica_read_bytes_total", Help: "Bytes that mounts read from replicas instead of through a remote primary.",
	})
	registry.MustRegister(counter)
	return func(bytes int) { counter.Add(float64(bytes)) }
}

// replicas lets a mount of this server read from replicas.
func (f *Mounts) replicas(primary *route.Remote, handle atoll.UUID) *fuse.Replicas {
	return &fuse.Replicas{
		Reader: f.env.ReplicaReader(primary), Handle: handle, MinBytes: f.env.MinReplicaRead,
		Memory: f.env.Memory.Share(budget.ReadAhead), Count: f.countReplicaRead,
	}
}

// locations lets a mount of another server do so. It returns nil for a version, and if the mount has no handle.
func (f *Mounts) locations(local *route.Local, handle atoll.UUID) *fuse.Locations {
	if local.Open == nil || handle.IsZero() {
		return nil
	}
	return &fuse.Locations{Server: f.env.Locations, Handle: handle, Locator: local.Open.Locate}
}
