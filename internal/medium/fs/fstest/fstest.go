// Package fstest gives tests of file systems, and of what sits on them, a volume
// on a small cluster in memory.
package fstest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
)

// Volume is a volume of the largest size, and its owner.
type Volume struct {
	*volume.Volume
	// Writes to the medium can be made to fail with ErrNoSpace, and Reads with ErrNotExist.
	Writes, Reads Fault
	// LeaseInDoubt makes it seem that the catalog does not answer.
	LeaseInDoubt atomic.Bool
	// LacksReplicas makes it seem that the medium is below its minimum of replicas.
	LacksReplicas atomic.Bool
	// Entries counts the entries of the hot lane. Each batch of its log has at least one.
	Entries atomic.Int64

	interceptor atomic.Pointer[Interceptor]

	cache int64 // bytes
	t     testing.TB
	c     *mediumtest.Cluster
	owner *mediumtest.Owner
	count int // owners so far
	med   *medium.Medium
}

// New makes an empty volume on a cluster.
func New(t testing.TB, c *mediumtest.Cluster) *Volume {
	t.Helper()
	return create(t, c, "files", 16<<20)
}

// NewNamed is New for a further volume of a cluster.
func NewNamed(t testing.TB, c *mediumtest.Cluster, name string) *Volume {
	t.Helper()
	return create(t, c, name, 16<<20)
}

// NewUncached is New for a volume whose reads all reach the medium.
func NewUncached(t testing.TB, c *mediumtest.Cluster) *Volume {
	t.Helper()
	return create(t, c, "files", 0)
}

func create(t testing.TB, c *mediumtest.Cluster, name string, cache int64) *Volume {
	t.Helper()
	v := &Volume{t: t, c: c, owner: c.Owner("owner"), cache: cache}
	rec, err := medium.Create(context.Background(), v.owner.Options(), catalog.Medium{
		Name: name, Kind: catalog.KindVolume, Owner: "root", Size: atoll.MaxVolumeSize,
		Policy: catalog.Policy{Replicas: 3, Segment: 2000},
	})
	if err != nil {
		t.Fatal(err)
	}
	v.med = v.owner.Open(rec.ID)
	v.open()
	return v
}

func (v *Volume) open() {
	v.t.Helper()
	var err error
	if v.Volume, err = volume.Open(context.Background(), faultyStore{volume.OnMedium(v.med), v}, volume.Options{CacheBytes: v.cache}); err != nil {
		v.t.Fatal(err)
	}
}

// Close closes the volume.
func (v *Volume) Close() {
	v.t.Helper()
	for _, c := range []func(context.Context) error{v.Volume.Close, v.med.Close} {
		if err := c(context.Background()); err != nil {
			v.t.Error(err)
		}
	}
}

// Version opens a version to read, and returns it with what closes it.
func (v *Volume) Version(ctx context.Context, number uint64) (*volume.Volume, func(context.Context) error, error) {
	if err := v.Settled(ctx); err != nil {
		return nil, nil, err
	}
	view, err := medium.OpenView(ctx, v.owner.Options(), v.med.Info().ID, medium.VersionSpec{Number: number})
	if err != nil {
		return nil, nil, err
	}
	vol, err := volume.OpenVersion(ctx, view, volume.Options{CacheBytes: 1 << 20})
	if err != nil {
		return nil, nil, errors.Join(err, view.Close(ctx))
	}
	return vol, func(ctx context.Context) error { return errors.Join(vol.Close(ctx), view.Close(ctx)) }, nil
}

// Clone closes the volume and goes on with a clone of one of its versions.
func (v *Volume) Clone(number uint64) {
	v.t.Helper()
	ctx := context.Background()
	if err := v.Settled(ctx); err != nil {
		v.t.Fatal(err)
	}
	rec, err := medium.Clone(ctx, v.owner.Options(), v.med, number, catalog.Medium{Name: fmt.Sprint("clone", v.count), Owner: "root"})
	if err != nil {
		v.t.Fatal(err)
	}
	v.Close()
	v.next(rec.ID)
}

// Crash ends the owner as SIGKILL does, and has another take over. What used the
// volume is ended by abort.
func (v *Volume) Crash(abort func()) {
	v.t.Helper()
	id, old := v.med.Info().ID, v.Volume
	v.owner.Die()
	abort() // at once: Pebble tries a compaction that fails again and again, and time stands still
	v.owner.Defer(old.Abort)
	v.next(id)
}

// PowerCut is Crash for all nodes too: what they were not asked to sync may be lost
// or torn.
func (v *Volume) PowerCut(abort func(), rng *rand.Rand) {
	v.t.Helper()
	id, old := v.med.Info().ID, v.Volume
	disks := v.c.Blackout(rng, hosttest.CrashMode(rng.IntN(3)))
	abort()
	old.Abort()
	v.c.StartAll(disks)
	v.next(id)
}

// next opens the volume with a new owner, when the lease of the last one is over.
func (v *Volume) next(id atoll.MediumID) {
	v.t.Helper()
	v.count++
	v.owner = v.c.Owner(fmt.Sprintf("owner-%d", v.count))
	var err error
	for range 40 {
		if v.med, err = v.owner.TryOpen(id); err == nil {
			v.open()
			return
		}
		time.Sleep(time.Second / 2)
	}
	v.t.Fatalf("take over: %v", err)
}
