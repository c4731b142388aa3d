package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/host"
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
