package server

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/quota"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The trash and limits, with a volume's clients and the leader's expiry.
func TestNames(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testNames)
}

func testNames(t *testing.T) {
	s := start(t, testConfig(t, testDir(t), "--nbd", "127.0.0.1:0"), Options{})
	defer mustStop(t, s)
	c := client(t, s)
	t.Run("trash", func(t *testing.T) { trash(t, s, c) })
	t.Run("limits", func(t *testing.T) { limits(t, s, c) })
}

func trash(t *testing.T, s *Server, c *api.Client) {
	ctx := t.Context()
	create(t, s, "t/a", "writethrough")
	dev := open(t, s, "t/a")
	put(t, dev, 0, 4096, 5)
	export.Release(dev)
	del, err := c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "t/a"})
	if err != nil || del.TrashId == "" || time.Until(del.Expires.AsTime()) < 23*time.Hour {
		t.Fatalf("deleted %v %v", del, err)
	}
	_, _, err = openExport(ctx, s, "t/a")
	want(t, err, atoll.ErrNotExist)
	create(t, s, "t/a", "")
	_, err = c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Id: del.TrashId})
	want(t, err, atoll.ErrExist)
	_, err = c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "t/a", NewPath: "q/r", NoParents: true})
	want(t, err, atoll.ErrNotExist)
	_, err = c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "t/none"})
	want(t, err, atoll.ErrNotExist)
	back, err := c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "t/a", NewPath: "q/r"})
	if err != nil || back.Path != "q/r" || back.Id != del.TrashId {
		t.Fatalf("restored %v %v", back, err)
	}
	dev = open(t, s, "q/r")
	if at(t, dev, 0) != 5 {
		t.Error("the trash changed the data")
	}
	export.Release(dev)

	// Media expire in the order of their dates.
	soon, later := timestamppb.New(time.Now().Add(time.Hour)), timestamppb.New(time.Now().Add(2*time.Hour))
	for name, at := range map[string]*timestamppb.Timestamp{"t/a": soon, "q/r": later} {
		if e, err := c.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: name, Expires: at, Source: "curve"}); err != nil || e.Source != "curve" {
			t.Fatal(e, err)
		}
	}
	left := func() (out []string) {
		l, err := c.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{})
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range l.Entries {
			out = append(out, e.Path)
		}
		slices.Sort(out)
		return out
	}
	if err := s.worker.ExpireTrash(ctx, time.Now(), &maintenance.TrashExpiry{}); err != nil || len(left()) != 2 {
		t.Errorf("expired early: %v %v", left(), err)
	}
	var room maintenance.TrashExpiry
	if err := s.worker.ExpireTrash(ctx, time.Now().Add(90*time.Minute), &room); err != nil || len(left()) != 2 {
		t.Errorf("expired by a clock that may be wrong: %v %v", left(), err)
	}
	if err := s.worker.ExpireTrash(ctx, time.Now().Add(100*time.Minute), &room); err != nil || !slices.Equal(left(), []string{"q/r"}) {
		t.Errorf("expired: %v %v", left(), err)
	}
	eventually(t, "the expiry is in the events", func() bool {
		events, _, _ := s.cat.Events(ctx, "")
		return slices.ContainsFunc(events, func(e catalog.Event) bool {
			return e.Object == "t/a" && e.MediumKind == catalog.KindVolume && strings.HasPrefix(e.Text, "deleted permanently")
		})
	})
	if r, err := c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{ExpiredBefore: soon}); err != nil || r.Removed != 0 {
		t.Errorf("purged %v %v", r, err)
	}
	_, err = c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{})
	want(t, err, atoll.ErrInvalid)
	if r, err := c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: del.TrashId}); err != nil || r.Removed != 1 || len(left()) != 0 {
		t.Errorf("purged %v %v", r, err)
	}
	create(t, s, "t/now", "")
	if _, err := c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "t/now", Now: true}); err != nil || len(left()) != 0 {
		t.Errorf("deleted now: %v %v", left(), err)
	}
}

func limits(t *testing.T, s *Server, c *api.Client) {
	ctx := t.Context()
	_, err := c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "l", SizeBytes: 1 << 20, Limits: &atollv1.Limits{Iops: &atollv1.Limit{Rate: 5}}})
	if err != nil {
		t.Fatal(err)
	}
	dev := open(t, s, "l")
	defer export.Release(dev)
	o := s.volumes.Handles()[0]
	if got := quota.Of(o).Throttle().Limits(); got[qos.IOPSTotal].Rate != 5 {
		t.Errorf("limits after create: %v", got)
	}
	l, err := c.Names.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: "l", Limits: &atollv1.Limits{
		Iops: &atollv1.Limit{}, WriteBytes: &atollv1.Limit{Rate: 1 << 20, Burst: 2 << 20, BurstSeconds: 3},
	}})
	if err != nil || l.Iops != nil || l.WriteBytes.GetBurstSeconds() != 3 {
		t.Errorf("limits %v %v", l, err)
	}
	if got := quota.Of(o).Throttle().Limits(); got[qos.IOPSTotal].Rate != 0 || got[qos.BPSWrite].Burst != 2<<20 || got[qos.BPSWrite].Length != 3*time.Second {
		t.Errorf("live limits: %v", got)
	}
	_, err = c.Names.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: "l", Limits: &atollv1.Limits{Iops: &atollv1.Limit{Rate: 5, Burst: 1}}})
	want(t, err, atoll.ErrInvalid)
	v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "l"})
	if err != nil || v.Limits.GetWriteBytes().GetRate() != 1<<20 || len(v.Properties) != 0 {
		t.Errorf("volume %v %v", v, err)
	}
	_, err = c.Names.SetLimits(ctx, &atollv1.SetLimitsRequest{Name: "none"})
	if !errors.Is(err, atoll.ErrNotExist) {
		t.Errorf("no such volume: %v", err)
	}
}
