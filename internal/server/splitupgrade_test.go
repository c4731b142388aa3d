package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Three nodes were filled at a format level without splits. After the upgrade, a fourth gets its share of that data.
func TestOldCopysetsAreSplit(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testOldCopysetsAreSplit)
}

func testOldCopysetsAreSplit(t *testing.T) {
	const writes = 1000
	cfg := testConfig(t, testDir(t), "--disk-limit", "256M", "--evict-after", "1s")
	old := start(t, cfg, Options{level: catalog.LevelSplitCopysets - 1})
	create(t, old, "disk", "writethrough")
	dev := open(t, old, "disk")
	fill(t, dev, writes, true)
	export.Release(dev)
	copysets := len(old.cat.State().Copysets)
	mustStop(t, old)

	s := start(t, cfg, Options{})
	defer mustStop(t, s)
	eventually(t, "the upgrade is due", func() bool { return listsProblem(s, "finalize-due") })
	succeeds(t)(s.control.FinalizeUpgrade(t.Context(), &atollv1.FinalizeUpgradeRequest{}))
	if _, _, err := s.control.AddNode(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the four nodes are even", func() bool {
		low, high := useRange(s)
		_, moves := memberOf(s, 4)
		return high-low <= 0.06 && low > 0.1 && moves == 0
	})
	if now := len(s.cat.State().Copysets); now <= copysets {
		t.Errorf("there are %d copysets, and were %d", now, copysets)
	}
	dev = open(t, s, "disk")
	verify(t, dev, writes)
	export.Release(dev)
	checkAll(t, s, "disk")
}
