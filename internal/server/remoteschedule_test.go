package server

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Media that were given remote schedules one at a time are copied as of one instant from the next period on.
func TestRemoteSchedulesShareAnInstant(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRemoteSchedulesShareAnInstant)
}

func testRemoteSchedulesShareAnInstant(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b, ctx, must := s.control, t.Context(), clienttest.Succeeds(t)
	must(b.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
	for name, schedule := range map[string]string{"data": "monthly=1", "wal": "monthly=2,yearly=1"} {
		create(t, s, name, "")
		must(b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: name, Schedule: schedule}))
	}
	eventually(t, "the first versions", func() bool {
		all, err := s.cat.Schedules(ctx)
		return err == nil && len(all[0].Last) > 0 && len(all[1].Last) > 0
	})
	for _, name := range []string{"data", "wal"} {
		must(b.Remotes.SetRemoteSchedule(ctx, &atollv1.SetRemoteScheduleRequest{Remote: "vault", Name: name, Keep: "yearly=1"}))
	}
	clienttest.NoError(t, s.worker.RunSchedules(ctx, time.Now().AddDate(2, 0, 0)))
	eventually(t, "the store has one group", func() bool {
		list, _ := b.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
		c := list.GetCopies()
		return len(c) == 2 && c[0].Group != "" && c[0].Group == c[1].Group
	})
}

// A rule leaves out what it excludes, and deletes the copies of a purged medium as its preview says, also once it
// has no media left.
func TestRuleOptions(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRuleOptions)
}

func testRuleOptions(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b, ctx, must := s.control, t.Context(), clienttest.Succeeds(t)
	must(b.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
	create(t, s, "vm/disk", "")
	create(t, s, "vm/tmp/swap", "")
	rule := &atollv1.SetRemoteRuleRequest{Name: "vms", Remote: "vault", Paths: []string{"vm"}, Keep: "yearly=2", At: "02:30", TimeZone: "Europe/Berlin"}
	rule.Exclude = []string{"tmp"}
	want(t, errorOf(b.Remotes.SetRemoteRule(ctx, rule)), atoll.ErrInvalid)
	rule.Exclude = []string{"vm/tmp"}
	must(b.Remotes.SetRemoteRule(ctx, rule))
	copies := func() []*atollv1.Copy {
		list, err := b.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
		must(nil, err)
		return list.Copies
	}
	eventually(t, "the first run", func() bool { return len(copies()) > 0 && s.cat.State().RemoteJobs.Len() == 0 })
	if c := copies(); len(c) != 1 || c[0].Name != "vm/disk" {
		t.Fatalf("copies: %v", c)
	}

	must(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "vm/disk", Now: true}))
	rule.KeepDeleted = durationpb.New(time.Second)
	eventually(t, "the preview lists the copy", func() bool {
		list, err := b.Remotes.ListExpiringCopies(ctx, &atollv1.ListExpiringCopiesRequest{Rule: rule})
		must(nil, err)
		return len(list.Copies) == 1
	})
	must(b.Remotes.SetRemoteRule(ctx, rule))
	eventually(t, "an event names the deleted copy", func() bool {
		events, _, _ := s.cat.Events(ctx, "")
		return slices.ContainsFunc(events, func(e catalog.Event) bool { return e.Text == "retention deleted the copy vm/disk@1" })
	})
	if c := copies(); len(c) != 0 {
		t.Errorf("copies: %v", c)
	}

	must(b.Remotes.UpdateRemoteRule(ctx, &atollv1.UpdateRemoteRuleRequest{Name: "vms", Paused: new(true)}))
	eventually(t, "status has the paused rule", func() bool {
		status, _ := b.Cluster.GetStatus(ctx, nil)
		return slices.ContainsFunc(status.GetProblems(), func(p *atollv1.Problem) bool { return p.Code == "copy-paused" })
	})
}
