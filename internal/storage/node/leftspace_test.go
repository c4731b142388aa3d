package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

func TestCanceledDeleteFreesSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		n := openNode(t, d)
		d.Inject(host.Rule{Ops: host.OpWrite, Path: "states", Delay: time.Second})
		for i := 1; i <= 20; i++ {
			must(t, n.Create(bg(), testSeg(i), 1, 128))
			ctx, cancel := context.WithTimeout(bg(), time.Millisecond)
			must(t, n.Delete(ctx, testSeg(i), 1))
			cancel()
		}
		synctest.Wait()
		if left, err := d.List(SegmentsDir); err != nil || len(left) > 0 {
			t.Errorf("the disk still has %v, %v", left, err)
		}
	})
}

func TestLateFreeSparesNewSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, id := memDisk(t, 1), testSeg(1)
		n := openNode(t, d)
		must(t, n.Create(bg(), id, 1, 128))
		must(t, newWriter(id, 1).append(n, 1))
		d.Inject(host.Rule{Ops: host.OpRead, Delay: time.Minute, Times: 1})
		go func() { _ = n.Read(bg(), id, 1, make([]byte, atoll.BlockSize)) }()
		synctest.Wait()
		must(t, n.Delete(bg(), id, 1))
		must(t, n.Create(bg(), id, 2, 128))
		time.Sleep(2 * time.Minute)
		_, err := d.Open(segmentPath(id))
		must(t, err)
	})
}

func TestFullWhileInodesLack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := memDisk(t, 1)
		n := openNode(t, d)
		d.Inject(host.Rule{Ops: host.OpCreate, Err: atoll.ErrNoSpace})
		if n.Create(bg(), testSeg(1), 1, 128) == nil {
			t.Fatal("a segment was created without an inode")
		}
		for _, full := range []bool{true, false} {
			time.Sleep(time.Minute)
			if st, err := n.Stat(bg()); err != nil || st.Full != full {
				t.Errorf("full is %v, %v, want %v", st.Full, err, full)
			}
			d.Heal()
		}
	})
}
