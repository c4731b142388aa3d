package volume

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// pageSpec says what a page holds: noise random bytes, and then repeated text.
type pageSpec struct{ round, noise int }

// These are amounts of noise.
const (
	shrinksTenfold = 340
	shrinksByHalf  = 2000
	random         = atoll.BlockSize
)

func (s pageSpec) fill(p []byte, page int64) {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], uint64(page))
	seed[8] = byte(s.round)
	copy(p, secretPage(page, s.round))
	_, _ = rand.NewChaCha8(seed).Read(p[:s.noise])
}

// zipRig is a volume with a model of its contents.
type zipRig struct {
	*mediumtest.Cluster
	t      *testing.T
	owner  *mediumtest.Owner
	memory *budget.Share
	m      *medium.Medium
	v      *Volume
	pages  map[int64]pageSpec
	round  int
}

var (
	threeReplicas = catalog.Policy{Replicas: 3, Segment: 256}
	twoPlusOne    = catalog.Policy{Replicas: 2, Data: 2, Parity: 1, Segment: 256}
)

func withZipRig(t *testing.T, test func(*testing.T, *zipRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &zipRig{Cluster: mediumtest.NewCluster(t, 3), t: t, pages: map[int64]pageSpec{}}
		defer r.Close()
		test(t, r)
	})
}

func (r *zipRig) create(kind catalog.MediumKind, p catalog.Policy) {
	r.owner = r.Owner("owner")
	rec, err := medium.Create(r.t.Context(), r.owner.Options(), catalog.Medium{Name: "m", Kind: kind, Owner: "root", Size: 2 * IndexBytes, Policy: p})
	no(r.t, err)
	r.open(rec.ID)
}

// open opens a medium with empty caches.
func (r *zipRig) open(id atoll.MediumID) {
	opts := r.owner.Options()
	opts.Compression, opts.Cache = r.memory, medium.NewCache()
	m, err := medium.Open(r.t.Context(), opts, id)
	no(r.t, err)
	v := mustOpen(r.t, OnMedium(m), Options{Mode: Writethrough})
	r.owner.Defer(func() { v.Abort(); _ = m.Close(r.t.Context()) })
	r.m, r.v = m, v
}

func (r *zipRig) reopen() {
	no(r.t, errors.Join(r.v.Close(r.t.Context()), r.m.Close(r.t.Context())))
	r.open(r.m.Info().ID)
}

// tryWrite writes n pages in pieces of 16.
func (r *zipRig) tryWrite(first, n int64, noise int) error {
	r.round++
	spec := pageSpec{r.round, noise}
	for end := first + n; first < end; first += 16 {
		p := make([]byte, min(16, end-first)*atoll.BlockSize)
		for i := range int64(len(p) / atoll.BlockSize) {
			spec.fill(p[i*atoll.BlockSize:], first+i)
		}
		if err := r.v.Write(r.t.Context(), nil, p, first*atoll.BlockSize, true); err != nil {
			return err
		}
		for i := range int64(len(p) / atoll.BlockSize) {
			r.pages[first+i] = spec
		}
	}
	return nil
}

func (r *zipRig) write(first, n int64, noise int) { r.t.Helper(); no(r.t, r.tryWrite(first, n, noise)) }

func (r *zipRig) discard(first, n int64) {
	no(r.t, r.v.Discard(r.t.Context(), first*atoll.BlockSize, n*atoll.BlockSize, true))
	for i := range n {
		delete(r.pages, first+i)
	}
}

// sealAndCompact seals everything, and gives the compactor time.
func (r *zipRig) sealAndCompact() catalog.CompressionSummary {
	r.t.Helper()
	no(r.t, r.v.sealAndCheckpoint(r.t.Context(), r.m))
	time.Sleep(3 * easyRest)
	return r.m.Compression()
}

func (r *zipRig) setCompress(on bool) {
	no(r.t, r.m.Update(r.t.Context(), func(m *catalog.Medium) { m.Policy.Compress = on }))
}

// compare reads n pages in long and in short reads.
func (r *zipRig) compare(v *Volume, pages map[int64]pageSpec, first, n int64) {
	r.t.Helper()
	got, want := make([]byte, 300*atoll.BlockSize), make([]byte, atoll.BlockSize)
	for at, step := first, int64(1); at < first+n; at, step = at+step, map[int64]int64{1: 300, 300: 7, 7: 1}[step] {
		no(r.t, v.Read(r.t.Context(), got[:step*atoll.BlockSize], at*atoll.BlockSize))
		for i := range step {
			clear(want)
			if spec, ok := pages[at+i]; ok {
				spec.fill(want, at+i)
			}
			if !bytes.Equal(got[i*atoll.BlockSize:][:atoll.BlockSize], want) {
				r.t.Fatalf("page %d is not that of %+v", at+i, pages[at+i])
			}
		}
	}
}

// check reopens the volume, and checks the first n pages and all structures.
func (r *zipRig) check(n int64) {
	r.t.Helper()
	r.reopen()
	r.compare(r.v, r.pages, 0, n)
	_, bad := r.m.Mend(r.t.Context())
	no(r.t, errors.Join(r.v.Verify(r.t.Context()), r.m.Check(r.t.Context()), errors.Join(bad...)))
}

// wantCompressed expects n pages in compressed segments that take between two parts of that.
func (r *zipRig) wantCompressed(s catalog.CompressionSummary, n int64, low, high float64) {
	r.t.Helper()
	plain := n * atoll.BlockSize
	if part := float64(s.Stored) / float64(plain); s.Plain < plain*31/32 || s.Plain > plain*33/32 || part < low || part > high {
		r.t.Fatalf("%+v: want about %d bytes stored in %v to %v of that", s, plain, low, high)
	}
}

func compressing(p catalog.Policy) catalog.Policy {
	p.Compress = true
	return p
}

// Versions, views and clones read what the primary has compressed, compacted and compressed again.
func TestCompression(t *testing.T) {
	tiertest.Standard(t)
	large := threeReplicas
	large.Segment = 4096 // Its compressed segment has several pages of lengths.
	for name, c := range map[string]struct {
		policy    catalog.Policy
		pages     int64
		encrypted bool
		memory    int64
	}{
		"replicas":         {threeReplicas, 800, false, 1 << 30},
		"large encrypted":  {large, 2400, true, 1 << 30},
		"coded":            {twoPlusOne, 800, false, 1 << 30},
		"coded, no memory": {twoPlusOne, 800, true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			withZipRig(t, func(t *testing.T, r *zipRig) {
				if c.encrypted {
					r.Encrypt()
				}
				r.memory = budget.NewShare(budget.Compression, c.memory)
				r.create(catalog.KindVolume, c.policy)
				throughVersions(r, c.pages)
				if files := plaintextIn(r.Cluster); c.encrypted && len(files) > 0 {
					t.Errorf("plaintext in %v", files)
				}
				if no(t, r.Ledger.Err()); r.memory.Used() != 0 {
					t.Errorf("%d bytes of memory are still claimed", r.memory.Used())
				}
			})
		})
	}
}

func throughVersions(r *zipRig, n int64) {
	t, ctx := r.t, r.t.Context()
	r.write(0, n, shrinksByHalf)
	r.write(100, 3, random)
	version, err := r.v.Backup(ctx, BackupOptions{})
	no(t, errors.Join(err, r.v.Settled(ctx)))
	then := maps.Clone(r.pages)
	if s := r.sealAndCompact(); s != (catalog.CompressionSummary{}) {
		t.Errorf("without the setting: %+v", s)
	}
	before := r.m.Stats()
	r.setCompress(true)
	s := r.sealAndCompact()
	r.wantCompressed(s, n, 0.5, 0.6)
	if after := r.m.Stats(); after.Raw > before.Raw*7/10 || after.Coded < s.Stored*9/10 || after.Stored > before.Stored*7/10 {
		t.Errorf("%+v became %+v", before, after)
	}
	r.check(n)

	view, err := medium.OpenView(ctx, r.Owner("reader").Options(), r.v.id, medium.VersionSpec{Number: version.Number})
	no(t, err)
	old, err := OpenVersion(ctx, view, Options{})
	no(t, err)
	r.compare(old, then, 0, n)
	no(t, errors.Join(old.Close(ctx), view.Close(ctx)))

	r.write(n, n, shrinksByHalf)
	r.wantCompressed(r.sealAndCompact(), 2*n, 0.5, 0.6)
	for page := n; page < 2*n; page += 8 {
		r.discard(page, 6)
	}
	r.wantCompressed(r.sealAndCompact(), n+n/4, 0.5, 0.65)
	r.check(2 * n)

	policy := r.m.Info().Policy
	policy.Segment = max(policy.Segment, 1024) // Flatten appends up to 512 blocks at once.
	rec, err := medium.Clone(ctx, r.owner.Options(), r.m, version.Number, catalog.Medium{Name: "clone", Policy: policy})
	no(t, err)
	r.pages = then
	r.open(rec.ID)
	r.compare(r.v, then, 0, n)
	no(t, r.v.Flatten(ctx, nil))
	r.wantCompressed(r.sealAndCompact(), n, 0.5, 0.6)
	r.check(n)
}

// The power fails at each sync of a compression, and of the compaction of its result. The next primary has all data,
// and finishes the work.
func TestPowerCutsWhileCompressing(t *testing.T) {
	tiertest.Standard(t)
	const pages = 160
	for at, done := 1, false; !done && !t.Failed(); at++ {
		withZipRig(t, func(t *testing.T, r *zipRig) {
			if at%2 == 0 {
				r.Encrypt()
			}
			r.create(catalog.KindVolume, []catalog.Policy{threeReplicas, twoPlusOne}[at/2%2])
			r.write(0, pages, shrinksByHalf)
			r.write(40, 2, random)
			no(t, r.v.sealAndCheckpoint(t.Context(), r.m))
			r.setCompress(true)
			cut := r.blackoutAtSync(at)
			r.v.Reclaim()
			time.Sleep(time.Second)
			for o, victim := range r.m.Movable() {
				if victim.Compressed {
					_, _ = r.v.compact(t.Context(), o) // It fails if the power does.
				}
			}
			time.Sleep(time.Second)
			disks := cut()
			if done = disks == nil; done {
				if at < 20 {
					t.Errorf("the work has only %d syncs", at)
				}
				return
			}
			r.v.Abort()
			_ = r.m.Close(t.Context())
			r.StartAll(disks)
			r.owner = r.Owner("next")
			r.open(r.v.id)
			r.compare(r.v, r.pages, 0, pages)
			r.wantCompressed(r.sealAndCompact(), pages, 0.5, 0.65)
			r.check(pages)
		})
	}
}

// blackoutAtSync cuts all power at the nth sync from now. Its result ends the wait, and returns the disks that a cut has left.
func (r *zipRig) blackoutAtSync(n int) func() []*hosttest.Disk {
	var mu sync.Mutex
	var disks []*hosttest.Disk
	rng, mode := rand.New(rand.NewPCG(uint64(n), 1)), []hosttest.CrashMode{hosttest.LoseUnsynced, hosttest.KeepAll, hosttest.Random}[n%3]
	for _, id := range r.IDs() {
		r.Disk(id).OnSync(func(hosttest.SyncPoint) {
			mu.Lock()
			defer mu.Unlock()
			if n--; n == 0 {
				disks = r.Blackout(rng, mode)
			}
		})
	}
	return func() []*hosttest.Disk {
		mu.Lock()
		defer mu.Unlock()
		n = 0
		return disks
	}
}

func TestIncompressibleDataIsTriedOnce(t *testing.T) {
	for _, policy := range []catalog.Policy{threeReplicas, twoPlusOne} {
		withZipRig(t, func(t *testing.T, r *zipRig) {
			r.create(catalog.KindVolume, policy)
			r.write(0, 700, random)
			r.sealAndCompact()
			before := r.m.Stats()
			r.setCompress(true)
			s, after := r.sealAndCompact(), r.m.Stats()
			if s.Stored != 0 || s.Skipped < 690*atoll.BlockSize || after.Moved > before.Moved+64<<10 {
				t.Errorf("%+v after copying %d bytes", s, after.Moved-before.Moved)
			}
			r.reopen()
			if list, _ := r.m.Uncoded(); len(list) > 0 || r.m.Recoding() || r.m.Compression().Skipped != s.Skipped {
				t.Errorf("the next primary tries %v again: %+v", list, r.m.Compression())
			}
			for page := int64(0); page < 700; page += 8 {
				r.discard(page, 6)
			}
			if r.sealAndCompact(); r.m.Stats().Stored > after.Stored/2 {
				t.Errorf("the garbage stays: %+v", r.m.Stats())
			}
			r.check(700)
		})
	}
}

// Compaction has mixed the map and the index with the data before.
func TestCompressionLeavesIndexAndYoungData(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		const data = IndexBytes / atoll.BlockSize
		r.create(catalog.KindFS, twoPlusOne)
		for i := range int64(20) {
			r.write(i*16, 16, shrinksTenfold)
			r.write(data+i*16, 16, shrinksByHalf)
		}
		r.sealAndCompact()
		no(t, r.m.Update(t.Context(), func(m *catalog.Medium) { m.Policy.Compress, m.Policy.ColdAfter = true, time.Hour }))
		r.wantCompressed(r.sealAndCompact(), 320, 0.5, 0.65)
		r.write(data+320, 320, shrinksByHalf)
		s := r.sealAndCompact()
		if r.wantCompressed(s, 320, 0.5, 0.65); s.Waiting < 320*atoll.BlockSize || r.m.ClassSummary().Due.IsZero() {
			t.Errorf("young data does not wait: %+v", s)
		}
		time.Sleep(time.Hour)
		r.wantCompressed(r.sealAndCompact(), 640, 0.5, 0.65)
		r.check(320)
		r.compare(r.v, r.pages, data, 640)
	})
}

func TestTurningCompressionOff(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, compressing(threeReplicas))
		r.write(0, 800, shrinksTenfold)
		s := r.sealAndCompact()
		r.wantCompressed(s, 800, 0.1, 0.17)
		r.setCompress(false)
		r.write(800, 400, shrinksTenfold)
		for page := int64(0); page < 800; page += 8 {
			r.discard(page, 5)
		}
		if now := r.sealAndCompact(); now.Stored != s.Stored || r.m.Recoding() || r.m.Stats().Dead-r.m.Garbage().Ready < s.Stored/2 {
			t.Errorf("%+v became %+v, with %+v", s, now, r.m.Garbage())
		}

		// Another redundancy expands the data, but not while space is short.
		use := func(percent int64) {
			for _, id := range r.IDs() {
				r.Report(id, catalog.NodeReport{Total: 1 << 50, Free: 1 << 50 / 100 * (100 - percent)})
			}
			time.Sleep(2 * time.Second) // The primary learns of it within a second.
			r.m.RefreshRoom(t.Context())
		}
		use(90)
		no(t, r.m.Update(t.Context(), func(m *catalog.Medium) { m.Policy = twoPlusOne }))
		if now := r.sealAndCompact(); now.Stored != s.Stored {
			t.Errorf("on full disks %+v became %+v", s, now)
		}
		for o, victim := range r.m.Movable() {
			if victim.Compressed {
				if _, err := r.v.compact(t.Context(), o); !errors.Is(err, medium.ErrExpands) {
					t.Errorf("compaction of segment %d: %v", o, err)
				}
			}
		}
		use(10)
		if now := r.sealAndCompact(); now.Stored != 0 {
			t.Errorf("with space %+v became %+v", s, now)
		}
		r.check(1200)
	})
}

// Without a third node nothing can be compressed, and nothing is copied in vain.
func TestCompressionWaitsForNodes(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, threeReplicas)
		r.write(0, 600, shrinksByHalf)
		r.sealAndCompact()
		r.Report(3, catalog.NodeReport{Total: 1 << 40, Free: 1 << 40, ReadOnly: true})
		moved := r.m.Stats().Moved
		r.setCompress(true)
		time.Sleep(3 * easyRest)
		if s := r.m.Stats(); s.Moved != moved || r.m.Recoding() {
			t.Errorf("%d bytes were copied", s.Moved-moved)
		}
		r.Report(3, catalog.NodeReport{Total: 1 << 40, Free: 1 << 40})
		r.wantCompressed(r.sealAndCompact(), 600, 0.5, 0.6)
	})
}

// corruptEverywhere damages a block of a segment on all nodes.
func (r *zipRig) corruptEverywhere(o atoll.Ordinal, block int64) {
	hit := 0
	for name := range r.Files() {
		node, path, _ := strings.Cut(name, ":")
		for _, id := range r.IDs() {
			if fmt.Sprint(id) == node && strings.Contains(path, fmt.Sprintf("-%08x-", uint32(o))) {
				no(r.t, r.Disk(id).Corrupt(path, block*atoll.BlockSize+100, 1))
				hit++
			}
		}
	}
	if hit != 3 {
		r.t.Fatalf("segment %d has %d files", o, hit)
	}
}

func TestDamageOfCompressedSegment(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, compressing(threeReplicas))
		r.write(0, 200, shrinksByHalf)
		r.wantCompressed(r.sealAndCompact(), 200, 0.5, 0.6)
		lost := func(block int64) (n int) {
			for o, victim := range r.m.Movable() {
				if victim.Compressed {
					r.corruptEverywhere(o, block)
				}
			}
			r.reopen()
			got, want := make([]byte, atoll.BlockSize), make([]byte, atoll.BlockSize)
			for page := int64(199); page >= 0; page-- {
				err := r.v.Read(t.Context(), got, page*atoll.BlockSize)
				if r.pages[page].fill(want, page); errors.Is(err, atoll.ErrCorrupt) {
					n++
				} else if err != nil || !bytes.Equal(got, want) {
					t.Fatalf("page %d is wrong: %v", page, err)
				}
			}
			return n
		}
		if n := lost(1); n > 0 {
			t.Errorf("a page of lengths costs %d pages", n)
		}
		if n := lost(50); n < 2 || n > 3 {
			t.Errorf("a block of frames costs %d pages", n)
		}
		if err := r.v.Verify(t.Context()); !errors.Is(err, atoll.ErrCorrupt) {
			t.Errorf("verify: %v", err)
		}
	})
}

func TestDamageDoesNotStopCompression(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, threeReplicas)
		r.write(0, 1000, shrinksByHalf)
		r.sealAndCompact()
		r.corruptEverywhere(1, 5)
		r.setCompress(true)
		if s := r.sealAndCompact(); s.Plain < 700*atoll.BlockSize || r.m.Recoding() {
			t.Errorf("%+v", s)
		}
	})
}

// The disks hold far more than their size. With a node down, compaction could only expand that.
func TestFullClusterOfCompressedData(t *testing.T) {
	tiertest.Standard(t)
	withZipRig(t, func(t *testing.T, r *zipRig) {
		const disk, batch, pages = 32 << 20, 1024, 12 * 1024 // Smaller disks reserve less than a segment for compaction.
		r.Limit(disk)
		time.Sleep(time.Millisecond)
		r.create(catalog.KindVolume, compressing(threeReplicas))
		for first := int64(0); first < pages; first += batch {
			r.write(first, batch, shrinksTenfold)
			r.sealAndCompact()
		}
		r.wantCompressed(r.m.Compression(), pages, 0.1, 0.17)
		fill := func(first, step int64) (end int64) {
			for end = first; ; end += step {
				if err := r.tryWrite(end, 64, random); err != nil {
					if !errors.Is(err, atoll.ErrNoSpace) {
						t.Fatal(err)
					}
					return end
				}
			}
		}
		end := fill(0, 128) // Half of each compressed segment dies.
		r.Kill(3)
		r.Report(3, catalog.NodeReport{Total: disk, ReadOnly: true})
		time.Sleep(easyRest)
		for page := end / 128 * 128; page < pages; page += 8 {
			r.discard(page, 4)
		}
		time.Sleep(3 * easyRest)
		stored := r.m.Compression().Stored
		if g := r.m.Garbage(); g.Ready > stored/8 {
			t.Errorf("garbage that cannot be freed counts: %+v", g)
		}
		r.discard(0, pages*3/4)
		time.Sleep(3 * easyRest)
		if now := r.m.Compression().Stored; now > stored/2 {
			t.Errorf("%d of %d compressed bytes are left", now, stored)
		}
		r.write(0, 2*batch, random)
		r.compare(r.v, r.pages, 0, pages)
	})
}

func TestEncryptingCompressedVolume(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, catalog.Policy{Replicas: 3, Segment: 1024, Classes: catalog.Classes{Compress: true}})
		r.write(0, 500, shrinksByHalf)
		r.wantCompressed(r.sealAndCompact(), 500, 0.5, 0.6)
		no(t, errors.Join(r.v.Close(t.Context()), r.m.Close(t.Context())))
		r.Encrypt()
		r.owner = r.Owner("with a key")
		r.open(r.v.id)
		no(t, r.v.Encrypt(t.Context(), r.m, nil))
		r.wantCompressed(r.sealAndCompact(), 500, 0.5, 0.6)
		if files := r.Holding([]byte(secretText)); len(files) > 0 || r.m.Info().Plaintext {
			t.Errorf("plaintext in %v", files)
		}
		no(t, r.Ledger.Err())
		r.check(500)
	})
}

func TestEstimateCompression(t *testing.T) {
	withZipRig(t, func(t *testing.T, r *zipRig) {
		r.create(catalog.KindVolume, threeReplicas)
		if e, err := r.v.EstimateCompression(t.Context()); err != nil || e != (Estimate{}) {
			t.Errorf("empty volume: %+v, %v", e, err)
		}
		r.write(0, 1536, shrinksByHalf)
		for leaf := range int64(20) { // Sparse leaves weigh little.
			r.write(1<<20+leaf*fan, 1, 0)
		}
		e, err := r.v.EstimateCompression(t.Context())
		no(t, err)
		r.setCompress(true)
		s := r.sealAndCompact()
		if e.Plain != 1556*atoll.BlockSize || e.Sampled > e.Plain/4 || e.Stored < s.Stored*9/10 || e.Stored > s.Stored*11/10 {
			t.Errorf("estimate %+v, result %+v", e, s)
		}
	})
}
