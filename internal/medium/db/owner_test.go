package db_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// own makes a process the owner of a database, whoever was it before.
func own(t *testing.T, c *mediumtest.Cluster, name string, id atoll.MediumID) (*mediumtest.Owner, *volume.Volume, *db.DB) {
	t.Helper()
	o := c.Owner(name)
	vol, err := volume.Open(ctx, volume.OnMedium(o.Open(id)), volume.Options{Mode: volume.Writethrough, CacheBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	o.Defer(vol.Abort)
	d, err := db.Open(ctx, vol, db.Options{Memory: db.NewMemory(1 << 20)})
	if err != nil {
		t.Fatal(err)
	}
	o.Defer(d.Abort)
	return o, vol, d
}

// A database goes from one owner to the next, by a power cut of everything at some
// sync and by the death of the owner's process under load. Its clients see one
// order of things.
func TestOwnersComeAndGo(t *testing.T) {
	tiertest.Extended(t)
	seed := tiertest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	c := mediumtest.NewCluster(t, 3)
	defer c.Close()
	rec := c.Owner("maker").Create("db", 2048)
	var mu sync.Mutex
	var history []porcupine.Operation
	begun := time.Now()
	for life := range 3 {
		o, vol, d := own(t, c, fmt.Sprintf("owner%d", life), rec.ID)
		if err := d.Check(ctx); err != nil {
			t.Error(err)
		}
		var cut atomic.Int64
		cut.Store(math.MaxInt64)
		dead := make(chan []*hosttest.Disk, 1)
		var once sync.Once
		at := int64(60 + rng.IntN(300))
		var syncs atomic.Int64
		mode := []hosttest.CrashMode{hosttest.LoseUnsynced, hosttest.KeepAll, hosttest.Random}[rng.IntN(3)]
		for _, id := range c.IDs() {
			c.Disk(id).OnSync(func(hosttest.SyncPoint) {
				if syncs.Add(1) < at {
					return
				}
				once.Do(func() {
					cut.Store(int64(time.Since(begun)))
					if life%2 == 0 {
						dead <- c.Blackout(rng, mode)
						return
					}
					o.Die()
					dead <- nil
				})
			})
		}
		var wg sync.WaitGroup
		for client := range 4 {
			rng := rand.New(rand.NewPCG(seed, uint64(life*10+client+1)))
			wg.Go(func() {
				for i := 0; int64(time.Since(begun)) < cut.Load(); i++ {
					in := call{db.Kind(1 + rng.IntN(5)), rng.IntN(2) == 0, fmt.Sprintf("<%d>", rng.IntN(3)), rng.IntN(2) == 0}
					if in.kind == db.List {
						in.arg = fmt.Sprintf("%d.%d.%d", life, client, i)
					}
					op := porcupine.Operation{ClientId: life*4 + client, Input: in, Call: int64(time.Since(begun))}
					out, err := in.do(d)
					if op.Return, op.Output = int64(time.Since(begun)), out; op.Return >= cut.Load() || err != nil {
						op.Return, op.Output = math.MaxInt64, nil
					}
					mu.Lock()
					history = append(history, op)
					mu.Unlock()
				}
			})
		}
		disks := <-dead
		vol.Abort() // as servers do: what is under way ends
		d.Abort()
		wg.Wait()
		for _, id := range c.IDs() {
			c.Disk(id).OnSync(nil)
		}
		if disks != nil {
			c.StartAll(disks)
		}
	}
	_, _, d := own(t, c, "last", rec.ID)
	if err := d.Check(ctx); err != nil {
		t.Error(err)
	}
	if res := porcupine.CheckOperationsTimeout(models, history, 20*time.Second); res != porcupine.Ok {
		t.Errorf("%d operations are not linearizable: %v", len(history), res)
	}
	t.Logf("%d operations", len(history))
}
