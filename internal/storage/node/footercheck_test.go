package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/storage/wire"
)

func TestGrowthOpenTouchesNoSealedSegment(t *testing.T) {
	for _, size := range growthSizes() {
		for _, clean := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				d := newAgedDisk(t, size, clean)
				calls := d.Inject(host.Rule{Ops: host.OpAny, Delay: time.Microsecond})
				n := openNode(t, d)
				t.Logf("%d segments, clean %v: %d calls to the disk", size, clean, calls.Hits())
				if calls.Hits() > 40+size/1000 {
					t.Error("these are too many calls")
				}
				time.Sleep(2 * trimPause)
				if d.inodes.Load() != 0 {
					t.Errorf("%d inodes were read", d.inodes.Load())
				}
				wantCounts(t, n, size, 0)
				if n.Held() != int64(size)*slotBytes {
					t.Errorf("the node holds %d bytes", n.Held())
				}
			})
		}
	}
}

// restarted is a node that has not yet used its two sealed segments.
type restarted struct {
	*Node
	disk *hosttest.Disk
	id   atoll.SegmentID // id is the first segment.
	tail wire.Tail       // tail is how it ended before the restart.
}

const restartedEpoch = 5

func restart(t *testing.T) *restarted {
	r := &restarted{disk: memDisk(t, 1), id: testSeg(1)}
	n := openNode(t, r.disk)
	for _, id := range []atoll.SegmentID{r.id, testSeg(2)} {
		must(t, n.Create(bg(), id, restartedEpoch, 4))
		must(t, newWriter(id, restartedEpoch).append(n, 1))
		must(t, n.Seal(bg(), id, restartedEpoch, 2))
	}
	r.tail = segOf(t, n, r.id).answer()
	must(t, n.Close())
	r.Node = openNode(t, r.disk)
	return r
}

func (r *restarted) wantWhole(t *testing.T) {
	t.Helper()
	got, err := r.Fence(bg(), r.id, restartedEpoch)
	if err != nil || got != r.tail {
		t.Errorf("the tail is %+v, %v; want %+v", got, err, r.tail)
	}
	res, err := r.Verify(bg(), r.id)
	if err != nil || len(res.Damaged) > 0 || segOf(t, r.Node, r.id).info().Damaged {
		t.Errorf("the segment counts as damaged: %+v, %v", res, err)
	}
	checkBlocks(t, r.Node, r.id, 2)
}

func TestFirstUse(t *testing.T) {
	t.Run("sound", func(t *testing.T) { restart(t).wantWhole(t) })
	t.Run("file of another segment", func(t *testing.T) {
		r := restart(t)
		must(t, r.disk.Rename(segmentPath(testSeg(2)), segmentPath(r.id)))
		wantErr(t, r.Read(bg(), r.id, 1, make([]byte, atoll.BlockSize)), atoll.ErrCorrupt)
	})
	t.Run("lost file", func(t *testing.T) {
		r := restart(t)
		must(t, r.disk.Remove(segmentPath(r.id)))
		_, err := r.Verify(bg(), r.id)
		wantErr(t, err, atoll.ErrCorrupt)
		must(t, r.Create(bg(), r.id, restartedEpoch, 4))
	})
	t.Run("bad sector in the footer", func(t *testing.T) {
		r := restart(t)
		r.disk.Inject(host.Rule{Ops: host.OpRead, Off: 2 * atoll.BlockSize, Len: 1, Err: atoll.ErrIO})
		r.wantWhole(t)
	})
	t.Run("passing errors", func(t *testing.T) {
		for _, op := range []host.Op{host.OpOpen, host.OpRead} {
			r := restart(t)
			r.disk.Inject(host.Rule{Ops: op, Err: atoll.ErrIO})
			for range 2 {
				_, err := r.Fence(bg(), r.id, restartedEpoch)
				wantErr(t, err, atoll.ErrCorrupt)
			}
			if !segOf(t, r.Node, r.id).info().Damaged {
				t.Error("an unreadable segment is listed as sound")
			}
			wantErr(t, r.Create(bg(), r.id, restartedEpoch, 4), atoll.ErrExist)
			r.disk.Heal()
			r.wantWhole(t)
		}
	})
	t.Run("file that was not cut", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := restart(t)
			f, err := r.disk.Open(segmentPath(r.id))
			must(t, err)
			defer f.Close()
			must(t, f.Truncate(1<<20))
			r.wantWhole(t)
			r.shrinkAll()
			checkShrunk(t, r.Node, r.id, 2)
		})
	})
}

// Earlier releases left the fence at 0 for a segment whose state they had lost.
func TestEpochIsListedWithoutAFence(t *testing.T) {
	r := restart(t)
	st, _ := r.states.get(r.id)
	st.epoch = 0
	must(t, r.putState(st))
	must(t, r.Close())
	got := segOf(t, openNode(t, r.disk), r.id).info()
	if got.Epoch != restartedEpoch {
		t.Errorf("the segment is listed as %+v", got)
	}
}

func BenchmarkOpenFullDisk(b *testing.B) {
	d := newAgedDisk(b, fullDisk, false)
	b.ReportAllocs()
	for b.Loop() {
		n, err := Open(Options{FS: d, NoPrewrite: true})
		must(b, err)
		n.Abort()
	}
}
