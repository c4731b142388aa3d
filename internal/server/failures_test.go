package server

import (
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func problemCodes(s *Server) string {
	var codes []string
	for _, p := range s.volumes.MediaProblems() {
		codes = append(codes, p.Code+" "+p.Object)
	}
	return strings.Join(codes, ", ")
}

// A volatile volume that cannot reach its nodes is listed, stays open without clients,
// and writes what it acknowledged when they are back.
func TestStalledVolume(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testStalledVolume)
}

func testStalledVolume(t *testing.T) {
	cfg := testConfig(t, testDir(t), "--roles", "controller,gateway")
	first := start(t, cfg, Options{})
	cfg = testConfig(t, testDir(t), "--roles", "node", "--disk", testDir(t), "--join", first.cfg.Listen, "--token", token(t, first, 0))
	storage := start(t, cfg, Options{})
	create(t, first, "disk1", "volatile")
	c := dialNBD(t, first, "disk1")
	mustStop(t, storage)
	if err := c.WriteAt(t.Context(), make([]byte, atoll.BlockSize), 0, false); err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
	o, _ := hosted(first, "disk1")
	eventually(t, "it is listed", func() bool { return problemCodes(first) == "medium-stalled disk1" })
	if o.CloseIdle(time.Nanosecond) {
		t.Fatal("it was closed with acknowledged writes in memory")
	}
	start(t, cfg, Options{})
	eventually(t, "it has written them", func() bool { return problemCodes(first) == "" && o.Volume().Stats().DirtyBytes == 0 })
}
