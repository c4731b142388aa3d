package node

import (
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

// A node that crashes while it evicts a replica takes the segment back under the same epoch, and no older one.
func TestInterruptedEvictionRefusesNoRepair(t *testing.T) {
	d, id := memDisk(t, 1), testSeg(1)
	n := openNode(t, d)
	must(t, n.Create(bg(), id, 2, atoll.SegmentBlocks))
	must(t, newWriter(id, 2).append(n, 1))
	d.Inject(host.Rule{Ops: host.OpRemove | host.OpRename, Err: atoll.ErrIO})
	if n.Evict(bg(), id) == nil {
		t.Fatal("the eviction was not interrupted")
	}
	after := d.Crash(nil, hosttest.LoseUnsynced)
	n.Abort()
	n = openNode(t, after)
	must(t, n.Evict(bg(), id))
	if err := n.Create(bg(), id, 1, atoll.SegmentBlocks); !errors.Is(err, atoll.ErrFenced) {
		t.Errorf("under an older epoch: %v", err)
	}
	must(t, n.Create(bg(), id, 2, atoll.SegmentBlocks))
}
