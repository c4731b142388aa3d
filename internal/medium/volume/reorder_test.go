package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const fragmentedSize = 4 << 20

// fragmentedDisk is a volume that was filled, backed up and overwritten at random.
type fragmentedDisk struct {
	*medBacking
	v            *Volume
	version      uint64
	old, current []byte
}

func withFragmented(t *testing.T, prepare func(*mediumtest.Cluster), test func(*testing.T, *fragmentedDisk)) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 3)
		defer c.Close()
		if prepare != nil {
			prepare(c)
		}
		d := &fragmentedDisk{medBacking: &medBacking{t: t, c: c, count: new(int)}, old: make([]byte, fragmentedSize)}
		d.next()
		d.med = d.owner.Open(createMedium(t, d.owner, fragmentedSize).ID)
		d.v = mustOpen(t, d.store(), Options{})
		defer func() { d.v.Abort() }()
		_, _ = rand.NewChaCha8([32]byte{}).Read(d.old)
		no(t, d.v.Write(t.Context(), nil, d.old, 0, false))
		version, err := d.v.Backup(t.Context(), BackupOptions{})
		no(t, err)
		no(t, d.v.Settled(t.Context()))
		d.version, d.current = version.Number, bytes.Clone(d.old)
		overwrite(t, d.v, d.current, 1)
		test(t, d)
	})
}

// overwrite changes a fifth of the pages, in v and in its image.
func overwrite(t *testing.T, v *Volume, image []byte, seed uint64) {
	pages := rand.New(rand.NewPCG(seed, 0)).Perm(len(image) / atoll.BlockSize)
	for _, p := range pages[:len(pages)/5] {
		put(t, v, pageNo(p), seed<<32+uint64(p))
		stamp(image[p*atoll.BlockSize:][:atoll.BlockSize], seed<<32+uint64(p))
	}
}

func scanEquals(t *testing.T, v *Volume, want []byte) {
	t.Helper()
	got := make([]byte, len(want))
	no(t, v.Read(t.Context(), got, 0))
	if i := diff(got, want); i >= 0 {
		t.Fatalf("page %d differs", i/atoll.BlockSize)
	}
}

// layoutOf returns v's locations and its number of extents on disk. It checks what Gather reads, which has no fallback.
func layoutOf(t *testing.T, v *Volume, want []byte) ([]atoll.Location, int) {
	t.Helper()
	locs, got := make([]atoll.Location, len(want)/atoll.BlockSize), make([]byte, len(want))
	no(t, v.pages.lookup(t.Context(), 0, locs))
	extents, err := v.gatherer.Gather(t.Context(), locs, got, make([]uint32, len(locs)))
	no(t, err)
	if i := diff(got, want); i >= 0 {
		t.Fatalf("gathered page %d differs", i/atoll.BlockSize)
	}
	return locs, extents
}

func (d *fragmentedDisk) wantExtents(low, high int) {
	d.t.Helper()
	if _, n := layoutOf(d.t, d.v, d.current); n < low || n > high {
		d.t.Fatalf("the volume has %d extents, want %d to %d", n, low, high)
	}
}

func (d *fragmentedDisk) crash() {
	d.medBacking = d.reopen(true, d.v.Abort).(*medBacking)
	d.v = mustOpen(d.t, d.store(), Options{})
}

func (d *fragmentedDisk) verify() {
	scanEquals(d.t, d.v, d.current)
	no(d.t, d.v.Verify(d.t.Context()))
	no(d.t, d.med.Check(d.t.Context()))
}

func TestScanLeadsToReordering(t *testing.T) {
	withFragmented(t, nil, func(t *testing.T, d *fragmentedDisk) {
		time.Sleep(6*easyRest + time.Second) // The scans begin just after a check for idleness.
		d.wantExtents(300, math.MaxInt)      // Nobody has scanned it.
		before, _ := layoutOf(t, d.v, d.current)
		for range 12 {
			scanEquals(t, d.v, d.current)
			time.Sleep(2 * time.Second)
		}
		d.wantExtents(300, math.MaxInt) // It was never idle.
		if !d.v.Reordering() {
			t.Fatal("no pass is due")
		}
		time.Sleep(time.Minute)
		d.wantExtents(1, 4)
		if after, _ := layoutOf(t, d.v, d.current); !slices.Equal(before, after) {
			t.Fatal("locations have changed, which diffs would report")
		}
		first := d.med.Stats()
		scanEquals(t, d.v, d.current)
		time.Sleep(time.Minute)
		if s := d.med.Stats(); s.Moved != first.Moved || s.Moved > s.Live*5/4 || s.Stored > s.Live*9/8 || d.v.Reordering() {
			t.Fatalf("after the pass: %+v; after another scan: %+v", first, s)
		}
		d.crash()
		d.wantExtents(1, 4)
		d.verify()
	})
}

func TestReorderBesideEncryptedClonesAndViews(t *testing.T) {
	withFragmented(t, func(c *mediumtest.Cluster) { c.Encrypt() }, func(t *testing.T, d *fragmentedDisk) {
		store, done := d.view(d.version)
		defer done()
		view, err := OpenVersion(t.Context(), store, Options{})
		no(t, err)
		defer view.Abort()
		clone, image := mustOpen(t, d.clone(d.version, 1).store(), Options{}), bytes.Clone(d.old)
		defer clone.Abort()
		overwrite(t, clone, image, 2)
		for _, v := range []*Volume{d.v, clone} { // Sealing starts a compaction, which would take a pass's sources away.
			no(t, v.store.(onMedium).SealOpen(t.Context()))
			no(t, v.Checkpoint(t.Context()))
		}
		time.Sleep(5 * time.Second)
		for i, v := range []*Volume{d.v, clone, d.v, clone} {
			n, cost, err := v.Reorder(t.Context(), []uint32{0, 1}, math.MaxInt64)
			if err != nil || n != 2 || (cost > 0) != (i < 2) {
				t.Fatalf("pass %d: %d leaves, %d bytes, %v", i, n, cost, err)
			}
		}
		time.Sleep(5 * time.Second) // The sources go, and the readers' manifests are stale.
		for v, want := range map[*Volume][]byte{view: d.old, clone: image} {
			scanEquals(t, v, want)
			layoutOf(t, v, want)
		}
		d.wantExtents(1, 4)
		d.verify()
	})
}

func TestCompactionKeepsOrder(t *testing.T) {
	withFragmented(t, nil, func(t *testing.T, d *fragmentedDisk) {
		_, _, err := d.v.Reorder(t.Context(), []uint32{0, 1}, math.MaxInt64)
		no(t, err)
		no(t, d.med.SealOpen(t.Context()))
		no(t, d.v.Checkpoint(t.Context()))
		for o := range d.med.Movable() {
			if _, err := d.v.compact(t.Context(), o); !errors.Is(err, atoll.ErrNotExist) {
				no(t, err)
			}
		}
		d.wantExtents(1, 16)
		d.verify()
	})
}

func TestReorderKeepsItsLimits(t *testing.T) {
	refused := func(d *fragmentedDisk, limit int64) {
		if _, cost, err := d.v.Reorder(d.t.Context(), []uint32{0, 1}, limit); cost != 0 || err != nil {
			d.t.Fatalf("it copied %d bytes: %v", cost, err)
		}
		d.wantExtents(300, math.MaxInt)
	}
	withFragmented(t, func(c *mediumtest.Cluster) { c.Limit(24 << 20) }, func(t *testing.T, d *fragmentedDisk) {
		time.Sleep(5 * time.Second) // The nodes report their space.
		refused(d, math.MaxInt64)
		if err := (passPacer{d.v}).Wait(t.Context(), 12<<20); !errors.Is(err, atoll.ErrNoSpace) {
			t.Fatalf("a pass goes on without space: %v", err)
		}
	})
	withFragmented(t, nil, func(t *testing.T, d *fragmentedDisk) {
		refused(d, 1<<20)
		refused(d, 2400<<10) // The first leaf alone needs more.
		d.verify()
	})
}

// The primary dies between any two changes of the catalog that a pass makes.
func TestCrashWhileReordering(t *testing.T) {
	tiertest.Extended(t)
	for step, finished := 0, false; !finished && !t.Failed(); step++ {
		t.Run(fmt.Sprint(step), func(t *testing.T) {
			withFragmented(t, nil, func(t *testing.T, d *fragmentedDisk) {
				d.c.SlowCatalog(10 * time.Millisecond)
				ctx, cancel := context.WithCancel(t.Context())
				ended, v := make(chan error, 1), d.v
				go func() {
					_, _, err := v.Reorder(ctx, []uint32{0, 1}, math.MaxInt64)
					ended <- err
				}()
				time.Sleep(time.Duration(5+10*step) * time.Millisecond)
				finished = len(ended) > 0
				d.crash()
				cancel()
				if err := <-ended; finished {
					no(t, err)
					d.wantExtents(1, 4)
				}
				d.verify()
			})
		})
	}
}

// reorder is a step of the model of versions: a pass over a random set of segments.
func (d *histDisk) reorder(m *medium.Medium) {
	var p pass
	for _, s := range m.Movable() {
		p.sources = append(p.sources, s)
	}
	slices.SortFunc(p.sources, func(a, b medium.Victim) int { return int(a.Ordinal) - int(b.Ordinal) })
	p.sources = slices.DeleteFunc(p.sources, func(medium.Victim) bool { return d.m.rng.IntN(3) == 0 })
	err := d.v.runPass(d.m.t.Context(), m, p)
	d.note("reorder %v: %v", p.sources, err)
	if !errors.Is(err, atoll.ErrNotExist) {
		d.ok(err)
	}
}
