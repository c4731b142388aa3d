package server

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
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
	const older, newer = catalog.Level, catalog.Level + 1
	first := start(t, testConfig(t, testDir(t)), Options{level: older})
	join := []string{"--roles", "gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)}
	second := start(t, testConfig(t, testDir(t), join...), Options{level: older})
	mustStop(t, second)
	upgraded := start(t, second.cfg, Options{level: newer})
	create(t, upgraded, "disk1", "writethrough")
	if got := first.cat.State().Cluster.Level; got != older {
		t.Fatalf("level %d while an old server runs", got)
	}
	mustStop(t, upgraded) // and back, which is possible until the upgrade is finalized
	runOnce := func(level int) {
		s := start(t, second.cfg, Options{level: level})
		eventually(t, "the level is recorded", func() bool { return first.cat.State().Certificates["server/"+s.home.ID()].Level == level })
		mustStop(t, s)
	}
	runOnce(older)

	mustStop(t, first)
	first = start(t, first.cfg, Options{level: newer})
	defer mustStop(t, first)
	finalize := func(dryRun bool) (*atollv1.FinalizeUpgradeResponse, error) {
		return first.control.Cluster.FinalizeUpgrade(t.Context(), &atollv1.FinalizeUpgradeRequest{DryRun: dryRun})
	}
	if _, err := finalize(false); !errors.Is(err, atoll.ErrVersion) || !strings.Contains(api.Hint(err), "not running") || !listsProblem(first, "upgrade-unfinished") {
		t.Fatalf("with an old server that is stopped: %v; %v", err, first.monitor.Health())
	}
	runOnce(newer)
	if r, err := finalize(true); err != nil || r.Level != newer || !listsProblem(first, "finalize-due") {
		t.Fatalf("dry run: %v, %v; %v", r, err, first.monitor.Health())
	}
	for _, previous := range []int32{older, newer} {
		if r, err := finalize(false); err != nil || r.PreviousLevel != previous || r.Level != newer || listsProblem(first, "finalize-due") {
			t.Fatalf("finalize at level %d: %v, %v; %v", previous, r, err, first.monitor.Health())
		}
	}
	if s, err := tryStart(t, second.cfg, Options{level: older}); !errors.Is(err, atoll.ErrVersion) {
		t.Errorf("an old program: %v", err)
		if err == nil {
			mustStop(t, s)
		}
	}
	upgraded = start(t, second.cfg, Options{level: newer})
	verify(t, open(t, upgraded, "disk1"), 0)
	mustStop(t, upgraded)
	if got := first.cat.State().Cluster.Level; got != newer {
		t.Errorf("level fell to %d", got)
	}
}

// A migration takes a server that is cut off for a stopped one. That server stops when it finds a level that it does not know.
func TestServerStopsBelowTheClustersLevel(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := start(t, testConfig(t, testDir(t)), Options{})
		defer mustStop(t, s)
		if err := s.cat.RaiseLevel(t.Context(), catalog.Level+1); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the server fails", func() bool { return len(s.Failed()) > 0 })
		want(t, <-s.Failed(), atoll.ErrVersion)
	})
}

func TestAutoFinalize(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		cfg := testConfig(t, testDir(t))
		mustStop(t, start(t, cfg, Options{}))
		cfg.AutoFinalize = true
		s := start(t, cfg, Options{level: catalog.Level + 1})
		defer mustStop(t, s)
		eventually(t, "the level rises", func() bool { return s.cat.State().Cluster.Level == catalog.Level+1 })
	})
}

// The restore of a backup from before the migration lowers the level. A server then raises it again before it serves.
func TestOldBackupIsMigrated(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		r := newRefillable(t)
		cfg := r.config(3)
		s := r.start(cfg)
		create(t, s, "disk", "writethrough")
		backup := backUp(t, s)
		for i, k := range backup.Keys {
			backup.Keys[i].Value = bytes.ReplaceAll(k.Value, fmt.Appendf(nil, `"level":%d`, catalog.Level), []byte(`"level":2`))
		}
		dev := open(t, s, "disk")
		fill(t, dev, 10, true)
		export.Release(dev)
		mustStop(t, s)

		r.refill(backup)
		_, err := tryStart(t, cfg, Options{offline: true, Machine: Machine{Store: r.store.Client("check")}})
		want(t, err, atoll.ErrVersion)
		s = r.start(cfg)
		defer mustStop(t, s)
		if level := s.cat.State().Cluster.Level; level != catalog.MinLevel {
			t.Errorf("the server serves at level %d", level)
		}
		awaitReconciled(t, s)
		dev = open(t, s, "disk")
		defer export.Release(dev)
		verify(t, dev, 10)
	})
}
