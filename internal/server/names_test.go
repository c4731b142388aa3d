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

// The tree, the trash, users and limits, as the API shows them.
func TestNames(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testNames)
}

func testNames(t *testing.T) {
	s := start(t, testConfig(t, testDir(t), "--nbd", "127.0.0.1:0"), Options{})
	defer mustStop(t, s)
	c := client(t, s)
	t.Run("tree", func(t *testing.T) { tree(t, s, c) })
	t.Run("trash", func(t *testing.T) { trash(t, s, c) })
	t.Run("users", func(t *testing.T) { users(t, c) })
	t.Run("limits", func(t *testing.T) { limits(t, s, c) })
}

func tree(t *testing.T, s *Server, c *api.Client) {
	ctx := t.Context()
	_, err := c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "x/y/v", SizeBytes: 1 << 20, NoParents: true})
	want(t, err, atoll.ErrNotExist)
	v, err := c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{
		Name: "x/y/v", SizeBytes: 1 << 20, Owner: "bob", Description: "text", Properties: map[string]string{"k": "v"},
	})
	if err != nil || v.Owner != "bob" || v.Properties["k"] != "v" || len(v.Properties) != 1 || v.Description != "text" {
		t.Fatalf("made %v %v", v, err)
	}
	_, err = c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "x/y", SizeBytes: 1 << 20})
	want(t, err, atoll.ErrExist)
	_, err = c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "x/y"})
	want(t, err, atoll.ErrInvalid)
	e, err := c.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "x/y/v"})
	if err != nil || e.Kind != "volume" || e.Number == 0 || e.InUse || e.Id != v.Id {
		t.Errorf("entry %v %v", e, err)
	}
	d, err := c.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "x/y"})
	if err != nil || d.Kind != "dir" || d.Owner != "bob" || d.Id != e.ParentId {
		t.Errorf("directory %v %v", d, err)
	}
	for _, id := range []string{e.Id, d.Id, "dir:0"} {
		if got, err := c.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Id: id}); err != nil || got.Id != id {
			t.Errorf("by id %s: %v %v", id, got, err)
		}
	}
	for id, kind := range map[string]error{"dir:99999": atoll.ErrNotExist, "dir:x": atoll.ErrInvalid, "zz": atoll.ErrInvalid, "0123456789abcdef": atoll.ErrNotExist} {
		_, err := c.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Id: id})
		want(t, err, kind)
	}
	l, err := c.Names.ListDirectory(ctx, &atollv1.ListDirectoryRequest{Path: ""})
	if err != nil || len(l.Entries) != 1 || l.Entries[0].Path != "x" || l.Entries[0].ParentId != "dir:0" {
		t.Errorf("root %v %v", l, err)
	}
	_, err = c.Names.RemoveDirectory(ctx, &atollv1.RemoveDirectoryRequest{Path: "x/y"})
	want(t, err, atoll.ErrBusy)
	if api.Hint(err) == "" {
		t.Error("no hint on what to do with a directory that is not empty")
	}
	_, err = c.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "m/n"})
	want(t, err, atoll.ErrNotExist)
	if m, err := c.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "m/n", Parents: true, Owner: "eve"}); err != nil || m.Owner != "eve" {
		t.Errorf("made %v %v", m, err)
	}
	o, err := c.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "x/y/v", Owner: "eve"})
	if err != nil || o.Owner != "eve" {
		t.Errorf("owner %v %v", o, err)
	}
	p, err := c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: "x/y/v", Properties: map[string]string{"k": "", "curve.a": "b", "description": "other"}})
	if err != nil || len(p.Properties) != 1 || p.Properties["curve.a"] != "b" {
		t.Errorf("properties %v %v", p, err)
	}
	for k, kind := range map[string]error{"cache": atoll.ErrInvalid, "atoll.staging": atoll.ErrInvalid, "": atoll.ErrInvalid} {
		_, err := c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: "x/y/v", Properties: map[string]string{k: "x"}})
		want(t, err, kind)
	}
	_, err = c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: "x/y/v", Properties: map[string]string{"big": strings.Repeat("x", 70<<10)}})
	want(t, err, atoll.ErrTooLarge)

	dev := open(t, s, "x/y/v")
	_, err = c.Names.Rename(ctx, &atollv1.RenameRequest{From: "x/y/v", To: "m/w"})
	want(t, err, atoll.ErrBusy)
	export.Release(dev)
	create(t, s, "m/w", "")
	_, err = c.Names.Rename(ctx, &atollv1.RenameRequest{From: "x/y/v", To: "m/w"})
	want(t, err, atoll.ErrExist)
	r, err := c.Names.Rename(ctx, &atollv1.RenameRequest{From: "x/y/v", To: "m/w", Replace: true})
	if err != nil || r.Path != "m/w" || r.Id != v.Id {
		t.Errorf("renamed %v %v", r, err)
	}
	tl, err := c.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{})
	if err != nil || len(tl.Entries) != 1 || tl.Entries[0].Path != "m/w" || tl.Entries[0].SizeBytes != 64<<20 {
		t.Errorf("replaced %v %v", tl, err)
	}
	if _, err := c.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true}); err != nil {
		t.Error(err)
	}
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

func users(t *testing.T, c *api.Client) {
	ctx := t.Context()
	_, err := c.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob", Strict: true})
	want(t, err, atoll.ErrInvalid)
	// The subtest "tree" has given directories to that name.
	u, err := c.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob", Password: "secret", Strict: true, Adopt: true})
	if err != nil || !u.HasPassword || !u.Strict {
		t.Errorf("made %v %v", u, err)
	}
	_, err = c.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob"})
	want(t, err, atoll.ErrExist)
	login := func(name, password string) error {
		_, err := c.Users.Authenticate(ctx, &atollv1.AuthenticateRequest{Name: name, Password: password})
		return err
	}
	for range 2 { // the second time it is remembered
		want(t, login("bob", "secret"), nil)
	}
	want(t, login("bob", "Secret"), atoll.ErrDenied)
	want(t, login("bob", ""), atoll.ErrDenied)
	want(t, login("eve", "x"), atoll.ErrNotExist)
	want(t, login("root", "x"), atoll.ErrNotExist)
	other, empty, no := "other", "", false
	if _, err := c.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "bob", Password: &other}); err != nil {
		t.Error(err)
	}
	want(t, login("bob", "secret"), atoll.ErrDenied)
	want(t, login("bob", "other"), nil)
	_, err = c.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "bob", Password: &empty})
	want(t, err, atoll.ErrInvalid)
	if _, err := c.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "bob", Password: &empty, Strict: &no}); err != nil {
		t.Error(err)
	}
	want(t, login("bob", ""), atoll.ErrNotExist)
	_, err = c.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "root", Admin: &no})
	want(t, err, atoll.ErrInvalid)
	if _, err := c.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "root", Password: &other}); err != nil {
		t.Error(err)
	}
	want(t, login("root", "other"), nil)
	l, err := c.Users.ListUsers(ctx, &atollv1.ListUsersRequest{})
	if err != nil || len(l.Users) != 2 || l.Users[1].Name != "root" || !l.Users[1].Admin {
		t.Errorf("users %v %v", l, err)
	}
	_, err = c.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "root"})
	want(t, err, atoll.ErrInvalid)
	if _, err := c.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "bob"}); err != nil {
		t.Error(err)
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
