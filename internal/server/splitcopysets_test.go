package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A fourth node gets its share of the data with which three were filled.
func TestFullCopysetsAreSplit(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testFullCopysetsAreSplit)
}

func testFullCopysetsAreSplit(t *testing.T) {
	const writes = 1000
	cfg := testConfig(t, testDir(t), "--disk-limit", "256M", "--evict-after", "1s")
	s := start(t, cfg, Options{})
	defer mustStop(t, s)
	create(t, s, "disk", "writethrough")
	dev := open(t, s, "disk")
	fill(t, dev, writes, true)
	export.Release(dev)
	copysets := len(s.cat.State().Copysets)

	if _, err := s.control.Demo.AddNode(t.Context(), nil); err != nil {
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
