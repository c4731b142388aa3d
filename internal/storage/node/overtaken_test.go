package node

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// A reader that saw damage before its repair does not mark the repaired segment as damaged, at whichever of its disk
// reads the repair overtakes it.
func TestRepairOvertakesReader(t *testing.T) {
	const length = 300 // A scan of the segment takes two reads.
	id := testSeg(1)
	readers := map[string]func(*Node){
		"read":   func(n *Node) { _ = n.Read(bg(), id, 0, make([]byte, atoll.BlockSize)) },
		"verify": func(n *Node) { _, _ = n.Verify(bg(), id) },
	}
	for name, read := range readers {
		for nth := 1; nth <= 8; nth++ {
			synctest.Test(t, func(t *testing.T) {
				d := memDisk(t, 1)
				n, w := openNode(t, d), newWriter(id, 1)
				must(t, n.Create(bg(), id, 1, 2*length))
				for range length / 2 {
					must(t, w.append(n, 1))
				}
				must(t, n.Seal(bg(), id, 1, length))
				batch, err := n.Fetch(bg(), id, 0, 1)
				must(t, err)
				defer batch.Release()
				for _, b := range []atoll.BlockNo{0, length + 1} { // These are the first header and the footer's checksums.
					must(t, d.Corrupt(segmentPath(id), b.Bytes(), 1))
				}
				n.indexes.forget(id)

				d.Inject(host.Rule{Ops: host.OpRead, Nth: nth, Delay: time.Second})
				var reader sync.WaitGroup
				reader.Go(func() { read(n) })
				synctest.Wait()
				must(t, n.Repair(bg(), id, 0, batch.Bytes()))
				res, err := n.Verify(bg(), id)
				reader.Wait()
				if err != nil || len(res.Damaged) > 0 || segOf(t, n, id).info().Damaged {
					t.Errorf("%s, overtaken at its read %d: the segment counts as damaged: %+v, %v", name, nth, res, err)
				}
				if err := n.Read(bg(), id, 0, batch.Bytes()); err != nil {
					t.Errorf("%s, overtaken at its read %d: %v", name, nth, err)
				}
			})
		}
	}
}
