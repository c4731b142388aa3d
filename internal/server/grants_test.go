package server

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// team is a server with the users of clienttest.CreateUsers, at which Alice shares with Bob.
type team struct {
	t          *testing.T
	s          *Server
	alice, bob *api.Client
}

func withTeam(t *testing.T, test func(*testing.T, team)) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		cfg := testConfig(t, testDir(t), "--nbd", freePort(t), "--nbd-auth", "users", "--redis-auth", "users", "--private-metrics")
		cfg.Redis = "127.0.0.1:0"
		s := start(t, cfg, Options{})
		clienttest.CreateUsers(t, s)
		test(t, team{t, s, loginAt(t, s, "alice", "a"), loginAt(t, s, "bob", "b")})
	})
}

func (x team) grant(path, access string) {
	x.t.Helper()
	succeeds(x.t)(x.alice.Names.SetGrant(x.t.Context(), &atollv1.SetGrantRequest{Path: path, User: "bob", Access: access}))
}

func (x team) create(kind, name, owner string) {
	x.t.Helper()
	succeeds(x.t)(x.s.control.Volumes.CreateVolume(x.t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: kind, Owner: owner}))
}

// wantTree checks all that Bob finds from the top, each as PATH:ACCESS.
func (x team) wantTree(want string) {
	x.t.Helper()
	var found []string
	for dirs := []string{""}; len(dirs) > 0; dirs = dirs[1:] {
		list, err := x.bob.Names.ListDirectory(x.t.Context(), &atollv1.ListDirectoryRequest{Path: dirs[0]})
		noError(x.t, err)
		for _, e := range list.Entries {
			found = append(found, e.Path+":"+e.Granted)
			if e.Kind == "dir" {
				dirs = append(dirs, e.Path)
			}
		}
	}
	if strings.Join(found, " ") != want {
		x.t.Errorf("Bob sees %q, want %q", found, want)
	}
}

func (x team) wantStatus(want int, user, method, path string, headers ...string) string {
	x.t.Helper()
	status, body := clienttest.Send(x.t, x.s, user, method, path, "", headers...)
	if status != want {
		x.t.Errorf("%s %s by %s: status %d, want %d: %s", method, path, user, status, want, body)
	}
	return body
}

func TestGrantsAreNotInherited(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		ctx, ok, root := t.Context(), succeeds(t), x.s.control
		x.create("db", "hers/foreign", "open")
		x.grant("disk", "write")
		ok(root.Names.Rename(ctx, &atollv1.RenameRequest{From: "disk", To: "hers/moved"}))
		x.create("db", "disk", "alice")
		ok(root.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"hers/moved"}}))
		ok(root.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "hers/moved@1", Name: "clone"}))
		x.wantTree("hers: hers/moved:write")
		ok(root.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "hers/moved"}))
		x.wantTree("")
		ok(root.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "hers/moved"}))
		x.grant("hers", "read")
		want(t, errorOf(root.Names.RemoveDirectory(ctx, &atollv1.RemoveDirectoryRequest{Path: "hers"})), atoll.ErrBusy)
		x.wantTree("hers:read hers/disk:read hers/moved:write")
		for _, owner := range []string{"open", "alice"} {
			ok(root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "hers", Owner: owner}))
			ok(root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "hers/moved", Owner: owner}))
			x.wantTree("")
		}

		ok(x.alice.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "empty"}))
		x.grant("empty", "write")
		want(t, errorOf(x.bob.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "empty/new", Kind: "db"})), atoll.ErrDenied)
		ok(x.alice.Names.RemoveDirectory(ctx, &atollv1.RemoveDirectoryRequest{Path: "empty"}))
		x.create("db", "empty/new", "alice")
		x.wantTree("")

		for _, user := range []string{"bob", "alice"} {
			x.grant("hers", "read")
			ok(root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: user}))
			ok(root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: user, Password: user[:1], Adopt: true}))
			x.wantTree("")
		}
	})
}

func TestGrantRefusals(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		ctx, ok, root := t.Context(), succeeds(t), x.s.control
		for r, kind := range map[[3]string]error{
			{"disk", "bob", ""}: atoll.ErrInvalid, {"", "bob", "read"}: atoll.ErrInvalid, {"disk@1", "bob", "read"}: atoll.ErrInvalid,
			{"disk", "alice", "read"}: atoll.ErrInvalid, {"disk", "carol", "read"}: atoll.ErrInvalid,
			{"disk", "nobody", "read"}: atoll.ErrNotExist, {"missing", "bob", "read"}: atoll.ErrNotExist,
		} {
			want(t, errorOf(root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: r[0], User: r[1], Access: r[2]})), kind)
		}
		x.create("fs", "site", "alice")
		x.create("fs", "his", "bob")
		x.grant("site", "read")
		want(t, errorOf(x.bob.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{Bucket: "site"})), atoll.ErrDenied)
		ok(x.bob.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{Bucket: "site", ReadOnly: true}))
		x.grant("site", "write")
		x.wantStatus(403, "bob", "PATCH", files.Address("site", "")+"?trash&days=1", "Destination", files.Address("his", "x"))

		ok(root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "site", User: "open", Access: "read"}))
		list, err := x.bob.Names.ListGrants(ctx, &atollv1.ListGrantsRequest{})
		if len(list.GetGrants()) != 1 {
			t.Errorf("Bob sees the grants %v, %v", list, err)
		}

		bob, err := x.s.cat.User(ctx, "bob")
		noError(t, err)
		for i := range 99 {
			noError(t, x.s.cat.SetGrant(ctx, bob, catalog.Grant{Directory: fmt.Sprint(i), Owner: "alice"}))
		}
		want(t, errorOf(root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "disk", User: "bob", Access: "read"})), atoll.ErrTooLarge)
		x.grant("site", "read")
		ok(root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "site", Now: true}))
		x.grant("disk", "read")

		begun, err := x.alice.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk"})
		noError(t, err)
		versions, err := x.bob.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "disk", All: true})
		noError(t, err)
		seen := fmt.Sprint(versions) + fmt.Sprint(x.bob.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "disk"})) +
			fmt.Sprint(x.bob.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "disk"})) + fmt.Sprint(root.Tasks.ListTasks(ctx, &atollv1.ListTasksRequest{}))
		if strings.Contains(seen, begun.ImportId) {
			t.Errorf("a reader or a viewer sees the import's ID, with which it could write: %s", seen)
		}
	})
}

// An attachment prefers any socket that it finds in a list, and a socket trusts every client. So a grantee learns of
// one only from a primary that has no other address.
func TestGranteeGetsSocketLast(t *testing.T) {
	for _, address := range []string{"none", "127.0.0.1:0"} {
		s, ctx := start(t, testConfig(t, testDir(t), "--nbd", address), Options{}), t.Context()
		clienttest.CreateUsers(t, s)
		x := team{t, s, loginAt(t, s, "alice", "a"), loginAt(t, s, "bob", "b")}
		x.grant("hers/disk", "write")
		one, err := x.bob.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "hers/disk"})
		noError(t, err)
		if strings.Contains(fmt.Sprint(one.Urls), "nbd+unix:") != (address == "none") {
			t.Errorf("with --nbd %s, a grantee gets %q", address, one.Urls)
		}
		all, err := x.bob.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{})
		noError(t, err)
		i := slices.IndexFunc(all.Volumes, func(v *atollv1.Volume) bool { return v.Name == "hers/disk" })
		if i < 0 || strings.Contains(fmt.Sprint(all.Volumes[i].Urls), "nbd+unix:") {
			t.Errorf("with --nbd %s, a grantee lists %v", address, all.Volumes)
		}
		mustStop(t, s)
	}
}

func TestConnectionsFollowGrants(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		ctx := t.Context()
		x.create("db", "hers/db", "alice")
		x.create("fs", "hers/fs", "alice")
		x.grant("hers", "read")
		selectAs := func(db string) *redisClient {
			c := dialRedis(t, x.s)
			c.want("+OK", "AUTH bob b")
			c.want("+OK", "SELECT "+db)
			c.want(":0", "EXISTS missing")
			return c
		}
		own, reader := selectAs("0"), selectAs("hers/db")
		own.want("+OK", "SET key value")
		x.grant("hers/db", "write")
		if !closedWithin(reader, patience) {
			t.Error("the read-only connection outlasts a write grant")
		}
		writer := selectAs("hers/db")
		writer.want("+OK", "SET key value")

		large := files.Address("hers/fs", "large")
		clienttest.Send(t, x.s, "alice", "PATCH", large, "x", "Content-Range", fmt.Sprintf("bytes %d-%[1]d/*", 1<<30))
		download, err := x.bob.Do(ctx, "GET", large, nil, nil, 0)
		noError(t, err)
		defer download.Body.Close()

		// A reader who knows the ID of the owner's device cannot disturb it.
		at := nbd.Attachment{Volume: clienttest.MediumID(t, x.s, "hers/disk"), ID: atoll.UUID{1}, Generation: 1}
		attach := func(user string, readOnly, release bool) (*nbd.Client, error) {
			at.Generation, at.ReadOnly, at.Release = at.Generation+1, readOnly, release
			return virtualtest.DialNBD(ctx, "nbds://"+x.s.NBDAddr()+"/hers/disk", nbd.DialOptions{TLS: showing(t, x.s, user), Attachment: &at})
		}
		owners, err := attach("alice", false, false)
		noError(t, err)
		defer owners.Close()
		want(t, errorOf(attach("bob", false, false)), atoll.ErrDenied)
		want(t, errorOf(attach("bob", true, true)), atoll.ErrDenied)
		device, err := attach("bob", true, false)
		noError(t, err)
		defer device.Close()
		if !readsBlock(t, device) || !readsBlock(t, owners) {
			t.Error("the reader's device or the owner's does not read")
		}

		x.grant("hers", "none")
		eventually(t, "the reader's device ends", func() bool { return !readsBlock(t, device) })
		if _, err := io.Copy(io.Discard, download.Body); err == nil {
			t.Error("the download goes on")
		}
		own.want("value", "GET key")
		writer.want("value", "GET key")
	})
}

func TestViewer(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		ctx, root := t.Context(), x.s.control
		succeeds(t)(root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "vera", Password: "v", Viewer: true}))
		want(t, errorOf(root.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "vera", Admin: new(true)})), atoll.ErrInvalid)
		want(t, errorOf(root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "disk", User: "vera", Access: "read"})), atoll.ErrInvalid)
		want(t, errorOf(root.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{User: "vera"})), atoll.ErrDenied)
		x.wantViewersCalls("Diagnose GetCapacity GetHistory GetLoad GetStatus Join ListEvents ListNodes ListTasks ListUsers ParseQuantity")

		x.grant("disk", "write")
		x.grant("disk", "none")
		vera := loginAt(t, x.s, "vera", "v")
		eventually(t, "the viewer sees who changed the grant", func() bool {
			var text string
			for e, err := range api.Messages(vera.Members.ListEvents(ctx, &atollv1.ListEventsRequest{Object: "disk"})) {
				if err == nil {
					text += e.Actor + ": " + e.Text + "\n"
				}
			}
			return strings.Contains(text, "alice: grant write access to user bob") && strings.Contains(text, "alice: withdraw the grant of user bob")
		})
		succeeds(t)(dialNBDUntilCleanup(t, "nbds://"+x.s.NBDAddr()+"/disk", showing(t, x.s, "alice")))
		for user, sees := range map[string]bool{"vera": true, "bob": false} {
			if strings.Contains(x.wantStatus(200, user, "GET", "/metrics"), `name="disk"`) != sees {
				t.Errorf("the private metrics for %s: want the medium's name = %v", user, sees)
			}
		}

		// Not even a medium that has the viewer's name as its owner can be reached.
		x.create("fs", "left", "vera")
		succeeds(t)(root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "disk", Owner: "vera"}))
		x.wantStatus(403, "vera", "GET", files.Address("left", ""))
		x.wantStatus(403, "vera", "POST", api.CodePath)
		want(t, errorOf(dialNBDUntilCleanup(t, "nbds://"+x.s.NBDAddr()+"/disk", showing(t, x.s, "vera"))), atoll.ErrDenied)
		dialRedis(t, x.s).want("-WRONGPASS invalid username-password pair or user is disabled.", "AUTH vera v")
		_, reply := clienttest.Send(t, x.s, "", "POST", "/curve/v1/stat", `{"owner": "vera", "password": "v", "path": "/disk"}`, "Content-Type", "application/json")
		if !strings.Contains(reply, "is a viewer") {
			t.Errorf("Curve: %s", reply)
		}
		if _, err := clienttest.DialMiMei(t, x.s).Login("vera", "v"); err == nil {
			t.Error("the viewer has logged in to MiMei")
		}
	})
}

// wantViewersCalls checks which calls of the API a viewer may make with an empty request.
func (x team) wantViewersCalls(want string) {
	var allowed []string
	services := atollv1.File_atoll_proto.Services()
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for j := range methods.Len() {
			request, err := protoregistry.GlobalTypes.FindMessageByName(methods.Get(j).Input().FullName())
			noError(x.t, err)
			err = x.s.control.Gate.Authorize(x.t.Context(), api.Caller{Name: "vera", Viewer: true}, request.New().Interface())
			if !errors.Is(err, atoll.ErrDenied) {
				allowed = append(allowed, string(methods.Get(j).Name()))
			}
		}
	}
	slices.Sort(allowed)
	if strings.Join(allowed, " ") != want {
		x.t.Errorf("a viewer may call %s, want %s", allowed, want)
	}
}

// A user who lists in small pages gets each visible name once, and no other as a cursor.
func TestCursorsHideNames(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		for _, name := range []string{"za-secret", "zb", "zc", "zd-secret", "ze", "zf/g", "zh-secret"} {
			x.create("db", name, "alice")
			if !strings.Contains(name, "secret") {
				x.grant(name, "read")
			}
		}
		for want, page := range map[string]func(after string) ([]string, string){
			"zb zc ze zf/g": func(after string) (names []string, next string) {
				r, err := x.bob.Volumes.ListVolumes(t.Context(), &atollv1.ListVolumesRequest{Kind: "all", After: after, Limit: 1})
				noError(t, err)
				for _, v := range r.Volumes {
					names = append(names, v.Name)
				}
				return names, r.Next
			},
			"zb zc ze zf": func(after string) (names []string, next string) {
				r, err := x.bob.Names.ListDirectory(t.Context(), &atollv1.ListDirectoryRequest{After: after, Limit: 1})
				noError(t, err)
				for _, e := range r.Entries {
					names = append(names, e.Path)
				}
				return names, r.Next
			},
		} {
			var all []string
			for after := "z"; after != "" && len(all) < 10; {
				names, next := page(after)
				if len(names) > 1 || strings.Contains(next, "secret") {
					t.Errorf("the page after %q has %q and the cursor %q", after, names, next)
				}
				all, after = append(all, names...), next
			}
			if got := strings.Join(all, " "); got != want {
				t.Errorf("Bob lists %q, want %q", got, want)
			}
		}
	})
}
