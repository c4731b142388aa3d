package server

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A volume of whose open segment one copy is gone and the other was restarted uncleanly
// is opened by nobody but an operator, and everything says so.
func TestRecoverVolume(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testRecoverVolume)
}

func testRecoverVolume(t *testing.T) {
	s := start(t, testConfig(t, testDir(t), "--disk", testDir(t), "--disk", testDir(t)), Options{Faults: true})
	defer mustStop(t, s)
	b, ctx := s.control, t.Context()
	create(t, s, "disk1", "writethrough")
	dev := open(t, s, "disk1")
	put(t, dev, 0, 8192, 7)
	for _, step := range []struct {
		node  atoll.NodeID
		fault string
	}{{1, "kill"}, {2, "kill"}, {2, "revive"}} {
		if _, err := b.Demo.Inject(ctx, &atollv1.InjectRequest{Node: uint32(step.node), Fault: step.fault}); err != nil {
			t.Fatal(err)
		}
	}
	takeAway(t, s, "disk1")
	export.Release(dev)
	try := func() error {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		dev, _, err := openExport(ctx, s, "disk1")
		if err == nil {
			export.Release(dev)
		}
		return err
	}
	var err error
	eventually(t, "the refusal", func() bool { err = try(); return strings.Contains(api.Hint(err), "atoll volume recover disk1") })
	want(t, err, atoll.ErrUnavailable)
	doctor := func() bool {
		found, err := b.Cluster.Diagnose(ctx, nil)
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc(found.Findings, func(f *atollv1.Finding) bool {
			return f.Level == "fail" && strings.Contains(f.Fix, "atoll volume recover disk1")
		})
	}
	if !doctor() {
		t.Error("doctor does not name the volume")
	}
	// A client's open, which is not forced, is still waiting for the lost node when the operator's begins.
	tried := make(chan error, 1)
	go func() { tried <- try() }()
	time.Sleep(10 * time.Millisecond)
	_, err = b.Volumes.RecoverVolume(ctx, &atollv1.RecoverVolumeRequest{Name: "disk1"})
	if <-tried; err != nil {
		t.Fatal(err)
	}
	if dev = open(t, s, "disk1"); at(t, dev, 4096) != 7 {
		t.Error("what was written is not there")
	}
	export.Release(dev)
	if doctor() {
		t.Error("doctor still names the volume")
	}
}
