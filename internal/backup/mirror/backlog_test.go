package mirror_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// newPair returns a source with the volume "disk", and a cluster that reaches it through a link.
func newPair(t *testing.T) (east, west *site, toEast *link) {
	east, west = newSite(t), newSite(t)
	toEast = newLink(t, east.APIAddr())
	west.addRemote(east, toEast.addr)
	clienttest.CreateVolume(t, east, "disk", "")
	return east, west, toEast
}

// Each sync brings one batch of the version, and replaces the snapshot that was its base.
func TestVersionOutlastsItsBase(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	east, west, toEast := newPair(t)
	old := east.snapshot("", "aaaaaa.a")
	east.write("bbbbbbbb")
	west.follow("disk")
	west.sync()
	toEast.faulty.Store(true)
	toEast.long.Store(1 << 30)
	east.rename(old, "old")
	before := toEast.sent.Load()
	clienttest.Eventually(t, "the version arrives", func() bool {
		done := west.synced()
		if sent := toEast.sent.Load() - before; sent > 3*longBytes {
			t.Fatalf("%d bytes were sent for a version that two connections carry", sent)
		}
		return done
	})
	west.has("bbbbbbbb", "old=aaaaaa.a")
}

// The source cannot end a protection that was set in the follower, before or after its own.
func TestProtectionInFollowerLasts(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	east, west, _ := newPair(t)
	all := []string{east.snapshot("before", "a"), east.snapshot("after", "b"), east.snapshot("never", "c")}
	west.follow("disk")
	west.sync()
	west.protect("disk@before", true)
	for _, v := range all {
		east.protect(v, true)
	}
	west.sync()
	west.protect("disk@after", true)
	west.sync()
	for _, v := range all {
		east.protect(v, false)
		east.remove(v)
	}
	west.syncUntilLeft(2)
	west.has("c", "before=a! after=b!")
}

// The version takes a minute at this rate, and the snapshot has no data.
func TestFirstSnapshotPrecedesVersions(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	east, west, _ := newPair(t)
	east.snapshot("old", "aaaaaaaaaaaaaaaa")
	dev := clienttest.OpenVolume(t, east, "disk")
	clienttest.NoError(t, dev.Zero(t.Context(), 0, 16*chunk, true, false))
	clienttest.Release(east, dev)
	west.ok(west.api.Remotes.SetRemoteRate(t.Context(), &atollv1.SetRemoteRateRequest{Name: "other", Rate: 64 << 10}))
	west.follow("disk")
	clienttest.Eventually(t, "the follower can be promoted", func() bool {
		return clienttest.ErrorOf(west.api.Mirrors.PromoteMirror(t.Context(), &atollv1.PromoteMirrorRequest{Name: "m", Force: true})) == nil
	})
	west.has("", "")
}

// A version would fit, but waits until there is headroom. Snapshots go on.
func TestVersionsLeaveHeadroom(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	east, west, _ := newPair(t)
	old := east.snapshot("", "abbbbbbb")
	east.write("b")
	west.follow("disk")
	west.sync()
	west.ok(west.api.Names.SetQuota(t.Context(), &atollv1.SetQuotaRequest{Name: "disk", Bytes: 10 * chunk}))
	east.rename(old, "old")
	clienttest.Eventually(t, "the version is reported", func() bool { return west.reports("only while a quarter") })
	west.has("bbbbbbbb", "")
	west.ok(west.api.Names.SetQuota(t.Context(), &atollv1.SetQuotaRequest{Name: "disk"}))
	clienttest.Eventually(t, "the version arrives", west.synced)
	west.has("bbbbbbbb", "old=abbbbbbb")
}

// A copy is locked as the source's version is, up to the follower's cap. A version that only the follower has locked
// outlasts the source's, and does not hold up the mirror.
func TestFollowerKeepsLocks(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	east, west, _ := newPair(t)
	ctx, hour := t.Context(), time.Now().Add(time.Hour)
	lock := func(s *site, name string, until time.Time) {
		s.ok(s.api.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: name, LockUntil: timestamppb.New(until)}))
	}
	west.ok(west.api.Cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: "max-lock", Value: "2h"}))
	early, late, here := east.snapshot("", "a"), east.snapshot("late", "b"), east.snapshot("here", "c")
	lock(east, early, hour)
	west.follow("disk")
	west.sync()
	lock(east, late, hour.AddDate(1, 0, 0))
	lock(west, "disk@here", hour)
	east.remove(here)
	west.sync()
	west.sync()
	list, err := west.api.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "disk"})
	if err != nil || len(list.Versions) != 3 {
		t.Fatal(list, err)
	}
	for _, v := range list.Versions {
		end := v.LockedUntil.AsTime()
		if capped := end.After(hour) && end.Before(time.Now().Add(2*time.Hour)); v.Name == "late" && !capped || v.Name != "late" && !end.Equal(hour) {
			t.Errorf("version %q is locked until %v", v.Name, end)
		}
	}

	t.Log("a resync discards the working state, and no locked version")
	west.promote(true)
	lock(west, west.snapshot("own", "d"), hour)
	east.write("e")
	west.demote()
	west.ok(west.api.Mirrors.ResyncMirror(ctx, &atollv1.ResyncMirrorRequest{Name: "m"}))
	west.sync()
	locked := slices.DeleteFunc(west.versions("disk", false), func(v *atollv1.Version) bool { return v.LockedUntil == nil })
	if len(locked) != 4 {
		t.Errorf("the locked versions are %v", locked)
	}
}
