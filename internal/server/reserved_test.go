package server

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func loginAt(t *testing.T, s *Server, user, password string) *api.Client {
	t.Helper()
	c, err := virtualtest.NewAPIClient(s.APIAddr(), api.Credential{User: user, Password: password}, nil)
	noError(t, err)
	t.Cleanup(c.Close)
	return c
}

// copyToVault adds the remote "vault", and copies a medium to it.
func copyToVault(t *testing.T, s *Server, name string) {
	t.Helper()
	succeeds(t)(s.control.Remotes.AddRemote(t.Context(), &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: testDir(t), Unencrypted: true}}))
	started, err := s.control.Remotes.CopyToRemote(t.Context(), &atollv1.CopyToRemoteRequest{Remote: "vault", Media: []string{name}})
	noError(t, err)
	eventually(t, "the copy is done", func() bool {
		task, err := s.control.Tasks.GetTask(t.Context(), &atollv1.GetTaskRequest{Id: started.Tasks[0].Id})
		return err == nil && task.State == "done"
	})
}

func TestReservedNames(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, Options{})
	people(t, s)
	ctx, root, bob := t.Context(), client(t, s), loginAt(t, s, "bob", "b")
	// plant skips the authorizer, and so stores what earlier releases allowed.
	plant := func(t *testing.T, name, owner string) {
		succeeds(t)(s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: "db", Owner: owner}))
	}
	refused := func(t *testing.T, what string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), "is reserved") {
			t.Errorf("%s: %v", what, err)
		}
	}
	plant(t, "data", "bob")

	t.Run("every call", func(t *testing.T) {
		copyToVault(t, s, "data")
		for _, name := range []string{"carol", "carol/db0", "carol/x/y", "alice", "root", "db0", "db15/x"} {
			for who, c := range map[string]*api.Client{"bob": bob, "root": root} {
				for call, err := range map[string]error{
					"volume":    errorOf(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20, Owner: "bob"})),
					"fs":        errorOf(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: "fs", Owner: "bob"})),
					"db":        errorOf(c.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: "db", Owner: "bob"})),
					"directory": errorOf(c.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: name, Parents: true, Owner: "bob"})),
					"clone":     errorOf(c.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "data@1", Name: name})),
					"rename":    errorOf(c.Names.Rename(ctx, &atollv1.RenameRequest{From: "data", To: name})),
					"trash":     errorOf(c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: "old", NewPath: name})),
				} {
					refused(t, fmt.Sprintf("%s %s by %s", call, name, who), err)
				}
			}
			refused(t, "restore as "+name, errorOf(s.control.Remotes.RestoreFromRemote(ctx, &atollv1.RestoreFromRemoteRequest{Remote: "vault", Copies: []string{"data"}, NewName: name})))
			refused(t, "user in "+name, errorOf(s.control.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "driver", Directory: name})))
		}
	})
	t.Run("mirror", func(t *testing.T) {
		other, ok := start(t, testConfig(t, testDir(t)), Options{}), succeeds(t)
		ok(other.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "carol/db0", Kind: "db", Owner: "bob"}))
		credential := filepath.Join(testDir(t), "credential")
		noError(t, os.WriteFile(credential, []byte(other.home.Token), 0o600))
		ok(s.control.Remotes.AddRemote(ctx, &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "east", Address: "atoll://" + other.APIAddr(), CredentialsFile: credential}}))
		refused(t, "mirror", errorOf(s.control.Mirrors.CreateMirror(ctx, &atollv1.CreateMirrorRequest{Name: "m", Remote: "east", Media: []string{"carol/db0"}})))
	})
	t.Run("own names", func(t *testing.T) {
		ok := succeeds(t)
		ok(root.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "bob"}))
		ok(bob.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "data", Name: "bob/db1"}))
		ok(bob.Names.Rename(ctx, &atollv1.RenameRequest{From: "bob/db1", To: "bob/db2"}))
	})
	t.Run("later users", func(t *testing.T) {
		add := func(name string) error {
			return errorOf(s.control.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: name}))
		}
		for _, name := range []string{"db0", "mimei", "data"} {
			want(t, add(name), atoll.ErrInvalid)
		}
		plant(t, "ops/db7", "bob")
		for _, path := range []string{"ops", "ops/db7"} {
			want(t, add("ops"), atoll.ErrInvalid)
			succeeds(t)(s.control.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: path, Owner: "ops"}))
		}
		want(t, add("ops"), catalog.ErrNameOwns)
		succeeds(t)(s.control.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "ops", Adopt: true}))
	})
	t.Run("stored earlier", func(t *testing.T) {
		ok := succeeds(t)
		plant(t, "carol/db0", "bob")
		plant(t, "carol/db1", "root")
		plant(t, "db0", "bob")
		taken := func(name, user string) string {
			return fmt.Sprintf(`-ERR %q belongs to user "bob"; rename it, or change its owner to %q: %v`, name, user, atoll.ErrConflict)
		}
		c := dialRedis(t, s)
		c.want(taken("db0", "root"), "SET k secret")
		ok(bob.Names.Rename(ctx, &atollv1.RenameRequest{From: "db0", To: "carol/kept"}))
		c.want("+OK", "SET k secret")
		c.want("+OK", "AUTH carol c")
		c.want(taken("carol/db0", "carol"), "SET k secret")
		c.want("+OK", "SELECT 1")
		c.want("+OK", "SET k secret")
		c.want("+OK", "AUTH bob b")
		c.want("+OK", "SELECT carol/db0")
		c.want("$-1", "GET k")
		c.want("+OK", "SET k his")
		refused(t, "another number", errorOf(bob.Names.Rename(ctx, &atollv1.RenameRequest{From: "carol/kept", To: "carol/db2"})))
	})
}
