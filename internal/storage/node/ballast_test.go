package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Another program takes every free byte, again and again. The node still starts, deletes, and
// takes the segments that free space, and no others. Afterwards the ballast is made whole.
func TestBallast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 30
		d := memDisk(t, 1)
		d.SetSize(size)
		leave := func(bytes int64) {
			total, free, err := d.Space()
			must(t, err)
			d.SetSize(total - free + bytes)
		}
		open := func() *Node {
			return openNode(t, others{d, size}, func(o *Options) { o.NoPrewrite = false })
		}
		leave(size / 5) // This is too little for slots.
		n := open()
		wantWhole := func() {
			t.Helper()
			time.Sleep(4 * trimPause)
			if got, want := n.ballast.size.Load(), atoll.ReservesFor(size).Admitted&^(atoll.BlockSize-1); got != want {
				t.Fatalf("a ballast of %d bytes, want %d", got, want)
			}
		}
		wantWhole()

		leave(0)
		must(t, n.Close())
		n = open()
		for i := 1; i <= 5; i++ {
			leave(0)
			wantErr(t, n.Create(bg(), testSeg(i), 1, 64|wire.Reserve), atoll.ErrNoSpace)
			must(t, n.Create(bg(), testSeg(i), 1, 16|wire.Reserve|wire.Reclaim))
			must(t, newWriter(testSeg(i), 1).append(n, 8))
			must(t, n.Delete(bg(), testSeg(i), 1))
		}
		for i := 100; i < 100+2*statesTail; i++ { // The states file is rewritten on the way.
			leave(0)
			must(t, n.Delete(bg(), testSeg(i), 1))
		}

		leave(size / 5)
		wantWhole()
	})
}

// On a large disk that fills gradually, the ballast is made and kept while the file system has
// space of its own, also beyond the limit for admitted writes.
func TestBallastIsKeptToTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		d.SetSize(2 << 30)
		n := openNode(t, others{d, 1 << 40}, func(o *Options) { o.NoPrewrite = false })
		time.Sleep(trimPause + trimPause/2)
		must(t, n.Create(bg(), testSeg(1), 1, 64|wire.Reserve|wire.Reclaim))
		if got := n.ballast.size.Load(); got != ballastStep {
			t.Fatalf("a ballast of %d bytes with 2 GiB free", got)
		}
		d.SetSize(maxBallast)
		must(t, n.Create(bg(), testSeg(2), 1, 64|wire.Reserve|wire.Reclaim))
		if got := ballastStep - n.ballast.size.Load(); got != 64*atoll.BlockSize {
			t.Fatalf("%d bytes were released for a segment of 64 blocks", got)
		}
	})
}

// What a compaction frees goes back to the ballast before another program can take it.
func TestBallastOutlastsCompactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 64 << 20
		d := memDisk(t, 1)
		d.SetSize(size / 5)
		f, err := d.Create(ballastFile)
		must(t, err)
		must(t, writeZeros(f, 0, 4<<20, nil))
		must(t, f.Close())
		n := openNode(t, others{d, size}, func(o *Options) { o.NoPrewrite = false })
		for i := 1; i <= 12; i++ {
			must(t, n.Create(bg(), testSeg(i), 1, 128|wire.Reserve|wire.Reclaim))
			if i > 1 { // The ballast must leave the new segment its space.
				must(t, n.Delete(bg(), testSeg(i-1), 1))
			}
			must(t, newWriter(testSeg(i), 1).append(n, 124))
			must(t, n.Seal(bg(), testSeg(i), 1, 125))
			total, free, err := d.Space()
			must(t, err)
			d.SetSize(total - free + min(free, ballastSlack))
		}
		if got := n.ballast.size.Load(); got < 3<<20 {
			t.Errorf("%d bytes of the ballast are left", got)
		}
	})
}

// Another program takes the rest of the space during a refill. The part that was written can be released.
func TestBallastCountsPartialRefill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		n := openNode(t, d)
		d.Inject(host.Rule{Ops: host.OpWrite, Path: "ballast", After: 1, Err: atoll.ErrNoSpace})
		wantErr(t, n.ballast.extend(2*fillPiece), atoll.ErrNoSpace)
		if !n.ballast.release(fillPiece) {
			t.Error("the ballast keeps the blocks that were written")
		}
	})
}

// others simulates a larger disk, whose additional space other programs have filled.
type others struct {
	host.FS
	size int64
}

func (d others) Space() (total, free int64, err error) {
	_, free, err = d.FS.Space()
	return d.size, free, err
}
