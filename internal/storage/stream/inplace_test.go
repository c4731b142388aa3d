package stream

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/lend"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// fillingDisk is a local node whose reads cannot be given up. Each sets all bytes to 0xEE at its end.
type fillingDisk struct {
	wire.Node
	delay time.Duration
	reads atomic.Int32
	first atomic.Pointer[byte] // The last read went there.
}

func (d *fillingDisk) Read(_ context.Context, _ atoll.SegmentID, _ atoll.BlockNo, dst []byte) error {
	d.reads.Add(1)
	d.first.Store(&dst[0])
	time.Sleep(d.delay)
	copy(dst, bytes.Repeat([]byte{0xEE}, len(dst)))
	return nil
}

func TestLocalDiskReadsIntoALoan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, disk := newQueuedCluster(t, time.Millisecond), &fillingDisk{}
		q.view.AddLocal(1, disk)
		buf, err := lend.Fill(t.Context(), 1<<20, func(ctx context.Context, p []byte) error {
			other := make([]byte, len(p))
			if err := q.read(ctx, false, other); err != nil || disk.first.Load() == &other[0] {
				t.Errorf("the disk has got memory that is not lent, or: %v", err)
			}
			return q.read(ctx, false, p[atoll.BlockSize:])
		})
		if err != nil {
			t.Fatal(err)
		}
		defer buf.Release()
		if p := buf.Bytes(); disk.first.Load() != &p[atoll.BlockSize] || p[len(p)-1] != 0xEE {
			t.Error("the read was copied")
		}
	})
}

func TestLateDiskKeepsItsLoan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, disk, began := newQueuedCluster(t, time.Millisecond), &fillingDisk{delay: time.Minute}, time.Now()
		q.view.AddLocal(1, disk)
		tries := 0
		buf, err := lend.Fill(t.Context(), 1<<20, func(ctx context.Context, p []byte) error {
			tries++
			err := q.read(ctx, false, p)
			if tries == 1 && (err == nil || q.read(context.WithoutCancel(ctx), false, p) == nil) {
				t.Error("a read has succeeded in memory that the disk will write to")
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		defer buf.Release()
		if took := time.Since(began); tries != 2 || disk.reads.Load() != 1 || took > 20*time.Millisecond {
			t.Errorf("%d tries have asked the disk %d times, and taken %v", tries, disk.reads.Load(), took)
		}
		clear(buf.Bytes())
		time.Sleep(time.Hour)
		synctest.Wait() // A sleep alone does not order the late read before what follows.
		if bytes.Contains(buf.Bytes(), []byte{0xEE}) {
			t.Error("the late read has changed the result")
		}
		disk.delay = 0
		if err := q.read(t.Context(), false, buf.Bytes()); err != nil || disk.reads.Load() != 2 {
			t.Errorf("the disk is avoided after its answer, or: %v", err)
		}
	})
}

func TestLoanDoesNotDoubleTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, began := newQueuedCluster(t, time.Minute), time.Now()
		defer time.Sleep(time.Hour)
		q.view.AddLocal(1, hungNode{})
		_, err := lend.Fill(t.Context(), 1<<20, func(ctx context.Context, p []byte) error { return q.read(ctx, false, p) })
		if took := time.Since(began); !errors.Is(err, atoll.ErrTimeout) || took > atoll.RequestTimeout+maxStuck+time.Second {
			t.Errorf("%v after %v", err, took)
		}
	})
}

// The first replica's answer is slow, so that a hedge overtakes it while it arrives.
func TestOvertakenServerLeavesTheCallersMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, 0)
		w := c.writer(func(o *WriterOptions) { o.Nodes, o.Policy.Segment = c.views[0], 4096 })
		var e Entry
		payload(&e, 7, largeBlocks)
		if err := w.Append(t.Context(), &e); err != nil {
			t.Fatal(err)
		}
		w.Close(t.Context())
		want, got := make([]byte, largeBlocks*atoll.BlockSize), make([]byte, largeBlocks*atoll.BlockSize)
		if err := c.nodes[1].Read(t.Context(), e.seg, e.first, want); err != nil {
			t.Fatal(err)
		}
		var order [atoll.MaxCopies]*peer
		c.views[0].order(e.seg, []atoll.NodeID{1, 2, 3}, &order)
		c.links[0][order[0].id].readLag.Store(int64(100 * time.Millisecond))
		if c.views[0].newInPlace(order[0], nil, len(got)) == nil {
			t.Error("a read from another server is copied")
		}
		if err := c.views[0].Read(t.Context(), e.seg, e.first, got); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the read differs from the replica; error: %v", err)
		}
		clear(got)
		time.Sleep(time.Minute)
		if !bytes.Equal(got, make([]byte, len(got))) {
			t.Error("bytes have arrived after the read had returned")
		}
	})
}
