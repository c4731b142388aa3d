package medium_test

import (
	"bytes"
	"crypto/rand"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

func TestLocateFollowsCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, o := t.Context(), mediumtest.NewCluster(t, 3).Owner("one")
		m := o.Open(o.Create("disk", 256).ID)
		buf := host.Alloc(4 * atoll.BlockSize)
		defer buf.Release()
		rand.Read(buf.Bytes())
		var e stream.Entry
		e.Add(segment.Record{Kind: kindPut, Blocks: 4}, buf, buf.Bytes())
		must(t, m.Append(ctx, catalog.Hot, &e))
		ordinal, block := e.Seg().Ordinal, e.Block(0)
		m.Live(ordinal, 2)
		must(t, m.Roll(ctx, catalog.Hot))
		must(t, m.Checkpoint(ctx, m.Mark(ctx), []byte("root")))
		must(t, m.Move(ctx, ordinal, []medium.Run{{Kind: kindPut, Ordinal: ordinal, Block: block + 1, Blocks: 2}}))

		found, ok := m.Locate(ordinal, block+1, 3)
		if rec := m.Info(); ok == rec.Encrypted() {
			t.Fatalf("located: %v; encrypted: %v", ok, rec.Encrypted())
		} else if !ok {
			return
		}
		got := make([]byte, found.Blocks.Bytes())
		must(t, o.Options().Nodes.Read(ctx, found.Segment, found.Block, got))
		if found.Segment.Ordinal == ordinal || !bytes.Equal(got, buf.Bytes()[atoll.BlockSize:3*atoll.BlockSize]) {
			t.Errorf("%+v is not where the two live blocks of segment %d went", found, ordinal)
		}
	})
}
