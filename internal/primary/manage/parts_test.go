package manage_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/manage/managetest"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
)

// rig has the parts of a primary with the idle volume "disk".
type rig struct {
	*managetest.Primary
	manage.Parts
	disk catalog.Medium
}

func withRig(t *testing.T, test func(context.Context, *rig)) {
	managetest.Run(t, func(ctx context.Context, p *managetest.Primary) {
		o := p.Create("disk", catalog.Root)
		r := &rig{Primary: p, Parts: newParts(p.Options), disk: o.Medium().Info()}
		o.Release()
		test(ctx, r)
	})
}

// newParts finds the medium of a call by the request's name, in place of the API's table.
func newParts(o manage.Options) manage.Parts {
	return manage.New(o, route.Forwarder{Router: o.Router, Find: func(ctx context.Context, request any) (route.Target, error) {
		name, _, _ := naming.SplitName(request.(interface{ GetName() string }).GetName())
		rec, err := naming.Find(ctx, o.Catalog, name)
		return route.Target{Medium: rec}, err
	}})
}

func (r *rig) snapshot(name string, protected bool) {
	r.Helper()
	r.Must(r.Versions.CreateVersion(r.Context(), &atollv1.CreateVersionRequest{Media: []string{"disk"}, Name: name, Protected: protected}))
}

func (r *rig) wantVersions(n int) {
	r.Helper()
	if list := r.Must(r.Versions.ListVersions(r.Context(), &atollv1.ListVersionsRequest{Name: "disk"})); len(list.Versions) != n {
		r.Fatalf("got the versions %v, want %d", list.Versions, n)
	}
}

func TestRedundancyFitsTheNodes(t *testing.T) {
	withRig(t, func(_ context.Context, r *rig) {
		for text, want := range map[string]string{"": "replicas=3", "replicas=2": "replicas=2", "ec=2+1": "ec=2+1"} {
			if got := r.Must(r.Policies.Redundancy(text, 0)); got.Redundancy() != want {
				r.Errorf("%q gives %+v, want %s", text, got, want)
			}
		}
		r.Fails(atoll.ErrInvalid, "4 replicas need as many nodes, there are 3")(r.Policies.Redundancy("", 4))
		r.Fails(atoll.ErrInvalid, "needs 4 nodes, there are 3")(r.Policies.Redundancy("ec=3+1", 0))
		r.Fails(atoll.ErrInvalid, "want only one of them")(r.Policies.Redundancy("replicas=2", 2))
	})
}

func TestUpdateKeepsAConcurrentChange(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		tries := 0
		rec := r.Must(r.Records.Update(ctx, r.disk.ID, func(m *catalog.Medium) error {
			if tries++; tries == 1 {
				r.Must(r.Records.SetQuota(ctx, &atollv1.SetQuotaRequest{Name: "disk", Bytes: 1 << 30}))
			}
			m.Owner = "alice"
			return nil
		}))
		if rec.Owner != "alice" || settings.Of(rec).Quota != 1<<30 {
			r.Errorf("after %d tries the record is %+v", tries, rec)
		}
		r.Must(r.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk"}))
		r.Fails(atoll.ErrNotExist, "")(r.Records.Update(ctx, r.disk.ID, func(*catalog.Medium) error { return nil }))
	})
}

func TestQuotaIsForAMediumOrAUser(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		for _, q := range []*atollv1.SetQuotaRequest{{Bytes: 1}, {Name: "disk", User: catalog.Root, Bytes: 1}, {Name: "disk", Bytes: -1}} {
			r.Fails(atoll.ErrInvalid, "want a medium or a user")(r.Records.SetQuota(ctx, q))
		}
		r.Fails(atoll.ErrNotExist, "alice")(r.Records.SetQuota(ctx, &atollv1.SetQuotaRequest{User: "alice", Bytes: 1 << 30}))
		r.Must(r.Catalog.CreateUser(ctx, catalog.User{Name: "alice"}))
		r.Must(r.Records.SetQuota(ctx, &atollv1.SetQuotaRequest{User: "alice", Bytes: 1 << 30}))
		if u := r.Must(r.Catalog.User(ctx, "alice")); u.Quota != 1<<30 {
			r.Errorf("the user has a quota of %d", u.Quota)
		}
	})
}

func TestOneProtectedVersionKeepsAll(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.snapshot("plain", false)
		r.snapshot("kept", true)
		all := &atollv1.DeleteVersionRequest{Name: "disk", All: true}
		r.Fails(atoll.ErrBusy, `version kept of volume "disk" is protected`)(r.Versions.DeleteVersion(ctx, all))
		r.wantVersions(2)
		r.Must(r.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "disk@kept", Protected: new(false)}))
		r.Must(r.Versions.DeleteVersion(ctx, all))
		r.wantVersions(0)
	})
}

func TestLockOnlyGrows(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.snapshot("v", false)
		now := r.Catalog.Clock().Now().Truncate(time.Second)
		lock := func(d time.Duration) (*atollv1.Version, error) {
			return r.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "disk@v", LockUntil: timestamppb.New(now.Add(d))})
		}
		r.Must(lock(time.Hour))
		if v := r.Must(lock(2 * time.Hour)); !v.OnlyLocked || v.LockedUntil.AsTime().Before(now.Add(2*time.Hour)) {
			r.Errorf("the extended lock is that of %v", v)
		}
		locked := r.Fails(catalog.ErrLocked, "is locked until")
		locked(lock(time.Hour))
		locked(r.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "disk@v", Protected: new(false)}))
		locked(r.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "disk@v", DryRun: true}))
		locked(r.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk", Now: true}))
	})
}

func TestOptionsEndWithTheirSchedule(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		set := func(schedule string, lock *durationpb.Duration) (*atollv1.SetScheduleResponse, error) {
			return r.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "disk", Schedule: schedule, Lock: lock})
		}
		r.Fails(atoll.ErrInvalid, "need a schedule")(set("", durationpb.New(time.Hour)))
		r.Fails(atoll.ErrInvalid, "want at least 1m")(set("daily=7", durationpb.New(time.Second)))
		r.Must(set("daily=7", durationpb.New(time.Hour)))
		if got := r.Must(set(" Hourly = 24", nil)); got.Schedule != "hourly=24" || got.Lock.AsDuration() != time.Hour {
			r.Errorf("another schedule gives %v", got)
		}
		if got := r.Must(set("", nil)); got.Schedule != "" || got.Lock != nil {
			r.Errorf("no schedule gives %v", got)
		}
	})
}

// A server's part of a group gets versions only if the coordinator says so.
func TestHeldGroupFollowsItsCoordinator(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		holdAndSettle := func(id string, commit bool) (*atollv1.CreateVersionResponse, error) {
			_, err := r.Versions.HoldGroup(ctx, &atollv1.HoldGroupRequest{Id: id, Request: &atollv1.CreateVersionRequest{Media: []string{"disk"}}})
			r.Want(err, nil)
			return r.Versions.SettleGroup(ctx, &atollv1.SettleGroupRequest{Id: id, Make: commit})
		}
		r.Fails(atoll.ErrConflict, "could not take part")(holdAndSettle("first", false))
		r.wantVersions(0)
		if made := r.Must(holdAndSettle("second", true)); len(made.Versions) != 1 || made.Versions[0].Group != "second" {
			r.Errorf("the group has %v", made)
		}
		r.Fails(atoll.ErrNotExist, "second")(r.Versions.SettleGroup(ctx, &atollv1.SettleGroupRequest{Id: "second", Make: true}))
	})
}

func TestRefusedDeletionLeavesTheMedium(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		r.Fails(atoll.ErrConflict, "has the id")(r.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk", Id: (r.disk.ID + 1).String()}))
		o := r.Must(r.Media.Acquire(ctx, r.disk))
		r.Fails(atoll.ErrBusy, "is in use")(r.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk"}))
		o.Release()
		r.snapshot("kept", true)
		r.Fails(mediaset.ErrProtected, "version kept")(r.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk", Now: true}))
		r.Must(r.Remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "disk", DryRun: true}))
		r.wantVersions(1)
	})
}

func TestDeletionSkipsTheTrashOnlyIfAsked(t *testing.T) {
	withRig(t, func(ctx context.Context, r *rig) {
		noTrash := r.Options
		noTrash.TrashKeep = 0
		for _, c := range []struct {
			name    string
			remover *manage.Remover
			now     bool
			want    error
		}{
			{"plain", r.Remover, false, nil},
			{"now", r.Remover, true, atoll.ErrNotExist},
			{"no-trash", newParts(noTrash).Remover, false, atoll.ErrNotExist},
		} {
			r.Create(c.name, catalog.Root).Release()
			out := r.Must(c.remover.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: c.name, Now: c.now}))
			if _, err := manage.FindTrashed(ctx, r.Catalog, "", c.name, ""); !errors.Is(err, c.want) || (out.TrashId != "") != (c.want == nil) {
				r.Errorf("%s: the answer is %v, and the trash says %v", c.name, out, err)
			}
		}
	})
}
