package volume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// oneManifest gathers commits into one, which makes thousands of versions quickly.
type oneManifest struct {
	Store
	mu    sync.Mutex
	all   medium.Commit
	first atoll.Ordinal // first is the segment in which the first version was made.
}

func (s *oneManifest) Commit(_ context.Context, c medium.Commit) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.all.Add) == 0 {
		s.first = c.Mark.Ordinal
	}
	s.all.Mark, s.all.Root, s.all.Add = c.Mark, c.Root, append(s.all.Add, c.Add...)
	if c.Change != nil {
		s.all.Change = c.Change
	}
	return nil
}

// observedRoots calls a function for each version whose map is opened.
type observedRoots struct {
	Store
	onRead func()
}

func (s observedRoots) ReadRoot(ctx context.Context, number uint64) ([]byte, error) {
	s.onRead()
	return s.Store.ReadRoot(ctx, number)
}

// writeAndSnapshot makes a version after a write to the first pages.
func writeAndSnapshot(t *testing.T, v *Volume, pages int) {
	t.Helper()
	data := make([]byte, pages*atoll.BlockSize)
	for i := range pages {
		data[i*atoll.BlockSize] = 1
	}
	no(t, v.Write(t.Context(), nil, data, 0, true))
	_, err := v.Backup(t.Context(), BackupOptions{})
	no(t, err)
	no(t, v.Settled(t.Context()))
}

// versionCost is what a piece of work took.
type versionCost struct {
	maps, allocated int64
	took            time.Duration
}

// costsWithVersions measures a volume whose first version fills a segment, and whose others change one page each.
func costsWithVersions(t *testing.T, versions, segmentPages int) (search, firstDU, nextDU versionCost) {
	c, ctx := mediumtest.NewCluster(t, 1), t.Context()
	defer c.Close()
	owner := c.Owner("primary")
	rec, err := medium.Create(ctx, owner.Options(), catalog.Medium{Name: "disk", Kind: catalog.KindVolume, Owner: "root", Size: 1 << 30, Policy: catalog.Policy{Replicas: 1}})
	no(t, err)
	m := owner.Open(rec.ID)
	gathered := &oneManifest{Store: OnMedium(m)}
	v := mustOpen(t, gathered, Options{Mode: Writethrough})
	writeAndSnapshot(t, v, segmentPages)
	no(t, m.Roll(ctx, catalog.Hot))
	for range versions - 1 {
		writeAndSnapshot(t, v, 1)
	}
	v.Abort()
	no(t, m.Commit(ctx, gathered.all))
	no(t, m.Close(ctx))

	var opened atomic.Int64
	v = mustOpen(t, observedRoots{OnMedium(owner.Open(rec.ID)), func() { opened.Add(1) }}, Options{Mode: Writethrough})
	defer v.Abort()
	measure := func(work func()) versionCost {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		opened.Store(0)
		begun := time.Now()
		work()
		took := time.Since(begun)
		runtime.ReadMemStats(&after)
		return versionCost{opened.Load(), int64(after.TotalAlloc - before.TotalAlloc), took}
	}
	list := v.Versions()
	du := func() {
		counts, err := v.Changed(ctx, list)
		if err != nil || len(counts) != versions || counts[2] != atoll.BlockSize {
			t.Fatalf("%d of %d versions counted, the second with %d bytes: %v", len(counts), versions, counts[2], err)
		}
	}
	firstDU, nextDU = measure(du), measure(du)
	indexes := map[*childIndex]bool{}
	unique := measure(func() {
		for _, version := range list {
			_, _, err := v.Usage(ctx, version.Number)
			no(t, err)
			indexes[v.hist.children.Load()] = true
		}
	})
	if len(indexes) != 1 || indexes[nil] || unique.maps > 2*int64(versions) {
		t.Errorf("the unique bytes of %d versions cost %+v, and %d indexes of their children", versions, unique, len(indexes))
	}
	for i := range 5 {
		cost := measure(func() {
			live, err := v.liveRuns(ctx, gathered.first)
			if err != nil || len(live) == 0 {
				t.Fatalf("%d live runs: %v", len(live), err)
			}
		})
		if i == 0 {
			search = cost
		}
		// A search that finds a buffer pool empty allocates more.
		search = versionCost{cost.maps, min(search.allocated, cost.allocated), min(search.took, cost.took)}
	}
	return search, firstDU, nextDU
}

func TestGrowthWithVersions(t *testing.T) {
	tiertest.Standard(t)
	if tiertest.FullSize() {
		compareVersionCosts(t, 88, 8760, 8000)
		return
	}
	synctest.Test(t, func(t *testing.T) { compareVersionCosts(t, 44, 440, 100) })
}

func compareVersionCosts(t *testing.T, few, many, segmentPages int) {
	search, du, _ := costsWithVersions(t, few, segmentPages)
	agedSearch, agedDU, nextDU := costsWithVersions(t, many, segmentPages)
	if agedSearch.maps > search.maps || agedSearch.allocated > search.allocated*3/2 {
		t.Errorf("finding live blocks costs %+v with %d versions, and %+v with %d", search, few, agedSearch, many)
	}
	if agedDU.maps > 2*int64(many) || agedDU.allocated/int64(many) > du.allocated/int64(few)*3/2 {
		t.Errorf("du costs %+v with %d versions, and %+v with %d", du, few, agedDU, many)
	}
	if nextDU.maps > 0 {
		t.Errorf("a repeated du has opened %d maps", nextDU.maps)
	}
	if tiertest.FullSize() {
		figure := func(work string, aged, young versionCost) {
			tiertest.Figure(t, work, fmt.Sprintf("%.1f times (%.0f ms)", aged.took.Seconds()/young.took.Seconds(), aged.took.Seconds()*1000), "3 times")
		}
		figure("compaction's search, 8,760 : 88 versions", agedSearch, search)
		figure("first du, 8,760 : 88 versions", agedDU, du)
		figure("later du of 8,760 : first du of 88", nextDU, du)
	}
}

func TestChangedFollowsDeletions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, ctx := mustOpen(t, newMemStore(1<<20, 1), Options{Mode: Writethrough}), t.Context()
		defer v.Abort()
		for _, pages := range []int{4, 3, 2, 1} {
			writeAndSnapshot(t, v, pages)
		}
		expect := func(want map[uint64]int64) {
			t.Helper()
			synctest.Wait()
			got, err := v.Changed(ctx, v.Versions())
			if err != nil || !maps.Equal(got, want) {
				t.Errorf("got %v, %v; want %v", got, err, want)
			}
		}
		if err := v.DeleteVersions(ctx, []uint64{2, 5}); !errors.Is(err, atoll.ErrNotExist) {
			t.Errorf("deleting a missing version: %v", err)
		}
		expect(map[uint64]int64{1: 16 << 10, 2: 12 << 10, 3: 8 << 10, 4: 4 << 10})
		no(t, v.DeleteVersions(ctx, []uint64{2, 3}))
		expect(map[uint64]int64{1: 16 << 10, 4: 12 << 10})
	})
}

// A deleted version goes even if counting its blocks takes longer than the time between snapshots.
func TestSnapshotsDoNotRestartRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := mustOpen(t, observedRoots{newMemStore(1<<20, 1), func() { time.Sleep(70 * time.Second) }}, Options{Mode: Writethrough})
		defer v.Abort()
		writeAndSnapshot(t, v, 2)
		writeAndSnapshot(t, v, 1)
		no(t, v.DeleteVersion(t.Context(), 1))
		for range 5 {
			time.Sleep(time.Minute)
			writeAndSnapshot(t, v, 1)
		}
		if !v.gone(1) {
			t.Error("the version is still there")
		}
		no(t, v.Verify(t.Context()))
	})
}
