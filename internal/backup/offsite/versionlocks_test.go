package offsite_test

import (
	"crypto/sha256"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const lockDay = 24 * time.Hour

func (s *site) lock(version string, until time.Time) {
	s.ok(s.api.Versions.UpdateVersion(s.t.Context(), &atollv1.UpdateVersionRequest{Name: version, LockUntil: timestamppb.New(until)}))
}

// lockedDays returns for how many days after a time each of a medium's versions is locked, rounded.
func (s *site) lockedDays(name string, since time.Time) map[uint64]int {
	list, err := s.api.Versions.ListVersions(s.t.Context(), &atollv1.ListVersionsRequest{Name: name})
	s.ok(nil, err)
	days := map[uint64]int{}
	for _, v := range list.Versions {
		if v.LockedUntil != nil {
			days[v.Number] = int(v.LockedUntil.AsTime().Sub(since).Round(lockDay) / lockDay)
		}
	}
	return days
}

func TestRestoreBringsLocksBack(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		store, began := t.TempDir(), time.Now()
		old := newSite(t, store)
		old.create("v", 1<<20)
		for _, v := range []struct {
			name string
			days time.Duration
		}{{"v@1", 5}, {"v@2", 0}, {"v@3", 900}, {"v@4", 30}} {
			old.write("v", 0, 4096)
			old.ok(old.api.Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: []string{"v"}}))
			if v.days > 0 {
				old.lock(v.name, began.Add(v.days*lockDay))
			}
			if v.name == "v@4" { // Only the last copy knows of this extension.
				old.lock("v@1", began.Add(9*lockDay))
			}
			old.copy(v.name)
		}
		clienttest.Stop(t, old.Server)

		type request = atollv1.RestoreFromRemoteRequest
		one := []string{"v"}
		for _, c := range []struct {
			q       *request
			maxLock string
			want    map[uint64]int
			note    string
		}{
			{&request{Copies: one}, "", map[uint64]int{1: 30}, "locked v@1 again"},
			{&request{All: true}, "", map[uint64]int{1: 9, 2: 366, 3: 30}, "at most a year"},
			{&request{Copies: one, Versions: true}, "20d", map[uint64]int{1: 9, 3: 20, 4: 20}, "atoll protect v@3 --until"},
			{&request{All: true, NoLocks: true}, "", nil, "not restored: the lock of v@2 and 2 more"},
			{&request{Copies: one, NewName: "v"}, "", nil, "not restored: the lock of v@1"},
			{&request{Copies: one, AllowHoles: true}, "", nil, "not restored: the lock of v@1"},
			{&request{Copies: []string{"v@2"}}, "", nil, ""},
		} {
			s := newSite(t, store)
			if c.maxLock != "" {
				s.ok(s.api.Cluster.SetConfig(t.Context(), &atollv1.SetConfigRequest{Name: "max-lock", Value: c.maxLock}))
			}
			c.q.Remote = "vault"
			notes, _ := s.finish(s.api.Remotes.RestoreFromRemote(t.Context(), c.q))
			if got := s.lockedDays("v", began); !maps.Equal(got, c.want) || !strings.Contains(notes, c.note) {
				t.Errorf("%v: locked for %v days, want %v; the notes are %q", c.q, got, c.want, notes)
			}
			_, err := s.api.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "v", Now: true})
			if c.want == nil && err != nil || c.want != nil && !errors.Is(err, atoll.ErrBusy) {
				t.Errorf("%v: delete the medium: %v", c.q, err)
			}
			clienttest.Stop(t, s.Server)
		}
	})
}

// What a schedule has locked outlives the cluster, and leaves the store when its lock has ended.
func TestRuleCopiesWhatSchedulesLock(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	if !virtualtest.Available() {
		t.Skip("the locks end by the virtual clock")
	}
	virtualtest.Run(t, func(t *testing.T) {
		const length = 4 * time.Minute
		ctx, began := t.Context(), time.Now()
		old := newSite(t, t.TempDir())
		old.create("v", 1<<20)
		old.write("v", 0, 4096)
		first := old.sum("v")
		old.ok(old.api.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "v", Schedule: "yearly=1", Lock: durationpb.New(length)}))
		clienttest.Eventually(t, "the schedule's version", func() bool { return len(old.lockedDays("v", began)) == 1 })
		old.write("v", 0, 4096)
		old.ok(old.api.Remotes.SetRemoteRule(ctx, &atollv1.SetRemoteRuleRequest{Name: "all", Remote: "vault", All: true, Keep: "every=1m:9"}))
		old.awaitRun(began)

		fresh := newSite(t, old.store)
		fresh.finish(fresh.api.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: "vault", All: true}))
		if locked := fresh.lockedDays("v", began); !maps.Equal(locked, map[uint64]int{1: 0}) {
			t.Fatalf("the restore has locked the versions %v", locked)
		}
		restored := clienttest.OpenVolume(t, fresh, "v@1")
		data := make([]byte, 1<<20)
		fresh.ok(nil, restored.Read(ctx, data, 0))
		if clienttest.Release(fresh, restored); sha256.Sum256(data) != first {
			t.Error("the locked version has other data")
		}

		time.Sleep(length) // Meanwhile the other cluster releases the leases of its restore.
		old.write("v", 0, 4096)
		old.awaitRun(time.Now())
		list, err := old.api.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
		if old.ok(nil, err); list.Copies[0].Version != 2 {
			t.Errorf("after the lock's end, the oldest copy is of version %d, want the rule's own", list.Copies[0].Version)
		}
	})
}
