package server

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A schedule makes versions at the beginnings of periods and keeps as many as it
// says, whatever the volume does, and only its own.
func TestSchedule(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testSchedule)
}

func testSchedule(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b := s.control
	ctx := t.Context()
	create(t, s, "disk1", "")
	mine := backup(t, client(t, s), "mine", "disk1")[0]
	eventually(t, "leading", s.leads)
	spec := "hourly=3,daily=2"
	if r, err := b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "disk1", Schedule: "hourly=3, daily=2"}); err != nil || r.Schedule != spec {
		t.Fatal(r, err)
	}
	if v, err := b.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "disk1"}); err != nil || v.Schedule != spec {
		t.Errorf("volume %v %v", v, err)
	}
	// The leader's own loop makes the first within seconds; the clock is this
	// test's from then on, always ahead of the real one.
	count := func() []*atollv1.Version {
		l, err := b.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "disk1"})
		if err != nil {
			t.Fatal(err)
		}
		return slices.DeleteFunc(l.Versions, func(v *atollv1.Version) bool { return v.Properties[medium.PropMadeBy] == "" })
	}
	eventually(t, "the first scheduled version", func() bool { return len(count()) == 1 })
	if by := count()[0].Properties[medium.PropMadeBy]; by != "hourly,daily" {
		t.Errorf("made by %s", by)
	}
	eventually(t, "it is noted", func() bool {
		all, err := s.cat.Schedules(ctx)
		return err == nil && len(all[0].Last) > 0
	})
	day := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, 1)
	for hour := range 30 {
		for range 2 { // the second time nothing is due
			if err := s.worker.RunSchedules(ctx, day.Add(time.Duration(hour)*time.Hour+time.Minute)); err != nil {
				t.Fatal(err)
			}
		}
	}
	var made []string
	for _, v := range count() {
		made = append(made, v.Properties[medium.PropMadeBy])
	}
	if !slices.Equal(made, []string{"hourly,daily", "hourly,daily", "hourly", "hourly", "hourly"}) {
		t.Errorf("kept %v", made)
	}
	if l, err := b.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "disk1"}); err != nil || l.Versions[0].Number != mine.Number {
		t.Errorf("the user's version went: %v %v", l, err)
	}
	// The clock is set back by a day, and an hour later it goes on.
	newest := count()[4].Number
	if err := errors.Join(s.worker.RewindSchedules(ctx, day.Add(time.Hour)), s.worker.RunSchedules(ctx, day.Add(2*time.Hour))); err != nil {
		t.Fatal(err)
	}
	if n := count()[len(count())-1].Number; n != newest+1 {
		t.Errorf("after version %d and a clock that was set back the newest is %d", newest, n)
	}
	if _, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk1", Now: true}); err != nil {
		t.Fatal(err)
	}
	if err := s.worker.RunSchedules(ctx, day.AddDate(0, 0, 3)); err != nil {
		t.Error(err)
	}
	if left, err := s.cat.Schedules(ctx); err != nil || len(left) != 0 {
		t.Errorf("schedules left: %v %v", left, err)
	}
	_, err := b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "disk1", Schedule: "now"})
	want(t, err, atoll.ErrInvalid)
}
