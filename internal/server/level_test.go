package server

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// listsProblem reports whether the server's status has a problem with the code.
func listsProblem(s *Server, code string) bool {
	return slices.ContainsFunc(s.monitor.Health().Problems, func(p catalog.Problem) bool { return p.Code == code })
}

// A cluster is upgraded server by server. An old server without disks holds the upgrade up while
// it is stopped. Once the upgrade is finalized, an old program is refused.
func TestRollingUpgrade(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRollingUpgrade)
}

func testRollingUpgrade(t *testing.T) {
	first := start(t, testConfig(t, testDir(t)), Options{level: 1})
	join := []string{"--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)}
	second := start(t, testConfig(t, testDir(t), join...), Options{level: 1})
	mustStop(t, second)
	upgraded := start(t, second.cfg, Options{level: 2})
	create(t, upgraded, "disk1", "writethrough")
	if got := first.cat.State().Cluster.Level; got != 1 {
		t.Fatalf("level %d while an old server runs", got)
	}
	mustStop(t, upgraded) // and back, which is possible until the upgrade is finalized
	runOnce := func(level int) {
		s := start(t, second.cfg, Options{level: level})
		eventually(t, "the level is recorded", func() bool { return first.cat.State().Certificates["server/"+s.home.ID()].Level == level })
		mustStop(t, s)
	}
	runOnce(1)

	mustStop(t, first)
	first = start(t, first.cfg, Options{level: 2})
	defer mustStop(t, first)
	finalize := func(dryRun bool) (*atollv1.FinalizeUpgradeResponse, error) {
		return first.control.FinalizeUpgrade(t.Context(), &atollv1.FinalizeUpgradeRequest{DryRun: dryRun})
	}
	if _, err := finalize(false); !errors.Is(err, atoll.ErrVersion) || !strings.Contains(api.Hint(err), "not running") || !listsProblem(first, "upgrade-unfinished") {
		t.Fatalf("with an old server that is stopped: %v; %v", err, first.monitor.Health())
	}
	runOnce(2)
	if r, err := finalize(true); err != nil || r.Level != 2 || !listsProblem(first, "finalize-due") {
		t.Fatalf("dry run: %v, %v; %v", r, err, first.monitor.Health())
	}
	for _, previous := range []int32{1, 2} {
		if r, err := finalize(false); err != nil || r.PreviousLevel != previous || r.Level != 2 || listsProblem(first, "finalize-due") {
			t.Fatalf("finalize at level %d: %v, %v; %v", previous, r, err, first.monitor.Health())
		}
	}
	if s, err := tryStart(t, second.cfg, Options{level: 1}); !errors.Is(err, atoll.ErrVersion) {
		t.Errorf("an old program: %v", err)
		if err == nil {
			mustStop(t, s)
		}
	}
	upgraded = start(t, second.cfg, Options{level: 2})
	verify(t, open(t, upgraded, "disk1"), 0)
	mustStop(t, upgraded)
	if got := first.cat.State().Cluster.Level; got != 2 {
		t.Errorf("level fell to %d", got)
	}
}
