package server

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestFullClusterKeepsItsTrash(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := start(t, testConfig(t, testDir(t), "--disk-limit", "64M"), Options{})
		defer mustStop(t, s)
		c, ctx, must, data := client(t, s), t.Context(), clienttest.Succeeds(t), bytes.Repeat([]byte{1}, 1<<20)
		write := func(name string, mebibytes int64) error {
			must(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 30}))
			defer export.Release(open(t, s, name))
			o, _ := clienttest.Handle(s, name)
			for i := range mebibytes {
				if err := o.Volume().Write(ctx, nil, data, i<<20, true); err != nil {
					return err
				}
			}
			return nil
		}
		must(nil, write("old", 24))
		must(c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "old"}))
		want(t, write("filler", 64), atoll.ErrNoSpace)
		time.Sleep(time.Minute)
		status, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		must(nil, err)
		advised := slices.ContainsFunc(status.Problems, func(p *atollv1.Problem) bool { return strings.Contains(p.Fix, "atoll trash purge --all") })
		if status.Trashed != 1 || !advised {
			t.Fatalf("the trash has %d media, and the problems are %v", status.Trashed, status.Problems)
		}
		must(c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true}))
		time.Sleep(time.Minute)
		must(nil, write("new", 8))
	})
}

func TestLocksOfUsersAndSchedules(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		const year = 365 * 24 * time.Hour
		s := start(t, testConfig(t, testDir(t)), Options{})
		defer mustStop(t, s)
		root, ctx, must := client(t, s), t.Context(), clienttest.Succeeds(t)
		must(root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "alice", Password: "a long password"}))
		alice, err := virtualtest.NewAPIClient(s.APIAddr(), api.Credential{User: "alice", Password: "a long password"}, nil)
		must(nil, err)
		defer alice.Close()
		must(alice.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "v", SizeBytes: 1 << 20}))
		clienttest.CreateVersion(t, alice, "gold", "v")
		locking := func(length time.Duration) *atollv1.SetScheduleRequest {
			return &atollv1.SetScheduleRequest{Name: "v", Schedule: "daily=1", Lock: durationpb.New(length)}
		}
		want(t, errorOf(alice.Versions.UpdateVersion(ctx, lockRequest("v@gold", 2*year))), atoll.ErrDenied)
		want(t, errorOf(alice.Versions.SetSchedule(ctx, locking(2*year))), atoll.ErrDenied)
		must(alice.Versions.UpdateVersion(ctx, lockRequest("v@gold", year)))
		must(root.Versions.UpdateVersion(ctx, lockRequest("v@gold", 2*year)))
		must(root.Cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: "max-lock", Value: "1100d"}))
		eventually(t, "the cap applies", func() bool { return errorOf(alice.Versions.SetSchedule(ctx, locking(3*year))) == nil })

		want(t, errorOf(alice.Versions.SetSchedule(ctx, locking(year))), api.ErrUnconfirmed)
		wantLoss(t, errorOf(alice.Versions.SetSchedule(ctx, locking(0))), `stop locking new versions of "v"`, "")
		must(alice.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "v", Schedule: "daily=2"}))
		must(alice.Versions.SetSchedule(api.Confirmed(ctx), locking(0)))
	})
}

// MiMei's client dials a real socket, so this test runs in real time.
func TestDeletingAVersionOfMiMeiAsks(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	c, ctx, must := client(t, s), t.Context(), clienttest.Succeeds(t)
	m := clienttest.DialMiMei(t, s)
	sid := clienttest.LoginMiMei(t, m)
	for _, name := range []string{"used", "other"} {
		must(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: "db"}))
	}
	first, err := m.MMBackup(sid, "used", "")
	second, secondErr := m.MMBackup(sid, "used", "")
	must(nil, errors.Join(err, secondErr))
	clienttest.CreateVersion(t, c, "v", "other")
	must(c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "other@v"}))
	deletion := &atollv1.DeleteVersionRequest{Name: "used@" + first}
	want(t, errorOf(c.Versions.DeleteVersion(ctx, deletion)), api.ErrUnconfirmed)
	must(c.Versions.DeleteVersion(api.Confirmed(ctx), deletion))
	must(m.MMDelVers(sid, "used", second))
}
