package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestClocksOfOthers(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testClocksOfOthers)
}

func testClocksOfOthers(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	other := start(t, testConfig(t, testDir(t), "--roles", "gateway", "--host", "other", "--join", s.cfg.Listen, "--token", token(t, s, 0)), Options{})
	defer mustStop(t, other)
	eventually(t, "the other server is known", func() bool { return len(s.cat.State().Processes) == 2 })
	if ahead := s.monitor.Clocks(t.Context()); len(ahead) != 1 || ahead["other"] != 0 {
		t.Errorf("asked the other: %v", ahead)
	}
}
