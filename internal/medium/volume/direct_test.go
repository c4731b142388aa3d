package volume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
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

// With segments of 600 blocks and two data shards, a direct segment takes two or three pieces.
const (
	piecePages = 320
	pieceBytes = piecePages * atoll.BlockSize
)

var twoPlusOne = catalog.Policy{Replicas: 2, Data: 2, Parity: 1}

func newCodedVolume(t *testing.T, o *mediumtest.Owner, policy catalog.Policy, mode Mode) *secretVolume {
	policy.Segment = 600
	rec, err := medium.Create(t.Context(), o.Options(), catalog.Medium{Name: "disk", Kind: catalog.KindVolume, Size: 1 << 30, Policy: policy})
	no(t, err)
	return openSecretVolume(t, o, rec.ID, mode, map[int64]int{})
}

// upload writes n pieces at once, from piece number first on. The model forgets those that fail.
func (s *secretVolume) upload(round, first, n int) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		var data []byte
		from := int64(first+i) * piecePages
		for page := range int64(piecePages) {
			data = append(data, secretPage(from+page, round)...)
		}
		wg.Go(func() { errs[i] = s.Write(Direct(s.t.Context()), nil, data, from*atoll.BlockSize, true) })
	}
	wg.Wait()
	for i, err := range errs {
		for _, page := range []int64{0, 77, piecePages - 1} {
			page += int64(first+i) * piecePages
			if s.pages[page] = round; err != nil {
				delete(s.pages, page)
			}
		}
	}
	return errors.Join(errs...)
}

// crash kills the primary, and has another one open the volume.
func (s *secretVolume) crash(c *mediumtest.Cluster) *secretVolume {
	s.owner.Die()
	s.Abort()
	time.Sleep(2 * atoll.LeaseTTL)
	return openSecretVolume(s.t, c.Owner(fmt.Sprint("after epoch ", s.med.Epoch())), s.id, s.opts.Mode, s.pages)
}

// stored returns the bytes that all nodes together hold of the volume as shards, and as replicas.
func (s *secretVolume) stored() (shards, replicas int64) {
	nodes := s.owner.Options().Nodes
	list, _ := nodes.List(s.t.Context(), s.id) // A node may be down.
	for _, c := range list {
		if nodes.State().CopysetOf(c.Seg).Data > 0 {
			shards += max(c.Length, 1).Bytes()
		} else {
			replicas += c.Length.Bytes()
		}
	}
	return shards, replicas
}

func (s *secretVolume) wantPieces(direct, replicated int64) {
	s.t.Helper()
	p := s.med.Info().Policy
	shards, replicas := s.stored()
	gotDirect, gotReplicated := shards*int64(p.Data)/int64(p.Data+p.Parity)/pieceBytes, replicas/int64(p.Replicas)/pieceBytes
	if gotDirect != direct || gotReplicated != replicated {
		s.t.Fatalf("the nodes hold %d pieces as shards and %d as replicas, want %d and %d", gotDirect, gotReplicated, direct, replicated)
	}
}

// verifyCounts also compares the live counts with the maps.
func (s *secretVolume) verifyCounts() {
	s.t.Helper()
	s.verify()
	no(s.t, s.Checkpoint(s.t.Context()))
	checkLive(s.t, s.Volume, s.med)
}

// wantNoShardsLeft deletes everything, and looks that no shard stays on any node.
func (s *secretVolume) wantNoShardsLeft() {
	s.t.Helper()
	ctx := s.t.Context()
	for _, v := range s.Versions() {
		if !v.Hidden() {
			no(s.t, s.DeleteVersion(ctx, v.Number))
		}
	}
	no(s.t, errors.Join(s.med.Update(ctx, func(rec *catalog.Medium) { rec.Policy.Data, rec.Policy.Parity = 0, 0 }), s.Discard(ctx, 0, s.Size(), true)))
	time.Sleep(4 * time.Minute) // The search for leftovers has run.
	if shards, _ := s.stored(); shards != 0 {
		s.t.Fatalf("%d bytes of shards are left: %+v", shards, s.med.Stats())
	}
}

// An upload takes 1.5 bytes for each byte and little more, outlives its primary and two nodes, and leaves nothing behind.
func TestDirectUpload(t *testing.T) {
	for _, mode := range []Mode{Writethrough, Writeback} {
		synctest.Test(t, func(t *testing.T) {
			c := mediumtest.NewCluster(t, 6)
			defer c.Close()
			if mode == Writeback {
				c.Encrypt()
			}
			s := newCodedVolume(t, c.Owner("a"), catalog.Policy{Replicas: 3, Data: 4, Parity: 2}, mode)
			const pieces = 12
			no(t, s.upload(1, 0, pieces))
			s.wantPieces(pieces, 0)
			if shards, replicas := s.stored(); float64(shards+replicas) > 1.6*pieces*pieceBytes {
				t.Errorf("%d bytes of shards and %d of replicas for %d", shards, replicas, pieces*pieceBytes)
			}
			if names := plaintextIn(c); mode == Writeback && len(names) > 0 {
				t.Errorf("plaintext in %v", names)
			}
			s = s.crash(c)
			no(t, s.med.Edit(t.Context(), func(*medium.State) error { return nil })) // A manifest without a mark drops nothing.
			time.Sleep(5 * time.Second)
			for _, id := range c.IDs()[:2] {
				c.Kill(id)
			}
			verifyPages(t, s.Volume, s.pages)
			for _, id := range c.IDs()[:2] {
				c.Restart(id)
			}
			time.Sleep(time.Minute)
			s.verifyCounts()
			no(t, s.med.Check(t.Context()))
			s.wantNoShardsLeft()
		})
	}
}

// A primary that writes a manifest before its replay keeps the segments that the log links to.
func TestDirectBeforeReplay(t *testing.T) {
	onCluster(t, "", func(t *testing.T, c *mediumtest.Cluster) {
		s := newCodedVolume(t, c.Owner("a"), twoPlusOne, Writethrough)
		no(t, s.upload(1, 0, 2))
		s.Abort()
		no(t, s.med.Close(t.Context()))
		m := s.owner.Open(s.id)
		no(t, errors.Join(m.Edit(t.Context(), func(*medium.State) error { return nil }), m.Close(t.Context())))
		openSecretVolume(t, s.owner, s.id, Writethrough, s.pages).verifyCounts()
	})
}

func TestDirectFallsBackToReplicas(t *testing.T) {
	for name, prepare := range map[string]func(*secretVolume, *mediumtest.Cluster){
		"a node is down":    func(_ *secretVolume, c *mediumtest.Cluster) { c.Kill(c.IDs()[1]); time.Sleep(time.Minute) },
		"a node just died":  func(_ *secretVolume, c *mediumtest.Cluster) { c.Kill(c.IDs()[1]) },
		"before finalizing": func(*secretVolume, *mediumtest.Cluster) {},
		"no memory": func(s *secretVolume, _ *mediumtest.Cluster) {
			s.opts.Memory = budget.New(budget.MinMemory)
			claim := s.opts.Memory.Share(budget.Shards).Claim()
			claim.Set(s.opts.Memory.Share(budget.Shards).Limit())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				level := catalog.Level
				if name == "before finalizing" {
					level = catalog.LevelDirectShards - 1
				}
				c := mediumtest.NewClusterAt(t, level, 3)
				defer c.Close()
				s := newCodedVolume(t, c.Owner("a"), twoPlusOne, Writethrough)
				prepare(s, c)
				begun := time.Now()
				no(t, s.upload(1, 0, 2))
				if took := time.Since(begun); took > directWait+time.Second {
					t.Errorf("the upload took %v", took)
				}
				time.Sleep(3 * time.Second)
				s.wantPieces(0, 2)
				s.verify()
			})
		})
	}
}

// Versions made before, during and after uploads keep what they had, for clones and views too, and give it back.
func TestDirectVersions(t *testing.T) {
	onCluster(t, "", func(t *testing.T, c *mediumtest.Cluster) {
		c.Encrypt()
		s, ctx := newCodedVolume(t, c.Owner("a"), twoPlusOne, Writethrough), t.Context()
		no(t, errors.Join(s.put(1, 60), s.upload(1, 4, 2))) // The hot segment is older than the direct one.
		s.wantPieces(2, 0)
		first, err := s.Backup(ctx, BackupOptions{})
		no(t, err)
		clone := s.clone("clone", first.Number)

		c.SlowCatalog(20 * time.Millisecond)
		overtaken := make(chan error)
		go func() { overtaken <- s.upload(2, 4, 2) }()
		for !slices.ContainsFunc(headOf(t, s).Unsealed, func(u catalog.Unsealed) bool { return u.Lane == catalog.Shards }) {
			time.Sleep(time.Millisecond)
		}
		_, err = s.Backup(ctx, BackupOptions{})
		no(t, errors.Join(err, <-overtaken))
		c.SlowCatalog(0)
		s.verifyCounts()

		no(t, s.upload(3, 4, 2))
		s = s.crash(c)
		s.verifyCounts()
		clone = clone.crash(c)
		clone.verify()
		s.compactAll()
		time.Sleep(5 * time.Second)
		s.verifyCounts()
		clone.verify()
		no(t, s.Restore(ctx, first.Number))
		s.pages = clone.pages
		s.verifyCounts()
		no(t, clone.Flatten(ctx, nil))
		s.wantNoShardsLeft()
	})
}

func headOf(t *testing.T, s *secretVolume) catalog.Head {
	h, err := s.owner.Options().Catalog.Head(t.Context(), s.id)
	no(t, err)
	return h
}

// The power fails at every other sync of an upload in turn.
func TestDirectPowerCut(t *testing.T) {
	tiertest.Standard(t)
	for at, cut := 1, true; cut; at += 2 {
		onCluster(t, fmt.Sprint(at), func(t *testing.T, c *mediumtest.Cluster) {
			s := newCodedVolume(t, c.Owner("a"), twoPlusOne, Writethrough)
			no(t, s.upload(1, 0, 2))
			var mu sync.Mutex
			var disks []*hosttest.Disk
			syncs, mode := 0, []hosttest.CrashMode{hosttest.LoseUnsynced, hosttest.KeepAll, hosttest.Random}[at%3]
			for _, id := range c.IDs() {
				c.Disk(id).OnSync(func(hosttest.SyncPoint) {
					mu.Lock()
					defer mu.Unlock()
					if syncs++; syncs == at {
						disks = c.Blackout(rand.New(rand.NewPCG(uint64(at), 1)), mode)
					}
				})
			}
			err := s.upload(2, 2, 5)
			mu.Lock()
			cut, syncs = disks != nil, at
			mu.Unlock()
			if !cut {
				no(t, err)
				s.wantPieces(7, 0)
				return
			}
			s.Abort()
			c.StartAll(disks)
			s = s.crash(c)
			s.verifyCounts()
			s.wantNoShardsLeft()
		})
	}
}

// Uploads overlap with checkpoints, versions, compaction, a slow catalog, dying nodes and dying primaries.
func TestDirectHistories(t *testing.T) {
	tiertest.Standard(t)
	seeds(t, 2, func(t *testing.T, seed uint64) {
		onCluster(t, "", func(t *testing.T, c *mediumtest.Cluster) {
			rng, ctx := rand.New(rand.NewPCG(seed, 73)), t.Context()
			s := newCodedVolume(t, c.Owner("a"), twoPlusOne, Mode(seed%2))
			versions := map[uint64]map[int64]int{}
			for round := range 20 {
				c.SlowCatalog(time.Duration(rng.IntN(20)) * time.Millisecond)
				first, n, uploaded := 1+rng.IntN(4), 2+rng.IntN(3), make(chan error)
				go func() { uploaded <- s.upload(round, first, n) }()
				time.Sleep(time.Duration(rng.IntN(80)) * time.Millisecond)
				victim := atoll.NodeID(0)
				switch rng.IntN(5) {
				case 0:
					no(t, s.Checkpoint(ctx))
				case 1:
					v, err := s.Backup(ctx, BackupOptions{})
					no(t, errors.Join(err, s.DeleteVersion(ctx, v.Number)))
				case 2:
					victim = c.IDs()[rng.IntN(4)]
					c.Kill(victim)
				}
				no(t, <-uploaded)
				c.SlowCatalog(0)
				if victim != 0 {
					c.Restart(victim)
					time.Sleep(time.Minute)
				}
				switch rng.IntN(6) {
				case 0:
					s = s.crash(c)
				case 1:
					v, err := s.Backup(ctx, BackupOptions{})
					no(t, err)
					versions[v.Number] = maps.Clone(s.pages)
				case 2:
					s.compactAll()
				}
				verifyPages(t, s.Volume, s.pages)
			}
			s = s.crash(c)
			s.verifyCounts()
			for _, number := range slices.Sorted(maps.Keys(versions)) {
				no(t, s.Restore(ctx, number))
				verifyPages(t, s.Volume, versions[number])
			}
			s.wantNoShardsLeft()
		})
	})
}

// The catalog takes a change, but its answer comes too late: at each moment of a direct segment in turn.
func TestDirectWithoutAnswer(t *testing.T) {
	for limit := 50 * time.Millisecond; limit < 500*time.Millisecond; limit += 100 * time.Millisecond {
		onCluster(t, limit.String(), func(t *testing.T, c *mediumtest.Cluster) {
			s := newCodedVolume(t, c.Owner("a"), twoPlusOne, Writethrough)
			no(t, s.upload(1, 0, 2))
			c.SlowCatalog(100 * time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			if d, err := s.med.WriteDirect(ctx, newDirectWrite(0, nil, make([]byte, pieceBytes)).records); err == nil {
				d.Release()
			}
			c.SlowCatalog(0)
			no(t, s.Checkpoint(t.Context()))
			time.Sleep(4 * time.Minute)
			s.wantPieces(2, 0)
			s.crash(c).verifyCounts()
		})
	}
}

// A volume that gives up its code moves a recent upload to replicas, without a checkpoint from outside.
func TestDirectThenReplicas(t *testing.T) {
	onCluster(t, "", func(t *testing.T, c *mediumtest.Cluster) {
		s := newCodedVolume(t, c.Owner("a"), twoPlusOne, Writethrough)
		no(t, s.upload(1, 0, 2))
		s.wantPieces(2, 0)
		no(t, s.med.Update(t.Context(), func(rec *catalog.Medium) { rec.Policy.Data, rec.Policy.Parity = 0, 0 }))
		if !s.med.Recoding() {
			t.Error("the conversion counts as done")
		}
		time.Sleep(time.Minute)
		if shards, _ := s.stored(); shards != 0 || s.med.Recoding() {
			t.Errorf("%d bytes of shards are left", shards)
		}
		s.verifyCounts()
	})
}

// Encrypting a volume also rewrites what was uploaded in plaintext.
func TestDirectThenEncrypt(t *testing.T) {
	if os.Getenv("ATOLL_ENCRYPTED") != "" {
		tiertest.NotApplicable(t, "it begins with a cluster that is not encrypted")
	}
	onCluster(t, "", func(t *testing.T, c *mediumtest.Cluster) {
		s := newCodedVolume(t, c.Owner("a"), twoPlusOne, Writethrough)
		no(t, s.upload(1, 0, 2))
		version, err := s.Backup(t.Context(), BackupOptions{})
		no(t, errors.Join(err, s.upload(2, 2, 2)))
		s.wantPieces(4, 0)
		c.Encrypt()
		s = s.reopen(c.Owner("b"))
		no(t, errors.Join(s.DeleteVersion(t.Context(), version.Number), s.Encrypt(t.Context(), s.med, nil)))
		if s.med.Info().Plaintext || len(plaintextIn(c)) > 0 {
			t.Errorf("%+v; plaintext in %v", s.med.Plaintext(), plaintextIn(c))
		}
		s.verifyCounts()
	})
}

// A salvage that has lost every manifest since an upload finds it by its links.
func TestDirectAfterLostManifests(t *testing.T) {
	onCluster(t, "", func(t *testing.T, c *mediumtest.Cluster) {
		c.Encrypt()
		s, ctx := newCodedVolume(t, c.Owner("a"), twoPlusOne, Writethrough), t.Context()
		no(t, errors.Join(s.put(1, 60), s.Checkpoint(ctx), s.med.Roll(ctx, catalog.Bulk), s.upload(2, 4, 2)))
		s.wantPieces(2, 0)
		s.Abort()
		no(t, s.med.Close(ctx))
		opts, h := s.owner.Options(), headOf(t, s)
		_, err := opts.Nodes.Delete(ctx, h.Manifest.Seg, h.Epoch)
		no(t, err)
		opts.Salvage = medium.SalvageManifest
		m, err := medium.Open(ctx, opts, s.id)
		no(t, err)
		done, err := Salvage(ctx, m, Options{}, false)
		if no(t, errors.Join(err, m.Close(ctx))); !done || m.Loss() != (medium.Loss{FellBack: true}) {
			t.Fatalf("done: %t, %+v", done, m.Loss())
		}
		s = openSecretVolume(t, s.owner, s.id, Writethrough, s.pages)
		time.Sleep(4 * time.Minute)
		s.verifyCounts()
	})
}
