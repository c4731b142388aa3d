package server

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/tiertest"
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
	must(b.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
	for name, schedule := range map[string]string{"data": "monthly=1", "wal": "monthly=2,yearly=1"} {
		create(t, s, name, "")
		must(b.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: name, Schedule: schedule}))
	}
	eventually(t, "the first versions", func() bool {
		all, err := s.cat.Schedules(ctx)
		return err == nil && len(all[0].Last) > 0 && len(all[1].Last) > 0
	})
	for _, name := range []string{"data", "wal"} {
		must(b.SetRemoteSchedule(ctx, &atollv1.SetRemoteScheduleRequest{Remote: "vault", Name: name, Keep: "yearly=1"}))
	}
	clienttest.NoError(t, s.worker.RunSchedules(ctx, time.Now().AddDate(2, 0, 0)))
	eventually(t, "the store has one group", func() bool {
		list, _ := b.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
		c := list.GetCopies()
		return len(c) == 2 && c[0].Group != "" && c[0].Group == c[1].Group
	})
}
