package service

import (
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestFieldsWithoutEffectAreRefused(t *testing.T) {
	limits, now := &atollv1.Limits{Iops: &atollv1.Limit{Rate: 5}}, timestamppb.Now()
	fs := catalog.Medium{Name: "photos", Kind: catalog.KindFS}
	_, cloned := newClone(fs, fs, &atollv1.CloneVersionRequest{Name: "copy", Cache: "volatile"})
	_, filtered := newEventFilter(&atollv1.ListEventsRequest{Kinds: []string{"call", "secruity"}})
	for i, c := range []struct {
		err  error
		want string // It is empty for a request that passes.
	}{
		{checkFields(&atollv1.CreateVolumeRequest{Limits: limits, Cache: "volatile"}), ""},
		{checkFields(&atollv1.CreateVolumeRequest{Kind: "fs", Limits: limits}), "limits"},
		{checkFields(&atollv1.CreateVolumeRequest{Kind: "db", Cache: "volatile"}), "cache mode"},
		{checkFields(&atollv1.DiffRequest{Length: 4096}), ""},
		{checkFields(&atollv1.DiffRequest{Keys: true, Length: 4096}), "length"},
		{checkFields(&atollv1.DrainHostRequest{Cancel: true, Remove: true}), "remove"},
		{checkFields(&atollv1.ListExpiringCopiesRequest{Rule: &atollv1.SetRemoteRuleRequest{}, Schedules: []*atollv1.SetRemoteScheduleRequest{{}}}), "schedules"},
		{checkFields(&atollv1.PurgeTrashRequest{ExpiredBefore: now}), ""},
		{checkFields(&atollv1.PurgeTrashRequest{All: true, ExpiredBefore: now}), "expiredBefore"},
		{checkFields(&atollv1.PurgeTrashRequest{Id: "1a", ExpiredBefore: now}), "expiredBefore"},
		{checkFields(&atollv1.SetNodeRequest{State: "draining", Heir: 2, Remove: true}), ""},
		{checkFields(&atollv1.SetNodeRequest{State: "removed", Lost: true}), ""},
		{checkFields(&atollv1.SetNodeRequest{State: "removed", Heir: 2}), "heir"},
		{checkFields(&atollv1.SetNodeRequest{State: "draining", Lost: true}), "lost"},
		{checkFields(&atollv1.SetRemoteScheduleRequest{Off: true, Keep: "daily=7"}), "keep"},
		{checkFields(&atollv1.SetRemoteScrubRequest{Off: true, Now: true}), "now"},
		{cloned, "cache mode"},
		{filtered, "secruity"},
	} {
		refused := errors.Is(c.err, atoll.ErrInvalid) && strings.Contains(c.err.Error(), c.want)
		if c.want == "" && c.err != nil || c.want != "" && !refused {
			t.Errorf("case %d: %v, want %q", i, c.err, c.want)
		}
	}
}
