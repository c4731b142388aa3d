package volume

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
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
