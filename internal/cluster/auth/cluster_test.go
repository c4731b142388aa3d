package auth_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func TestMain(m *testing.M) { clienttest.Main(m) }

// team is a server with the users of clienttest.CreateUsers, at which Alice shares with Bob.
type team struct {
	t                *testing.T
	s                *server.Server
	root, alice, bob *api.Client
	ok               func(any, error)
}

func withTeam(t *testing.T, test func(*testing.T, team)) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := servertest.New(t, "--disk", clienttest.Dir(t), "--nbd", clienttest.FreePort(t), "--nbd-auth", "users", "--curve-auth", "strict")
		clienttest.CreateUsers(t, s)
		login := func(user string) *api.Client {
			c, err := virtualtest.NewAPIClient("http://"+s.APIAddr(), api.Credential{User: user, Password: user[:1]}, nil)
			clienttest.NoError(t, err)
			t.Cleanup(func() { c.Close() })
			return c
		}
		test(t, team{t, s, clienttest.API(t, s), login("alice"), login("bob"), clienttest.Succeeds(t)})
	})
}

func (x team) grant(path, access string) {
	x.t.Helper()
	x.ok(x.alice.Names.SetGrant(x.t.Context(), &atollv1.SetGrantRequest{Path: path, User: "bob", Access: access}))
}

func (x team) wantGrants(c *api.Client, path, want string) {
	x.t.Helper()
	list, err := c.Names.ListGrants(x.t.Context(), &atollv1.ListGrantsRequest{Path: path})
	var got []string
	for _, g := range list.GetGrants() {
		got = append(got, fmt.Sprint(g.Path, " ", g.User, " ", g.Access, " trashed=", g.Trashed))
	}
	if err != nil || strings.Join(got, "; ") != want {
		x.t.Errorf("the grants of %q are %q, %v; want %q", path, got, err, want)
	}
}

func TestGrantsInTheTrashAreListedAndWithdrawn(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		ctx := t.Context()
		x.grant("disk", "write")
		trashed, err := x.alice.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "disk"})
		clienttest.NoError(t, err)
		x.wantGrants(x.alice, "", "disk bob write trashed=true")
		x.wantGrants(x.alice, "disk", "disk bob write trashed=true")
		x.wantGrants(x.bob, "", "")

		x.ok(x.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk", Kind: "db", Owner: "open"})) // Another user takes the name.
		x.ok(x.root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "disk", User: "bob", Access: "read"}))
		x.grant("disk", "none")
		x.ok(x.alice.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Id: trashed.Id, NewPath: "back"}))
		x.wantGrants(x.root, "", "disk bob read trashed=false")
		clienttest.WantError(t, clienttest.ErrorOf(x.bob.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "back"})), atoll.ErrDenied)
		clienttest.WantError(t, clienttest.ErrorOf(x.alice.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: "disk", User: "bob", Access: "none"})), atoll.ErrDenied)
	})
}

func TestGrantedCloneHidesItsParent(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		ctx := t.Context()
		clienttest.CreateVersion(t, x.alice, "", "hers/disk")
		x.ok(x.alice.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "hers/disk@1", Name: "clone"}))
		x.grant("clone", "read")
		seesParent := func(c *api.Client) bool {
			v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "clone"})
			clienttest.NoError(t, err)
			return strings.Contains(fmt.Sprint(v)+fmt.Sprint(c.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{}))+
				fmt.Sprint(c.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: "clone"}))+
				fmt.Sprint(c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "clone"})), "hers/disk@")
		}
		if seesParent(x.bob) || !seesParent(x.alice) {
			t.Errorf("Bob sees the parent: %v; Alice sees it: %v", seesParent(x.bob), seesParent(x.alice))
		}
		x.grant("hers/disk", "read")
		if !seesParent(x.bob) {
			t.Error("Bob does not see a parent that he may read")
		}
		x.ok(x.root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "hers/disk", Owner: "root"}))
		if !seesParent(x.alice) {
			t.Error("the clone's owner does not see its parent")
		}
	})
}

// Curve's client library takes the first address. On the server's machine that was the socket, which trusts everyone.
func TestCurveReaderGetsNoWritableAddress(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		open := func(user string) []string {
			body := fmt.Sprintf(`{"owner":%q,"password":%q,"path":"/disk"}`, user, user[:1])
			resp, err := x.root.Do(t.Context(), "POST", "/curve/v1/open", http.Header{"Content-Type": {"application/json"}}, strings.NewReader(body), int64(len(body)))
			clienttest.NoError(t, err)
			defer resp.Body.Close()
			text, _ := io.ReadAll(resp.Body)
			var reply struct{ URLs []string }
			if json.Unmarshal(text, &reply) != nil || len(reply.URLs) == 0 {
				t.Fatalf("open by %s: %s", user, text)
			}
			return reply.URLs
		}
		x.grant("disk", "read")
		for _, url := range open("bob") {
			c, err := virtualtest.DialNBD(t.Context(), url, nbd.DialOptions{})
			clienttest.NoError(t, err)
			if device := (nbdLink{c}); !device.reads() || device.writes() {
				t.Errorf("at %s Bob reads: %v, and writes: %v", url, device.reads(), device.writes())
			}
			_ = c.Close()
		}

		c, err := virtualtest.DialNBD(t.Context(), open("alice")[0], nbd.DialOptions{})
		clienttest.NoError(t, err)
		defer c.Close()
		x.ok(x.root.Names.ChangeOwner(t.Context(), &atollv1.ChangeOwnerRequest{Path: "disk", Owner: "open"}))
		clienttest.Eventually(t, "the former owner's connection ends", func() bool { return !nbdLink{c}.reads() })
	})
}

func TestWebDAVLockEndsWithItsGrant(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		const lock = `<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>`
		status := func(user, method, path, body string) int {
			code, _ := clienttest.Send(t, x.s, user, method, "/fs/site/"+path, body)
			return code
		}
		x.ok(x.alice.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "site", Kind: "fs"}))
		x.grant("site", "write")
		got := [3]int{status("alice", "LOCK", "hers", lock), status("bob", "LOCK", "his", lock), status("alice", "PUT", "his", "")}
		if got != [3]int{201, 201, 423} {
			t.Fatalf("two locks and a write: statuses %v", got)
		}
		x.grant("site", "read")
		for end := time.Now().Add(virtualtest.Limit(accessEndsWithin, time.Minute)); status("alice", "PUT", "his", "") == 423; time.Sleep(100 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("Bob's lock outlasts his grant")
			}
		}
		if got := status("carol", "PUT", "hers", ""); got != 423 {
			t.Errorf("Alice's lock has ended with Bob's: status %d", got)
		}
	})
}

func TestRejectedRemovalOfAUserRevokesNothing(t *testing.T) {
	withTeam(t, func(t *testing.T, x team) {
		ctx, cat := t.Context(), x.s.Env().Catalog
		x.ok(x.root.Users.CertifyUser(ctx, &atollv1.CertifyUserRequest{Name: "root"}))
		x.ok(x.root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "site", Kind: "fs", Owner: "unlisted"}))
		key, err := x.root.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{Bucket: "site"})
		clienttest.NoError(t, err)
		for name, want := range map[string]error{"root": atoll.ErrInvalid, "unlisted": atoll.ErrNotExist} {
			clienttest.WantError(t, clienttest.ErrorOf(x.root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: name})), want)
		}
		x.ok(cat.AccessKey(ctx, key.Key.Id))
		if c, is := cat.State().Certificates["user/root"]; !is || !c.Valid() {
			t.Errorf("root's certificate is %+v", c)
		}
	})
}
