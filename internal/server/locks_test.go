package server

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func lockRequest(name string, length time.Duration) *atollv1.UpdateVersionRequest {
	return &atollv1.UpdateVersionRequest{Name: name, LockUntil: timestamppb.New(time.Now().Add(length))}
}

// createLocked creates a volume whose version "gold" begins with the byte 7 and is locked.
func createLocked(t *testing.T, s *Server, name string, length time.Duration) atoll.MediumID {
	t.Helper()
	id := createWithByte(t, s, name, 7)
	backup(t, client(t, s), "gold", name)
	succeeds(t)(s.control.Versions.UpdateVersion(t.Context(), lockRequest(name+"@gold", length)))
	return id
}

// remoteAdmin returns a client that has an administrator's password, and reaches the server over the network.
func remoteAdmin(t *testing.T, s *Server) *api.Client {
	t.Helper()
	succeeds(t)(s.control.Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "admin", Password: "a long password", Admin: true}))
	c, err := virtualtest.NewAPIClient(s.APIAddr(), api.Credential{User: "admin", Password: "a long password"}, nil)
	noError(t, err)
	t.Cleanup(c.Close)
	return c
}

func wantLocked(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, atoll.ErrBusy) || !strings.Contains(err.Error(), "lock") {
		t.Errorf("got %v, want a refusal that names a lock", err)
	}
}

func wantEvent(t *testing.T, s *Server, text string) {
	t.Helper()
	eventually(t, "the event "+text, func() bool {
		for e, err := range api.Messages(client(t, s).Members.ListEvents(t.Context(), &atollv1.ListEventsRequest{})) {
			if err == nil && strings.Contains(e.Text, text) {
				return true
			}
		}
		return false
	})
}

// A request with a medium's ID leaves alone the medium that has taken its name.
func TestVersionCallsAfterSwapOfNames(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := start(t, testConfig(t, testDir(t)), Options{})
		defer mustStop(t, s)
		c, ctx, ids := client(t, s), t.Context(), map[string]string{}
		for _, name := range []string{"a", "b"} {
			ids[name] = createWithByte(t, s, name, 7).String()
			backup(t, c, "gold", name)
		}
		for _, r := range []*atollv1.RenameRequest{{From: "a", To: "c"}, {From: "b", To: "a"}} {
			succeeds(t)(c.Names.Rename(ctx, r))
		}
		lock := lockRequest("a@1", time.Hour)
		lock.MediumId = ids["a"]
		want(t, errorOf(c.Versions.UpdateVersion(ctx, lock)), atoll.ErrConflict)
		want(t, errorOf(c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "a@1", MediumId: ids["a"]})), atoll.ErrConflict)
		succeeds(t)(c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "a@1", MediumId: ids["b"]}))
	})
}

// An administrator tries every call that deletes or replaces data, through a server that is not the primary.
func TestLockOutlastsAnAdministrator(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLockOutlastsAnAdministrator)
}

func testLockOutlastsAnAdministrator(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	gateway := start(t, testConfig(t, testDir(t), clienttest.GatewayFlags(t, s)...), Options{})
	defer mustStop(t, gateway)
	c, ctx, must := remoteAdmin(t, gateway), t.Context(), succeeds(t)
	id := createLocked(t, s, "v", time.Hour)
	wantLocked(t, errorOf(c.Versions.UpdateVersion(ctx, lockRequest("v@gold", time.Minute))))
	wantLocked(t, errorOf(c.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "v@gold", Protected: new(false)})))
	wantLocked(t, errorOf(c.Volumes.SetRedundancy(ctx, &atollv1.SetRedundancyRequest{Name: "v", Redundancy: "replicas=1"})))
	wantLocked(t, errorOf(c.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: "v", Redundancy: "replicas=1"})))
	for _, dryRun := range []bool{true, false} {
		wantLocked(t, errorOf(c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "v@gold", DryRun: dryRun})))
		wantLocked(t, errorOf(c.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "v", All: true, DryRun: dryRun})))
		wantLocked(t, errorOf(c.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "v", Now: true, DryRun: dryRun})))
	}
	wantLocked(t, errorOf(client(t, s).Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "v", Now: true})))

	// These calls succeed, and change only the working state, names and owners.
	imported, err := c.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "v", SizeBytes: 1 << 20, InPlace: true})
	must(nil, err)
	must(c.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{Medium: "v", ImportId: imported.ImportId, To: "empty"}))
	moveTo(t, s, "v", s)
	dev := open(t, s, "v")
	put(t, dev, 0, atoll.BlockSize, 9)
	export.Release(dev)
	must(c.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "v@empty"}))
	must(c.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: "v", SizeBytes: atoll.MinVolumeSize, Shrink: true}))
	for _, protected := range []bool{true, false} { // Opening a medium deletes versions with this property.
		must(c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"v"}, Protected: protected, Properties: map[string]string{mediaset.PropImportBase: "x"}}))
	}
	must(c.Versions.UpdateVersion(ctx, lockRequest("v@last", time.Hour)))
	must(c.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "eve"}))
	must(c.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "v", Owner: "eve"}))
	must(c.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "eve"}))
	create(t, s, "junk", "")
	must(c.Names.Rename(ctx, &atollv1.RenameRequest{From: "junk", To: "v", Replace: true}))

	wantLocked(t, errorOf(c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: id.String()})))
	if purged, err := c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true}); err != nil || purged.Removed != 0 || purged.Protected != 1 {
		t.Errorf("emptying the trash: %v, %v", purged, err)
	}
	if st, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{}); err != nil || st.LockedMedia != 1 {
		t.Errorf("status counts %d locked media, %v", st.GetLockedMedia(), err)
	}
	must(c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Id: id.String(), NewPath: "back"}))
	must(c.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "back@gold"}))
	moveTo(t, s, "back", s)
	wantFirstByte(t, s, "back", 7)
	must(c.Versions.UpdateVersion(ctx, lockRequest("back@gold", 2*time.Hour)))
	wantEvent(t, s, "lock version")
}

// The rule holds for callers inside the server too, and ends with the lock.
func TestLockEnds(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLockEnds)
}

func testLockEnds(t *testing.T) {
	var wall wrongClock
	s := start(t, testConfig(t, testDir(t)), wall.options())
	defer mustStop(t, s)
	b, ctx, must := s.control, t.Context(), succeeds(t)
	const length = 30 * time.Second
	createLocked(t, s, "v", length)
	trashed := createLocked(t, s, "trashed", length)
	must(b.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "trashed", Expires: timestamppb.Now()}))
	eventually(t, "status has the space", func() bool {
		st, err := b.Cluster.GetStatus(ctx, nil)
		return err == nil && st.LockedMedia == 2 && st.LockedBytes > 0
	})
	o, release := clienttest.Hold(t, s, "v")
	wantLocked(t, o.DeleteProtected(ctx, 1))
	for _, change := range []func(*medium.State){
		func(st *medium.State) { st.Versions, st.CurParent = nil, 0 },
		func(st *medium.State) { st.Versions[0].Flags |= medium.FlagInternal },
		func(st *medium.State) { st.Versions[0].Flags &^= medium.FlagLocked },
		func(st *medium.State) { st.Versions[0].Props = nil },
	} {
		wantLocked(t, o.Medium().Edit(ctx, func(st *medium.State) error { change(st); return nil }))
	}
	release()

	wall.set(hundredDays)
	deleteVersion := func() error {
		return errorOf(b.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "v@gold"}))
	}
	expire := func() catalog.MediumState {
		var expiry maintenance.TrashExpiry
		for day := range 3 {
			must(nil, s.worker.ExpireTrash(ctx, s.cat.Clock().Now().AddDate(0, 0, 1+day), &expiry))
		}
		rec, _ := s.cat.Medium(ctx, trashed) // A medium that is gone has no state.
		return rec.State
	}
	wantLocked(t, deleteVersion())
	if state := expire(); state != catalog.MediumTrashed {
		t.Errorf("the locked medium is %q", state)
	}
	time.Sleep(length)
	must(nil, deleteVersion())
	must(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "v", Now: true}))
	if expire() == catalog.MediumTrashed {
		t.Error("the medium stays in the trash after its lock")
	}
}

func TestLockLimits(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLockLimits)
}

func testLockLimits(t *testing.T) {
	s, ctx, must := start(t, testConfig(t, testDir(t)), Options{}), t.Context(), succeeds(t)
	create(t, s, "v", "")
	forged := map[string]string{medium.PropLock: "2000-01-01T00:00:00Z 2200-01-01T00:00:00Z"}
	must(s.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"v"}, Properties: forged}))
	lock := func(length time.Duration) error {
		return errorOf(s.control.Versions.UpdateVersion(ctx, lockRequest("v@1", length)))
	}
	schedule := func(length time.Duration) error {
		return errorOf(s.control.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "v", Schedule: "daily=1", Lock: durationpb.New(length)}))
	}
	setCap := func(c *api.Client, value string) error {
		return errorOf(c.Cluster.SetConfig(ctx, &atollv1.SetConfigRequest{Name: "max-lock", Value: value}))
	}
	defer mustStop(t, s)
	remote := remoteAdmin(t, s)
	want(t, lock(catalog.MaxLock+time.Hour), atoll.ErrInvalid)
	must(nil, setCap(remote, "2d"))
	must(nil, setCap(remote, "1d"))
	for _, err := range []error{lock(-time.Second), lock(25 * time.Hour), schedule(25 * time.Hour), schedule(-time.Hour), setCap(remote, "soon")} {
		want(t, err, atoll.ErrInvalid)
	}
	want(t, setCap(remote, "2d"), atoll.ErrDenied)
	want(t, setCap(remote, ""), atoll.ErrDenied)
	must(nil, lock(24*time.Hour)) // The property that the version was created with is no lock.
	must(nil, setCap(client(t, s), ""))
	must(nil, lock(25*time.Hour))
}

// What would get around a lock needs a server's own machine, where an operator can still act on lost disks.
func TestLocksNeedTheServersMachine(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLocksNeedTheServersMachine)
}

func testLocksNeedTheServersMachine(t *testing.T) {
	s, ctx, must := codedServer(t, 6), t.Context(), succeeds(t)
	remote, local := remoteAdmin(t, s), client(t, s)
	must(remote.Cluster.CreateToken(ctx, &atollv1.CreateTokenRequest{}))
	id := createLocked(t, s, "v", time.Hour)
	saved, err := remote.Members.BackupCluster(ctx, &atollv1.BackupClusterRequest{})
	must(nil, err)
	if _, err := saved.Receive(); err == nil {
		t.Error("a remote administrator gets the CA's key")
	}
	must(nil, saved.Close())
	for i, err := range []error{
		errorOf(remote.Cluster.CreateToken(ctx, &atollv1.CreateTokenRequest{})),
		errorOf(remote.Cluster.AddDisk(ctx, &atollv1.AddDiskRequest{Path: t.TempDir()})),
		errorOf(remote.Members.RevokeCertificate(ctx, &atollv1.RevokeCertificateRequest{Server: s.home.ID()})),
		errorOf(remote.Volumes.RecoverVolume(ctx, &atollv1.RecoverVolumeRequest{Name: "v"})),
		errorOf(remote.Volumes.SalvageVolume(ctx, &atollv1.SalvageVolumeRequest{Name: "v"})),
		errorOf(remote.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "r", Address: t.TempDir(), Unencrypted: true}})),
		errorOf(remote.Mounts.Mount(ctx, &atollv1.MountRequest{Name: "missing", Dir: t.TempDir()})),
	} {
		if !errors.Is(err, atoll.ErrDenied) || !strings.Contains(err.Error(), `"v" holds locks`) {
			t.Errorf("call %d: %v", i, err)
		}
	}

	eventually(t, "it is closed", func() bool { return clienttest.CloseUnused(t, s, id) })
	head, err := s.cat.Head(ctx, id)
	must(nil, err)
	holders := s.cat.State().CopysetOf(head.Manifest.Seg).Nodes
	killNodes(t, s, holders...)
	want(t, errorOf(remote.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: uint32(holders[0]), State: "removed"})), atoll.ErrUnavailable)
	for _, node := range holders {
		lost := &atollv1.SetNodeRequest{Id: uint32(node), State: "removed", Lost: true}
		want(t, errorOf(remote.Cluster.SetNode(ctx, lost)), atoll.ErrDenied)
		must(local.Cluster.SetNode(ctx, lost))
	}
	wantEvent(t, s, "SetNode allowed on a server's own machine")
	eventually(t, "the loss is known", func() bool { _, lost := controller.LossOf(s.cat.State(), id); return lost })
	remove := &atollv1.DeleteVolumeRequest{Name: "v", Now: true}
	wantLocked(t, errorOf(remote.Volumes.DeleteVolume(ctx, remove)))
	must(local.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "v", Now: true, DryRun: true}))
	must(local.Volumes.DeleteVolume(ctx, remove))
	wantEvent(t, s, "locks lifted")
}

func TestRefusedDeletionKeepsLocks(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRefusedDeletionKeepsLocks)
}

func testRefusedDeletionKeepsLocks(t *testing.T) {
	s := start(t, testConfig(t, testDir(t), "--trash-keep", "0"), Options{})
	defer mustStop(t, s)
	local, ctx, must := client(t, s), t.Context(), succeeds(t)
	id := createLocked(t, s, "v", time.Hour)
	must(s.control.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: "v@gold", Protected: new(true)}))
	wantRefusal := func(remove func() error) {
		t.Helper()
		eventually(t, "the protection refuses it", func() bool { // The search for lost data clears a defect without a real loss.
			must(nil, s.cat.SetDefect(ctx, catalog.DefectKey{Medium: id, Code: catalog.DefectLost}, catalog.Defect{Name: "v"}))
			err := remove()
			want(t, err, atoll.ErrBusy)
			return err == nil || strings.Contains(err.Error(), "is protected")
		})
		rec, err := s.cat.Medium(ctx, id)
		must(nil, err)
		wantLocked(t, s.cat.RefuseLocked(rec))
	}
	wantRefusal(func() error {
		return errorOf(local.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "v", Now: true}))
	})
	must(local.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "v"})) // A locked medium goes to the trash in spite of trash-keep.
	wantRefusal(func() error { return errorOf(local.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: id.String()})) })
}

func TestRestoredScheduleLocksNothing(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRestoredScheduleLocksNothing)
}

func testRestoredScheduleLocksNothing(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b, ctx, must := s.control, t.Context(), succeeds(t)
	createWithByte(t, s, "v", 7)
	must(b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "v", Schedule: "every=1m:9", Lock: durationpb.New(14 * 24 * time.Hour)}))
	copyToVault(t, s, "v")
	started, err := b.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: "vault", Copies: []string{"v"}, NewName: "drill"})
	must(nil, err)
	if notes := strings.Join(started.Notes, "\n"); !strings.Contains(notes, "atoll schedule drill --lock 336h") {
		t.Errorf("the notes are %q", notes)
	}
	eventually(t, "the schedule has made a version", func() bool {
		list, _ := b.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "drill"})
		return slices.ContainsFunc(list.GetVersions(), func(v *atollv1.Version) bool { return v.Properties[medium.PropMadeBy] != "" })
	})
	if drill, err := b.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "drill"}); err != nil || drill.ScheduleLock != nil || drill.LockedUntil != nil {
		t.Errorf("the restored volume is %v, %v", drill, err)
	}
}

// Going back to a locked version needs a server's machine only if it discards the damaged state.
func TestLockedVersionOfDamagedMedium(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		createLocked(t, r.Server, "v", time.Hour)
		r.close("v")
		r.write("v", 2, 3)
		sealed := r.close("v").Sealed
		r.whileStopped(func() { r.remove(sealed[len(sealed)-1].Seg) })
		remote := remoteAdmin(t, r.Server)
		want(t, errorOf(remote.Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: "v@gold"})), atoll.ErrDenied)
		succeeds(t)(remote.Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: "v@gold", Backup: true}))
		r.wantBlocks("v", "7000")
		wantLocked(t, errorOf(remote.Versions.DeleteVersion(t.Context(), &atollv1.DeleteVersionRequest{Name: "v@gold"})))
	})
}

// The backup knows one medium without its lock, and the other not at all.
func TestLockOutlastsAMetadataRestore(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLockOutlastsAMetadataRestore)
}

func testLockOutlastsAMetadataRestore(t *testing.T) {
	r, ctx, must := newRefillable(t), t.Context(), succeeds(t)
	cfg := r.config(3)
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	createWithByte(t, s, "known", 7)
	backup(t, client(t, s), "gold", "known")
	saved := backUp(t, s)
	must(s.control.Versions.UpdateVersion(ctx, lockRequest("known@gold", time.Hour)))
	createLocked(t, s, "new", time.Hour)
	s = r.restoreTo(s, cfg, saved)
	must(s.control.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{}))
	for _, name := range []string{"known", "new"} {
		wantLocked(t, errorOf(s.control.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true})))
		wantLocked(t, errorOf(s.control.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: name + "@gold"})))
		wantFirstByte(t, s, name+"@gold", 7)
	}
}

func TestScheduleLocksAndSkips(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	if !virtualtest.Available() {
		t.Skip("it waits for many periods of a minute")
	}
	virtualtest.Run(t, testScheduleLocksAndSkips)
}

func testScheduleLocksAndSkips(t *testing.T) {
	s := start(t, testConfig(t, testDir(t), "--redis", "127.0.0.1:0"), Options{})
	defer mustStop(t, s)
	b, ctx, must := s.control, t.Context(), succeeds(t)
	versions := func(name string) []*atollv1.Version {
		list, err := b.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: name})
		must(nil, err)
		return list.Versions
	}
	wantCounts := func(want string) {
		t.Helper()
		var got []string
		for _, name := range []string{"always", "locking", "volume", "fs", "db"} {
			got = append(got, fmt.Sprint(len(versions(name))))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("the media have %v versions, want %s", got, want)
		}
	}
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(80 * time.Second))) // The checks lie between two periods.
	for _, name := range []string{"always", "locking", "volume"} {
		create(t, s, name, "")
	}
	must(b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "always", Schedule: "every=1m:9"}))
	must(b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "locking", Schedule: "every=1m:9", Lock: durationpb.New(150 * time.Second)}))
	must(b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "locking", Schedule: "every=1m:1"})) // The lock stays set.
	for _, name := range []string{"volume", "fs", "db"} {
		if name != "volume" {
			must(b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: name}))
		}
		must(b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: name, Schedule: "every=1m:9", SkipUnchanged: new(true), Lock: durationpb.New(time.Minute)}))
	}
	time.Sleep(4 * time.Minute)
	wantCounts("5 3 1 1 1")
	if slices.ContainsFunc(append(versions("locking"), versions("volume")...), func(v *atollv1.Version) bool { return v.LockedUntil == nil }) {
		t.Error("a version is not locked")
	}

	dev := open(t, s, "volume")
	defer export.Release(dev)
	put(t, dev, 0, atoll.BlockSize, 1)
	must(nil, files.At(client(t, s).Do, "fs").Mkdir(ctx, "new", files.Attrs{}, false))
	redis := dialRedis(t, s)
	redis.want("+OK", "SELECT db")
	redis.want("+OK", "SET k v")
	time.Sleep(2 * time.Minute)
	wantCounts("7 3 2 2 2")
	must(files.At(client(t, s).Do, "fs").SetTrash(ctx, 2))
	time.Sleep(time.Minute)
	wantCounts("8 3 2 3 2")
	if off, err := b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "volume"}); err != nil || off.Lock != nil || off.SkipUnchanged {
		t.Errorf("without a schedule: %v, %v", off, err)
	}
}

// A call can only rotate to a key that is in the server's file.
func TestLockOutlastsAKeyRotation(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testLockOutlastsAKeyRotation)
}

func testLockOutlastsAKeyRotation(t *testing.T) {
	keys := writeKeys(t, filepath.Join(t.TempDir(), "keys"), "old")
	s := start(t, testConfig(t, testDir(t), "--key-file", keys), Options{})
	eventually(t, "encryption is on", func() bool { return s.cat.State().Encryption.Key != "" })
	createLocked(t, s, "v", time.Hour)
	remote := remoteAdmin(t, s)
	rotate := func() error { return errorOf(remote.Keys.RotateKey(t.Context(), &atollv1.RotateKeyRequest{})) }
	want(t, rotate(), atoll.ErrInvalid)
	writeKeys(t, keys, "new", "old")
	noError(t, rotate())
	mustStop(t, s)
	writeKeys(t, keys, "new")
	s = start(t, s.cfg, Options{})
	defer mustStop(t, s)
	wantFirstByte(t, s, "v@gold", 7)
	wantLocked(t, errorOf(s.control.Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "v", Now: true})))
}
