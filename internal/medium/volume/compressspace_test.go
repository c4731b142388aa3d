package volume

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// reportUse has some nodes report how full they are, and waits until the primary knows.
func reportUse(c *mediumtest.Cluster, ids []atoll.NodeID, percent int64) {
	for _, id := range ids {
		c.Report(id, catalog.NodeReport{Total: 1 << 50, Free: 1 << 50 / 100 * (100 - percent)})
	}
	time.Sleep(2 * time.Second)
}

// compressed returns the compressed segments, of which there must be some.
func (r *zipRig) compressed() (list []atoll.Ordinal) {
	r.t.Helper()
	for o, victim := range r.m.Movable() {
		if victim.Compressed {
			list = append(list, o)
		}
	}
	if len(list) == 0 {
		r.t.Fatal("nothing is compressed")
	}
	slices.Sort(list)
	return list
}

// thin discards some of every eight of the first n pages.
func (r *zipRig) thin(n, eighths int64) {
	for page := int64(0); page < n; page += 8 {
		r.discard(page, eighths)
	}
	no(r.t, r.v.sealAndCheckpoint(r.t.Context(), r.m))
}

// pauseCompactor returns when the compactor has just begun a rest.
func (r *zipRig) pauseCompactor() {
	r.v.Reclaim()
	time.Sleep(time.Second)
}

func TestDeadIndexDoesNotKeepDataAVictim(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		const data = IndexBytes / atoll.BlockSize
		r.create(catalog.KindFS, compressing(threeReplicas))
		for i := range int64(20) {
			r.write(i*32, 32, shrinksTenfold)
			r.write(data+i*16, 16, shrinksByHalf)
		}
		r.wantCompressed(r.sealAndCompact(), 320, 0.5, 0.65)
		r.pauseCompactor()
		r.discard(0, 640)
		no(t, r.v.sealAndCheckpoint(t.Context(), r.m))
		for _, o := range r.compressed() {
			_, err := r.v.compact(t.Context(), o)
			no(t, err)
		}
		isVictim := func() bool {
			return slices.ContainsFunc(r.m.Victims(100), func(v medium.Victim) bool { return v.Compressed })
		}
		if isVictim() {
			t.Fatalf("live data is to be compacted again: %+v", r.m.Victims(100))
		}
		r.wantCompressed(r.m.Compression(), 320, 0.5, 0.65)
		for page := int64(0); page < 320; page += 8 {
			r.discard(data+page, 6)
		}
		r.wantCompressed(r.sealAndCompact(), 80, 0.5, 0.9)
		r.check(640)
		r.compare(r.v, r.pages, data, 320)
	})
}

func TestMoreRedundancyWaitsForSpace(t *testing.T) {
	for _, noise := range []int{shrinksByHalf, random} {
		withZipRig(t, func(t *testing.T, r *zipRig) {
			r.create(catalog.KindVolume, compressing(twoPlusOne))
			r.write(0, 800, noise)
			r.sealAndCompact()
			before := r.m.Stats().Raw
			reportUse(r.Cluster, r.IDs(), 94)
			no(t, r.m.Update(t.Context(), func(m *catalog.Medium) { m.Policy = compressing(threeReplicas) }))
			if r.sealAndCompact(); r.m.Stats().Raw > before*11/10 {
				t.Errorf("on full disks %d raw bytes became %d", before, r.m.Stats().Raw)
			}
			reportUse(r.Cluster, r.IDs(), 10)
			if r.sealAndCompact(); r.m.Stats().Raw < before*3/2 {
				t.Errorf("with space %d raw bytes became %d", before, r.m.Stats().Raw)
			}
			r.check(800)
		})
	}
}

func TestRecompressionUsesLastReserve(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		const disk, pages = 256 << 20, 1024
		r.Limit(disk)
		time.Sleep(time.Millisecond)
		r.create(catalog.KindVolume, compressing(threeReplicas))
		r.write(0, pages, shrinksTenfold)
		before := r.sealAndCompact().Stored
		for _, id := range r.IDs() { // Another medium takes the disks well beyond the second reserve.
			seg := atoll.SegmentID{Medium: r.v.id + 1, Copyset: 1}
			take := func(blocks atoll.BlockNo) error {
				seg.Ordinal++
				return r.Node(id).Create(t.Context(), seg, 1, blocks)
			}
			for size := atoll.BlockNo(4096); size >= 16; {
				if take(size|wire.Reserve) != nil {
					size /= 4
				}
			}
			no(t, take(atoll.BlockNo(atoll.ReservesFor(disk).Admitted/2/atoll.BlockSize)|wire.Reserve|wire.Reclaim))
		}
		time.Sleep(2 * time.Second)
		r.thin(pages, 6)
		time.Sleep(3 * easyRest)
		if now := r.m.Compression().Stored; now > before*2/3 {
			t.Errorf("%d of %d compressed bytes are left", now, before)
		}
		r.compare(r.v, r.pages, 0, pages)
	})
}

func TestExpansionIsRetriedSoon(t *testing.T) {
	var r reclaimer
	for range 20 {
		r.noteOutcome(1, medium.ErrExpands)
	}
	if pause := r.mu.damaged[1].pause; pause > easyRest {
		t.Errorf("the pause is %v", pause)
	}
}

func TestRecompressionReportsWhatItFrees(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, compressing(threeReplicas))
		r.write(0, 800, shrinksTenfold)
		r.sealAndCompact()
		r.pauseCompactor()
		r.thin(800, 6)
		_, release := r.v.reclaim.claim(slices.DeleteFunc(r.m.Victims(100), func(v medium.Victim) bool { return v.Compressed }))
		defer release()
		d, before := &r.v.reclaim.delay, r.m.Compression().Stored
		d.mu.Lock()
		d.won, d.spent = 0, -time.Hour // The rate is not taken, so won keeps the sum.
		d.mu.Unlock()
		r.v.compactOne(t.Context(), stockOf(medium.Room{}), true)
		d.mu.Lock()
		defer d.mu.Unlock()
		if freed := before - r.m.Compression().Stored; freed <= 0 || d.won < freed/2 || d.won > 2*freed {
			t.Errorf("%d bytes were freed, and %d reported", freed, d.won)
		}
	})
}

// slowPacer takes a minute for everything, and reports its first call.
type slowPacer chan struct{}

func (p slowPacer) Wait(ctx context.Context, _ int) error {
	select {
	case p <- struct{}{}:
	default:
	}
	select {
	case <-time.After(time.Minute):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestCompactionDoesNotWaitForBackgroundCompression(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.memory = budget.NewShare(budget.Compression, 1)
		r.create(catalog.KindVolume, compressing(threeReplicas))
		r.write(0, 400, shrinksByHalf)
		r.sealAndCompact()
		r.pauseCompactor()
		r.write(400, 800, shrinksByHalf)
		r.thin(400, 6)
		other := r.memory.Claim() // Another medium has all memory.
		defer other.Release()
		no(t, other.Wait(t.Context(), 1<<20))
		list, _ := r.m.Uncoded()
		if len(list) == 0 {
			t.Fatal("nothing awaits compression")
		}
		pacer, ended := make(slowPacer, 1), make(chan error)
		go func() {
			_, err := r.v.compress(qos.WithPacer(t.Context(), pacer), onMedium{r.m}, list)
			ended <- err
		}()
		<-pacer
		compact := func(what string, o atoll.Ordinal) {
			begun := time.Now()
			if _, err := r.v.compact(t.Context(), o); err != nil || time.Since(begun) > time.Second {
				t.Errorf("a %s victim took %v: %v", what, time.Since(begun), err)
			}
		}
		compact("compressed", r.compressed()[0])
		if err := <-ended; !errors.Is(err, atoll.ErrUnavailable) {
			t.Errorf("compression without memory: %v", err)
		}
		compact("plain", list[0].Ordinal)
		r.compare(r.v, r.pages, 0, 1200)
	})
}

// The live blocks are fewer than the stored ones, but three replicas of them take more than the shards.
func TestExpansionCountsRedundancy(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, compressing(catalog.Policy{Replicas: 3, Data: 2, Parity: 1, Segment: 256}))
		r.write(0, 400, shrinksByHalf)
		r.sealAndCompact()
		reportUse(r.Cluster, r.IDs(), 86)
		r.pauseCompactor()
		r.thin(400, 5)
		o := r.compressed()[0]
		live, err := r.v.liveRuns(t.Context(), o)
		no(t, err)
		if err := r.m.Move(t.Context(), o, live); !errors.Is(err, medium.ErrExpands) {
			t.Errorf("move: %v", err)
		}
	})
}

func TestExpansionNeedsSpaceOnColdClass(t *testing.T) {
	withClasses(t, catalog.KindVolume, compressing(tiered), func(r *classRig) {
		r.fill(0)
		time.Sleep(3 * easyRest)
		before := r.m.Compression().Stored
		reportUse(r.Cluster, hddNodes, 90)
		no(r.t, r.m.Update(r.t.Context(), func(m *catalog.Medium) { m.Policy.Compress, m.Policy.Data, m.Policy.Parity = false, 2, 1 }))
		time.Sleep(3 * easyRest)
		if now := r.m.Compression().Stored; before == 0 || now != before {
			r.t.Errorf("on a full cold class %d compressed bytes became %d", before, now)
		}
		reportUse(r.Cluster, ssdNodes, 86)
		reportUse(r.Cluster, hddNodes, 10)
		time.Sleep(3 * easyRest)
		if now := r.m.Compression().Stored; now != 0 {
			r.t.Errorf("on an empty cold class %d compressed bytes are left", now)
		}
	})
}

func TestFewerReplicasApplyToCompressedData(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, compressing(threeReplicas))
		r.write(0, 400, shrinksByHalf)
		r.wantCompressed(r.sealAndCompact(), 400, 0.5, 0.6)
		no(t, r.m.Update(t.Context(), func(m *catalog.Medium) { m.Policy.Compress, m.Policy.Replicas = false, 2 }))
		if s := r.sealAndCompact(); s.Stored != 0 {
			t.Errorf("three replicas stay: %+v", s)
		}
		r.check(400)
	})
}

func TestEstimatePromisesNoSavingThatCannotCome(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		wantNone := func(what string) {
			if e, err := r.v.EstimateCompression(t.Context()); err != nil || e.Plain == 0 || e.Stored != e.Plain {
				t.Errorf("%s: %+v, %v", what, e, err)
			}
		}
		r.create(catalog.KindVolume, threeReplicas)
		r.write(0, 64, 3700)
		wantNone("data that hardly shrinks")
		r.write(0, 64, shrinksTenfold)
		version, err := r.v.Backup(t.Context(), BackupOptions{})
		no(t, errors.Join(err, r.v.Settled(t.Context())))
		rec, err := medium.Clone(t.Context(), r.owner.Options(), r.m, version.Number, catalog.Medium{Name: "clone", Policy: threeReplicas})
		no(t, err)
		r.open(rec.ID)
		wantNone("a fresh clone")
	})
}
