package node

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/storage/segment"
)

func TestIndexOnSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, id := memDisk(t, 1), testSeg(1)
		n, w := openNode(t, d), newWriter(id, 1)
		must(t, n.Create(bg(), id, 1, 2048))
		var starts []atoll.BlockNo
		for _, blocks := range slices.Concat(slices.Repeat([]int{16}, 20), slices.Repeat([]int{7}, 70), []int{20, 1, 20}) {
			starts = append(starts, w.at)
			must(t, w.append(n, blocks))
		}
		wantHeaders := func(want []atoll.BlockNo) {
			t.Helper()
			buf, err := n.Index(bg(), id, 0, 256)
			must(t, err)
			defer buf.Release()
			var got []atoll.BlockNo
			for p := range slices.Chunk(buf.Bytes(), atoll.BlockSize) {
				h, err := segment.ParseHeader(p)
				must(t, err)
				got = append(got, h.Offset())
			}
			if !slices.Equal(got, want) {
				t.Errorf("headers at %v, want %v", got, want)
			}
		}
		wantHeaders(starts)
		d.Inject(host.Rule{Ops: host.OpRead, Delay: 300 * time.Millisecond})
		wantHeaders(starts[:16]) // There is time for two rounds of eight reads.

		must(t, d.Corrupt(segmentPath(id), starts[3].Bytes(), 8))
		_, err := n.Index(bg(), id, 0, 256)
		wantErr(t, err, atoll.ErrCorrupt)
	})
}
