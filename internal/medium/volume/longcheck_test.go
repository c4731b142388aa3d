package volume

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// Writes and compaction go on during a long check, which does not take their effects for damage.
func TestWritesPassLongCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := mediumtest.NewCluster(t, 3), t.Context()
		defer c.Close()
		owner := c.Owner("primary")
		m := owner.Open(createMedium(t, owner, 4<<20).ID)
		v := mustOpen(t, observedRoots{OnMedium(m), func() { time.Sleep(time.Minute) }}, Options{Mode: Writethrough})
		defer v.Abort()
		writeAndSnapshot(t, v, 1)
		data := bytes.Repeat([]byte{1}, 64<<10)
		roll := func() {
			no(t, m.Roll(ctx, catalog.Hot))
			no(t, m.Roll(ctx, catalog.Bulk))
		}
		roll()
		no(t, v.Write(ctx, nil, data, 2<<20, true))
		no(t, v.Checkpoint(ctx))
		var page [1]atoll.Location
		no(t, v.pages.lookup(ctx, 2<<20/atoll.BlockSize, page[:]))
		mapNode := v.durable.Load().tops[0].loc
		roll()
		time.Sleep(time.Second)

		checked := make(chan error, 1)
		go func() { checked <- v.Check(ctx) }()
		time.Sleep(time.Second)
		no(t, v.Discard(ctx, 0, 4<<20, true))
		no(t, v.Write(ctx, nil, data, 0, true))
		for _, loc := range []atoll.Location{page[0], mapNode} {
			_, err := v.compact(ctx, loc.Ordinal())
			no(t, err)
		}
		time.Sleep(time.Second)
		if len(checked) > 0 {
			t.Error("the writes have waited for the check")
		}
		no(t, <-checked)
		no(t, v.Verify(ctx))
	})
}

// Only a checkpoint frees overwritten blocks, so overwrites must not fill the disks during a check that holds those up.
func TestOverwritesWaitForLongCheckOnFullDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const diskSize = 128 << 20
		c, ctx := mediumtest.NewCluster(t, 1), t.Context()
		defer c.Close()
		c.Limit(diskSize)
		owner := c.Owner("primary")
		policy := catalog.Policy{Replicas: 1, Segment: atoll.MaxBatchBlocks + 8}
		rec, err := medium.Create(ctx, owner.Options(), catalog.Medium{Name: "disk", Kind: catalog.KindVolume, Owner: "root", Size: 4 << 20, Policy: policy})
		no(t, err)
		var slow atomic.Bool
		readRoot := func() {
			if slow.Load() {
				time.Sleep(time.Second)
			}
		}
		v := mustOpen(t, observedRoots{OnMedium(owner.Open(rec.ID)), readRoot}, Options{Mode: Writethrough})
		defer v.Abort()
		for range 50 {
			writeAndSnapshot(t, v, 1)
		}

		slow.Store(true)
		checked := make(chan error, 1)
		go func() {
			defer slow.Store(false)
			checked <- v.checkExclusively(ctx)
		}()
		data := bytes.Repeat([]byte{1}, 256<<10)
		for written := 0; written < diskSize && err == nil; written += len(data) {
			err = v.Write(ctx, nil, data, 0, true)
			time.Sleep(100 * time.Millisecond)
		}
		no(t, <-checked)
		no(t, err)
	})
}

// Only a checkpoint makes the pages of a failed write readable again, so even an exclusive check lets one pass.
func TestFailedWriteInterruptsLongCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Bool
		d := &doubtTest{t: t, s: newMemStore(histSize, 1)}
		d.v = mustOpen(t, observedRoots{d.s, func() {
			if slow.Load() {
				time.Sleep(time.Second)
			}
		}}, d.o)
		defer d.v.Abort()
		for range 50 {
			writeAndSnapshot(t, d.v, 1)
		}

		slow.Store(true)
		checked := make(chan error, 1)
		go func() { checked <- d.v.checkExclusively(t.Context()) }()
		time.Sleep(5 * time.Second)
		d.abandon("expired", func(ctx context.Context) error { return d.write(ctx, 1, 7) })
		err := d.v.Read(t.Context(), make([]byte, atoll.BlockSize), atoll.BlockSize)
		if err != nil || len(checked) > 0 {
			t.Errorf("the read has waited for the check: %v", err)
		}
		no(t, <-checked)
	})
}
