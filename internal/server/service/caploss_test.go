package service

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestLowerCapAsksForSchedules(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		capAt := func(value string) *atollv1.SetConfigRequest {
			return &atollv1.SetConfigRequest{Name: "max-lock", Value: value}
		}
		r.volume("plain")
		r.volume("disk")
		r.Must(r.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "disk", Schedule: "daily=1", Lock: durationpb.New(12 * time.Hour)}))
		r.wantLoss(&atollv1.SetConfigRequest{Name: "repair-after", Value: "1h"})
		r.wantLoss(capAt("soon"))
		r.wantLoss(capAt("12h"))
		r.wantLoss(capAt("6h"), `the schedule of "disk", from 12h to 6h`)

		r.Must(r.Cluster.SetConfig(ctx, capAt("6h")))
		for _, notLower := range []string{"6h", "7h", ""} {
			r.wantLoss(capAt(notLower))
		}
		r.wantLoss(capAt("5h"), `the schedule of "disk", from 6h to 5h`)
	})
}

func TestLowerCapShortensRules(t *testing.T) {
	var locking catalog.RemoteRule
	locking.Lock = 8 * time.Hour
	now := &catalog.State{RemoteRules: map[string]catalog.RemoteRule{"locking": locking, "plain": {}}}
	for longest, want := range map[time.Duration][]string{
		12 * time.Hour: nil,
		9 * time.Hour:  {`rule "locking", from 8h to 6h`},
		time.Hour:      {`rule "locking", which would stop locking`},
	} {
		next := &catalog.State{}
		next.Overrides.MaxLock = longest
		if got := shortenedRules(now, next); !slices.Equal(got, want) {
			t.Errorf("a cap of %v shortens %q, want %q", longest, got, want)
		}
	}
}
