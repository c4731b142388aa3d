package server

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	mediasettings "github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/storage/controller"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// restoreTo stops a server, and starts it again on an older catalog.
func (r *refillable) restoreTo(s *Server, cfg *Config, backup *catalog.Backup) *Server {
	r.t.Helper()
	mustStop(r.t, s)
	r.refill(backup)
	s = r.start(cfg)
	awaitReconciled(r.t, s)
	return s
}

// createWithByte creates a closed volume that begins with a byte.
func createWithByte(t *testing.T, s *Server, name string, mark byte) atoll.MediumID {
	t.Helper()
	create(t, s, name, "")
	dev := open(t, s, name)
	clienttest.Put(t, dev, 0, atoll.BlockSize, mark)
	clienttest.NoError(t, dev.Flush(t.Context()))
	export.Release(dev)
	id := clienttest.MediumID(t, s, name)
	eventually(t, "it is closed", func() bool { return clienttest.CloseUnused(t, s, id) })
	return id
}

func wantFirstByte(t *testing.T, s *Server, name string, mark byte) {
	t.Helper()
	dev := open(t, s, name)
	defer export.Release(dev)
	if got := clienttest.ByteAt(t, dev, 0); got != mark {
		t.Errorf("%s begins with %d, want %d", name, got, mark)
	}
}

// problemsWithCode returns the texts and fixes of some problems in status.
func problemsWithCode(s *Server, code string) (texts []string) {
	for _, p := range s.monitor.Health().Problems {
		if p.Code == code {
			texts = append(texts, p.Text+"; "+p.Fix)
		}
	}
	return texts
}

func wantReported(t *testing.T, s *Server, code string, parts ...string) {
	t.Helper()
	text := strings.Join(problemsWithCode(s, code), "\n")
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%s lacks %s: %q", code, part, text)
		}
	}
}

func TestRestorePausesDeletion(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	if !virtualtest.Available() {
		t.Skip("it waits for many periods of a minute")
	}
	virtualtest.Run(t, testRestorePausesDeletion)
}

func testRestorePausesDeletion(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(3)
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	ok(s.control.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}))
	for _, name := range []string{"vm/disk", "vm/purged", "scheduled", "trashed"} {
		create(t, s, name, "")
	}
	copies := func(name string) (n int) {
		list, err := s.control.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
		ok(nil, err)
		return len(slices.DeleteFunc(list.Copies, func(c *atollv1.Copy) bool { return c.Name != name }))
	}
	versions := func() int {
		list, err := s.control.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "scheduled"})
		ok(nil, err)
		return len(list.Versions)
	}
	trashed := func() int {
		notes, err := s.cat.TrashNotes(ctx)
		ok(nil, err)
		return len(notes)
	}
	rule := &atollv1.SetRemoteRuleRequest{Name: "vms", Remote: "vault", Paths: []string{"vm"}, Keep: "every=1m:1", KeepDeleted: durationpb.New(time.Second)}
	ok(s.control.Remotes.SetRemoteRule(ctx, rule))
	ok(s.control.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "scheduled", Schedule: "every=1m:1"}))
	eventually(t, "the first copies", func() bool { return copies("vm/purged") > 0 && s.cat.State().RemoteJobs.Len() == 0 })
	ok(s.control.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "vm/purged", Now: true}))
	backup := backUp(t, s)
	rule.Keep, rule.KeepDeleted = "every=1m:100", durationpb.New(time.Hour)
	ok(s.control.Remotes.SetRemoteRule(ctx, rule))
	time.Sleep(time.Minute)
	eventually(t, "copies gather", func() bool { return copies("vm/disk") >= 3 })
	gathered := copies("vm/disk")

	s = r.restoreTo(s, cfg, backup)
	// The medium goes to the trash only now, because a restore adds a week for those that it finds there.
	ok(s.control.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "trashed", Expires: timestamppb.New(time.Now().Add(time.Second))}))
	awaitMore := func() {
		t.Helper()
		before := versions()
		time.Sleep(70 * time.Second)
		if copies("vm/disk") <= gathered || versions() <= before {
			t.Errorf("%d copies and %d versions, want more than %d and %d", copies("vm/disk"), versions(), gathered, before)
		}
		gathered = copies("vm/disk")
		if copies("vm/purged") == 0 || trashed() != 1 {
			t.Error("the copy of the purged medium or the medium in the trash is gone")
		}
		wantReported(t, s, "deletion-paused", "atoll cluster resume")
		eventually(t, "healthy", func() bool { return s.monitor.Health().Grade == controller.Healthy })
	}
	awaitMore()
	mustStop(t, s)
	s = r.start(cfg)
	awaitMore()

	preview, err := s.control.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{DryRun: true})
	ok(nil, err)
	var due []string
	for _, d := range preview.Due {
		due = append(due, d.Kind+" "+d.Name)
	}
	slices.Sort(due)
	if want := []string{"copy vm/disk", "copy vm/purged", "trash trashed", "version scheduled"}; !slices.Equal(slices.Compact(due), want) || !s.cat.State().DeletionPaused() {
		t.Errorf("the dry run lists %v, want %q", preview, want)
	}
	ok(s.control.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{}))
	eventually(t, "the rule deletes again", func() bool { return copies("vm/disk") <= 2 && copies("vm/purged") == 0 })
	eventually(t, "the schedule deletes again", func() bool { return versions() <= 2 })
	eventually(t, "the trash expires again", func() bool { return trashed() == 0 })
	if left := problemsWithCode(s, "deletion-paused"); len(left) > 0 {
		t.Errorf("status still says %q", left)
	}
}

func TestNewerClaimKeepsTheName(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testNewerClaimKeepsTheName)
}

func testNewerClaimKeepsTheName(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(3)
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	createWithByte(t, s, "app", 1)
	backup := backUp(t, s)
	ok(s.control.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "app"}))
	createWithByte(t, s, "app", 2)
	for mark := range byte(4) { // The backup knows none of these, and their IDs are in any order.
		if mark > 0 {
			ok(s.control.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "new"}))
		}
		createWithByte(t, s, "new", mark+1)
	}

	s = r.restoreTo(s, cfg, backup)
	wantFirstByte(t, s, "app", 2)
	wantFirstByte(t, s, "app-found-1", 1)
	wantFirstByte(t, s, "new", 4)
	wantReported(t, s, "name-conflict", `"atoll mv app-found-1 app"`, "new-found-1", "new-found-2", "new-found-3")
	eventually(t, "an event names it", func() bool {
		events, _, _ := s.cat.Events(ctx, "")
		return slices.ContainsFunc(events, func(e catalog.Event) bool {
			return e.Object == "app" && strings.Contains(e.Text, "atoll rm app-found-1")
		})
	})
	ok(s.control.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "app-found-1"}))
	ok(s.control.Names.Rename(ctx, &atollv1.RenameRequest{From: "new-found-1", To: "old"}))
	eventually(t, "status lists the other two", func() bool { return len(problemsWithCode(s, "name-conflict")) == 2 })
}

// No removal is in a log, and neither is the record of a medium that was never written.
func TestRemovedMediumYieldsItsName(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testRemovedMediumYieldsItsName)
}

func testRemovedMediumYieldsItsName(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(3)
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	for _, name := range []string{"app", "vm"} {
		createWithByte(t, s, name, 1)
	}
	createWithByte(t, s, "golden", 2)
	ok(s.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"golden"}}))
	backup := backUp(t, s)
	ok(s.control.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "golden@last", Name: "unwritten"}))
	ok(s.control.Names.Rename(ctx, &atollv1.RenameRequest{From: "unwritten", To: "app", Replace: true}))
	ok(s.control.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "vm"}))
	createWithByte(t, s, "vm/disks/root", 3)

	s = r.restoreTo(s, cfg, backup)
	wantReported(t, s, "name-conflict", `"atoll mv app-found-1 app"`, `"vm-found-1"`)
	for name, mark := range map[string]byte{"app": 2, "app-found-1": 1, "vm/disks/root": 3, "vm-found-1": 1} {
		wantFirstByte(t, s, name, mark)
	}
}

func TestPurgedMediumReturnsToTheTrash(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testPurgedMediumReturnsToTheTrash)
}

func testPurgedMediumReturnsToTheTrash(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(3)
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	purged := createWithByte(t, s, "app", 1)
	ok(s.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"app"}}))
	ok(s.control.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "app@last", Name: "clone"}))
	create(t, s, "empty", "")
	backup := backUp(t, s)
	for _, name := range []string{"clone", "app"} {
		ok(s.control.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true}))
	}
	gone := func() bool { return errorOf(s.cat.Medium(ctx, purged)) != nil }
	eventually(t, "it is deleted", gone)
	createWithByte(t, s, "app", 2)

	s = r.restoreTo(s, cfg, backup)
	wantFirstByte(t, s, "app", 2)
	wantFirstByte(t, s, "empty", 0)
	wantReported(t, s, "medium-probably-deleted", `"app" was probably deleted`, `"clone"`, "atoll trash rm "+purged.String())
	time.Sleep(virtualtest.Limit(10*time.Second, 0))
	eventually(t, "healthy", func() bool { return s.monitor.Health().Grade == controller.Healthy })
	ok(s.control.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true}))
	eventually(t, "it is deleted again", func() bool { return gone() && len(problemsWithCode(s, "medium-probably-deleted")) == 0 })
}

// No medium is written after its change. One is open at another server.
func TestChangesOutlastOldBackup(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testChangesOutlastOldBackup)
}

func testChangesOutlastOldBackup(t *testing.T) {
	r, ctx, ok := newRefillable(t), t.Context(), clienttest.Succeeds(t)
	cfg := r.config(3)
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	other := r.start(r.config(0, "--roles", "gateway", "--join", cfg.Listen, "--token", token(t, s, 0)))
	for i, name := range []string{"before", "closed", "open", "strict"} {
		createWithByte(t, s, name, byte(i+1))
	}
	ok(s.control.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "alice"}))
	dev := open(t, other, "open")
	backup := backUp(t, s)
	ok(s.control.Names.Rename(ctx, &atollv1.RenameRequest{From: "before", To: "after"}))
	ok(s.control.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: "strict", MinReplicas: new(int32(2))}))
	for _, name := range []string{"closed", "open"} {
		ok(s.control.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: name, Owner: "alice"}))
		ok(s.control.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: name, Properties: map[string]string{"description": "new"}}))
	}
	export.Release(dev)
	mustStop(t, other)
	ok(s.control.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "closed", Schedule: "daily=30"}))

	s = r.restoreTo(s, cfg, backup)
	record := func(name string) catalog.Medium {
		rec, err := s.cat.MediumByName(ctx, name)
		ok(nil, err)
		return rec
	}
	for _, name := range []string{"closed", "open"} {
		if rec := record(name); rec.Owner != "alice" || mediasettings.Of(rec).Description != "new" {
			t.Errorf("%s belongs to %s, and has %v", name, rec.Owner, rec.Props)
		}
	}
	if n := mediasettings.Of(record("strict")).MinReplicas; n != 2 {
		t.Errorf("the minimum of replicas is %d", n)
	}
	if all, err := s.cat.Schedules(ctx); err != nil || len(all) != 1 || all[0].Spec != "daily=30" {
		t.Errorf("the schedules that run are %+v, %v", all, err)
	}
	wantFirstByte(t, s, "after", 1)
}

// The old disks were down when the new nodes joined, so nothing on them mentions those.
func TestReconciliationThatMissedNodes(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testReconciliationThatMissedNodes)
}

func testReconciliationThatMissedNodes(t *testing.T) {
	r := newRefillable(t)
	cfg := r.config(0, "--roles", "controller,gateway")
	s := r.start(cfg)
	defer func() { mustStop(t, s) }()
	join := func() *Config { return r.config(3, "--roles", "node", "--join", cfg.Listen, "--token", token(t, s, 0)) }
	awaitNodes := func(n int) {
		eventually(t, "the nodes are up", func() bool { return s.control.Manage.Policies.ActiveNodes() == n })
	}
	oldCfg := join()
	old := r.start(oldCfg)
	awaitNodes(3)
	createWithByte(t, s, "disk", 1)
	backup := backUp(t, s)
	dev := open(t, s, "disk")
	mustStop(t, old)
	lateCfg := join()
	late := r.start(lateCfg)
	clienttest.Put(t, dev, 0, atoll.BlockSize, 2)
	clienttest.NoError(t, dev.Flush(t.Context()))
	export.Release(dev)
	restore := func() {
		_ = s.Stop() // The medium may miss its old nodes.
		_ = late.Stop()
		r.refill(backup)
		s = r.start(cfg)
	}

	restore()
	old = r.start(oldCfg)
	awaitReconciled(t, s)
	wantReported(t, s, "restore-unverified", "may hold newer data")
	wantFirstByte(t, s, "disk", 1)
	late = r.start(lateCfg)
	eventually(t, "status names the missed disks", func() bool { return len(problemsWithCode(s, "disk-diverged")) == 3 })
	wantReported(t, s, "restore-missed-nodes", "[4 5 6]")
	time.Sleep(virtualtest.Limit(30*time.Second, 0)) // The nodes evict what they can.
	rosters(t, old, 6)

	mustStop(t, old)
	restore()
	defer mustStop(t, r.start(oldCfg))
	time.Sleep(virtualtest.Limit(10*time.Second, time.Second)) // This time, the old disks mention the others.
	late = r.start(lateCfg)
	defer mustStop(t, late)
	awaitReconciled(t, s)
	wantFirstByte(t, s, "disk", 2)
	if missed := s.cat.State().MissedNodes(); len(missed) > 0 {
		t.Errorf("the second reconciliation missed %v", missed)
	}
}
