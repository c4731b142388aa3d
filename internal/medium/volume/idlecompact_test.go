package volume

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// thinnedDisk is a full volume on three nodes, from which a test discards pages evenly.
type thinnedDisk struct {
	*medBacking
	v     *Volume
	image []byte
}

func withThinned(t *testing.T, policy catalog.Policy, test func(*testing.T, *thinnedDisk)) {
	tiertest.Standard(t)
	const size = 16 << 20
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		d := &thinnedDisk{medBacking: &medBacking{t: t, c: c, count: new(int)}, image: make([]byte, size)}
		d.next()
		policy.Segment = 600
		rec, err := medium.Create(t.Context(), d.owner.Options(), catalog.Medium{Name: "disk", Kind: catalog.KindVolume, Owner: "root", Size: size, Policy: policy})
		no(t, err)
		d.med = d.owner.Open(rec.ID)
		d.v = mustOpen(t, d.store(), Options{})
		defer func() { d.v.Abort() }()
		_, _ = rand.NewChaCha8([32]byte{}).Read(d.image)
		for at := int64(0); at < size; at += chunkBytes {
			no(t, d.v.Write(t.Context(), nil, d.image[at:][:chunkBytes], at, false))
		}
		d.wait(IdlePeriod, false)
		test(t, d)
	})
}

// thin discards so many pages of every hundred.
func (d *thinnedDisk) thin(pages int64) {
	const stride = 100 * atoll.BlockSize
	for at := int64(0); at+stride <= d.v.Size(); at += stride {
		no(d.t, d.v.Discard(d.t.Context(), at, pages*atoll.BlockSize, true))
		clear(d.image[at:][:pages*atoll.BlockSize])
	}
}

// wait lets time pass as in a server, with or without a client that reads.
func (d *thinnedDisk) wait(span time.Duration, reading bool) {
	for i := range span / time.Second {
		if reading && i%5 == 0 {
			no(d.t, d.v.Read(d.t.Context(), make([]byte, idleRate), 0))
		}
		d.v.pool.Maintain()
		time.Sleep(time.Second)
	}
}

func (d *thinnedDisk) deadShare() float64 {
	s := d.med.Stats()
	return float64(s.Dead) / float64(s.Stored)
}

// wantCompact checks that the garbage goes, that nothing is written afterwards, and that the data survives a crash.
func (d *thinnedDisk) wantCompact(t *testing.T) {
	t.Helper()
	d.wait(3*IdlePeriod, false)
	first := d.med.Stats()
	if d.deadShare() > GarbageShare {
		t.Errorf("%.2f is dead: %+v", d.deadShare(), first)
	}
	d.wait(3*IdlePeriod, false)
	if s := d.med.Stats(); s.Written != first.Written || s.Open > 0 {
		t.Errorf("the medium does not rest: %+v, then %+v", first, s)
	}
	d.medBacking = d.reopen(true, d.v.Abort).(*medBacking)
	d.v = mustOpen(t, d.store(), Options{})
	scanEquals(t, d.v, d.image)
	no(t, d.v.Verify(t.Context()))
	no(t, d.med.Check(t.Context()))
}

func TestIdleCompaction(t *testing.T) {
	for name, policy := range map[string]catalog.Policy{"replicated": {Replicas: 3}, "coded": {Replicas: 2, Data: 2, Parity: 1}} {
		t.Run(name, func(t *testing.T) {
			withThinned(t, policy, func(t *testing.T, d *thinnedDisk) {
				before := d.med.Stats()
				d.thin(4)
				d.wait(3*IdlePeriod, false)
				if moved := d.med.Stats().Moved - before.Moved; moved > chunkBytes {
					t.Errorf("%d bytes were copied for garbage below the share", moved)
				}
				d.thin(25)
				d.wait(3*IdlePeriod, true)
				if d.deadShare() < 0.2 {
					t.Errorf("compaction beside a client has left %.2f dead", d.deadShare())
				}
				d.wantCompact(t)
				if s := d.med.Stats(); s.Coded < before.Coded*2/3 {
					t.Errorf("%d bytes are coded, of %d before", s.Coded, before.Coded)
				}
			})
		})
	}
}

func TestIdleCompactionYieldsToClients(t *testing.T) {
	withThinned(t, catalog.Policy{Replicas: 1}, func(t *testing.T, d *thinnedDisk) {
		d.thin(25)
		d.wait(time.Minute, false)
		d.c.SlowCatalog(20 * time.Millisecond) // Each step now takes time.
		before, done := d.med.Stats().Moved, make(chan error, 1)
		go func() { done <- d.v.CompactIdle(t.Context()) }()
		for d.med.Stats().Moved == before && len(done) == 0 {
			time.Sleep(time.Millisecond)
		}
		d.wait(time.Minute, true)
		moved := d.med.Stats().Moved - before
		if err := <-done; !errors.Is(err, atoll.ErrBusy) || moved == 0 || moved > d.med.Room().Segment {
			t.Errorf("the round copied %d bytes, and ended with %v", moved, err)
		}
		d.wantCompact(t)
	})
}

// What dies during a round does not count as garbage that compaction cannot free.
func TestDiscardDuringIdleCompaction(t *testing.T) {
	withThinned(t, catalog.Policy{Replicas: 1}, func(t *testing.T, d *thinnedDisk) {
		d.thin(15)
		d.wait(time.Minute, false)
		d.c.SlowCatalog(20 * time.Millisecond)
		done := make(chan error, 1)
		go func() { done <- d.v.CompactIdle(t.Context()) }()
		for d.med.Stats().Moved < 8<<20 && len(done) == 0 {
			time.Sleep(time.Millisecond)
		}
		d.thin(40)
		no(t, <-done)
		d.wantCompact(t)
	})
}

func TestIdleCompactionPassesOverLostSegments(t *testing.T) {
	withThinned(t, catalog.Policy{Replicas: 3}, func(t *testing.T, d *thinnedDisk) {
		d.thin(25)
		d.wait(time.Minute, false)
		copies, err := d.owner.Nodes.List(t.Context(), d.v.id)
		no(t, err)
		for _, c := range copies {
			if c.Seg.Ordinal == 1 {
				no(t, d.c.Node(c.Node).Delete(t.Context(), c.Seg, d.med.Epoch()))
			}
		}
		no(t, d.v.CompactIdle(t.Context()))
		d.wait(time.Minute, false)
		if _, kept := d.med.Movable()[1]; !kept || d.deadShare() > GarbageShare {
			t.Errorf("the lost segment is listed: %v; %.2f is dead", kept, d.deadShare())
		}
	})
}
