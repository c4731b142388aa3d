package volume

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// classRig is a volume on a cluster whose nodes 1 to 3 are ssd and 4 to 7 hdd.
type classRig struct {
	*mediumtest.Cluster
	t     *testing.T
	owner *mediumtest.Owner
	m     *medium.Medium
	v     *Volume
}

// classChunk is the unit in which a classRig writes.
const classChunk = 64 << 10

var (
	tiered   = catalog.Policy{Classes: catalog.Classes{Class: "ssd", ColdClass: "hdd"}}
	ssdNodes = []atoll.NodeID{1, 2, 3}
	hddNodes = []atoll.NodeID{4, 5, 6, 7}
)

func withClasses(t *testing.T, kind catalog.MediumKind, p catalog.Policy, test func(*classRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &classRig{Cluster: mediumtest.NewCluster(t, 7), t: t}
		defer r.Close()
		r.owner = r.Owner("owner")
		for _, id := range r.IDs() {
			no(t, r.owner.Catalog.SetNodeLabel(t.Context(), id, map[bool]string{true: "ssd", false: "hdd"}[id <= 3]))
		}
		p.Replicas, p.Segment = 3, 256
		rec, err := medium.Create(t.Context(), r.owner.Options(), catalog.Medium{Name: "m", Kind: kind, Owner: "root", Size: 2 * IndexBytes, Policy: p})
		no(t, err)
		r.open(rec.ID)
		defer func() { r.v.Abort() }()
		test(r)
	})
}

func (r *classRig) open(id atoll.MediumID) {
	r.m = r.owner.Open(id)
	r.v = mustOpen(r.t, OnMedium(r.m), Options{Mode: Writethrough})
}

func (r *classRig) reopen() {
	no(r.t, r.v.Close(r.t.Context()))
	no(r.t, r.m.Close(r.t.Context()))
	r.open(r.m.Info().ID)
}

func classData(i int64) []byte { return bytes.Repeat([]byte{byte(i + 1)}, classChunk) }

// fill writes 2 MiB at each offset, in turns, and lets compaction have them.
func (r *classRig) fill(offsets ...int64) {
	for i := range int64(32) {
		for _, off := range offsets {
			no(r.t, r.v.Write(r.t.Context(), nil, classData(i), off+i*classChunk, true))
		}
	}
	r.seal()
}

func (r *classRig) seal() {
	no(r.t, r.m.SealOpen(r.t.Context()))
	no(r.t, r.v.Checkpoint(r.t.Context()))
}

// verify reads what fill wrote at off, without what thin has discarded.
func (r *classRig) verify(off, quarters int64) {
	r.t.Helper()
	p := make([]byte, classChunk)
	for i := range int64(32) {
		no(r.t, r.v.Read(r.t.Context(), p, off+i*classChunk))
		if i%4 >= quarters && !bytes.Equal(p, classData(i)) {
			r.t.Fatalf("chunk %d after offset %d is wrong", i, off)
		}
	}
}

// thin discards so many quarters of the first 2 MiB, evenly spread.
func (r *classRig) thin(quarters int64) {
	for i := range int64(8) {
		no(r.t, r.v.Discard(r.t.Context(), 4*i*classChunk, quarters*classChunk, true))
	}
	no(r.t, r.v.Checkpoint(r.t.Context()))
}

// besideFullClass lets time pass while a writer of another medium finds no space.
func (r *classRig) besideFullClass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(2 * spaceLook) {
		r.v.pool.Reclaim()
	}
}

func (r *classRig) use(percent int64, ids ...atoll.NodeID) {
	const total = 1 << 50
	for _, id := range ids {
		r.Report(id, catalog.NodeReport{Total: total, Free: total / 100 * (100 - percent), Full: percent >= atoll.HighWaterPercent})
	}
}

func (r *classRig) readOnly(ids ...atoll.NodeID) {
	for _, id := range ids {
		r.Report(id, catalog.NodeReport{Total: 1 << 40, Free: 1 << 40, ReadOnly: true})
	}
}

// awaitCoded expects about so many KiB in coded segments after the compactor has had time.
func (r *classRig) awaitCoded(kib int64) {
	r.t.Helper()
	time.Sleep(3 * easyRest)
	if got := r.m.Stats().Coded >> 10; got < kib || got > kib+kib/8 {
		r.t.Fatalf("%d KiB are coded, want %d", got, kib)
	}
}

func TestMovesBesideAFullClass(t *testing.T) {
	withClasses(t, catalog.KindVolume, catalog.Policy{Classes: catalog.Classes{Class: "ssd"}}, func(r *classRig) {
		r.fill(0)
		r.use(96, ssdNodes...)
		no(r.t, r.m.Update(r.t.Context(), func(m *catalog.Medium) { m.Policy.Class = "hdd" }))
		r.besideFullClass(3 * easyRest)
		if s := r.m.ClassSummary(); s.Misplaced > 0 {
			r.t.Errorf("%d bytes are misplaced", s.Misplaced)
		}
		r.verify(0, 0)
	})
}

func TestCompactionOfAFullColdClass(t *testing.T) {
	withClasses(t, catalog.KindVolume, tiered, func(r *classRig) {
		r.fill(0)
		r.awaitCoded(2048)
		r.thin(1)
		r.awaitCoded(2048)
		r.use(96, hddNodes...)
		r.awaitCoded(1536)
		r.verify(0, 1)
	})
}

// Without a cold class, compaction falls back to replicas while a code lacks a node.
func TestCompactionWithoutANodeOfTheClass(t *testing.T) {
	withClasses(t, catalog.KindVolume, catalog.Policy{Data: 2, Parity: 2, Classes: catalog.Classes{Class: "hdd"}}, func(r *classRig) {
		r.fill(0)
		time.Sleep(3 * easyRest)
		before := r.m.Stats().Coded
		r.readOnly(7)
		r.thin(3)
		time.Sleep(3 * easyRest)
		if after := r.m.Stats().Coded; before < 2<<20 || after > before/4 {
			r.t.Errorf("%d bytes were coded, and %d still are", before, after)
		}
		r.verify(0, 3)
	})
}

// Garbage on a cold class that lacks nodes causes no checkpoints. A segment that must leave all the same,
// as a refused one must, becomes replicas once.
func TestColdClassWithoutNodes(t *testing.T) {
	withClasses(t, catalog.KindVolume, tiered, func(r *classRig) {
		r.fill(0)
		r.awaitCoded(2048)
		r.readOnly(6, 7)
		r.thin(3)
		r.awaitCoded(2048)
		r.besideFullClass(easyRest)
		forced := r.v.reclaim.forced.Load()
		r.besideFullClass(easyRest)
		if g := r.m.Garbage(); r.v.reclaim.forced.Load() != forced || g.Deferred < 1<<20 {
			r.t.Errorf("checkpoints are forced for %+v", g)
		}

		for o, s := range r.m.Movable() {
			if s.Lane == catalog.Shards {
				_, err := r.v.compact(r.t.Context(), o)
				no(r.t, err)
			}
		}
		r.seal()
		r.awaitCoded(0)
		if did, err := r.v.recodeOnce(r.t.Context()); did || err != nil || r.m.Recoding() {
			r.t.Errorf("recoding goes on: %v, %v", did, err)
		}
		r.verify(0, 3)
	})
}

func TestUnknownAgesBlockNothing(t *testing.T) {
	p := tiered
	p.ColdAfter = time.Second
	withClasses(t, catalog.KindVolume, p, func(r *classRig) {
		r.fill(0)
		for _, id := range ssdNodes {
			r.Kill(id)
		}
		time.Sleep(2 * p.ColdAfter)
		no(r.t, r.v.prepareClasses(r.t.Context()))
		if list, _ := r.m.Uncoded(); len(list) > 0 {
			r.t.Errorf("segments of unknown age are due: %v", list)
		}
		for _, id := range ssdNodes {
			r.Restart(id)
		}
		time.Sleep(3 * easyRest)
		r.awaitCoded(2048)
	})
}

// The index of a file system stays on the first class, and is not copied again and again.
func TestIndexStaysOffTheColdClass(t *testing.T) {
	withClasses(t, catalog.KindFS, tiered, func(r *classRig) {
		r.fill(IndexBytes-32*classChunk, IndexBytes)
		r.awaitCoded(2048)
		for range 2 { // The first round ends with a checkpoint in an open segment.
			r.reopen()
			if r.awaitCoded(2048); r.m.Stats().Moved > 0 {
				r.t.Errorf("%d bytes were copied again", r.m.Stats().Moved)
			}
		}
		if s := r.m.ClassSummary(); s.Misplaced > 0 || !s.Due.IsZero() || r.m.Recoding() {
			r.t.Errorf("work is left: %+v", s)
		}
		r.verify(IndexBytes, 0)
		r.reopen()
		for _, id := range hddNodes {
			r.Kill(id)
		}
		r.verify(IndexBytes-32*classChunk, 0)
	})
	withClasses(t, catalog.KindDB, tiered, func(r *classRig) {
		r.fill(0)
		r.awaitCoded(2048)
	})
}
