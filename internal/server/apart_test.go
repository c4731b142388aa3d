package server

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/service"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// apart is a cluster of two servers with the users of clienttest.CreateUsers. Media are open
// at the primary, and users call the gateway.
type apart struct {
	primary, gateway *Server
	root             *service.API
	alice, bob       *api.Client
}

func startApart(t *testing.T) *apart {
	a := &apart{}
	a.primary = start(t, testConfig(t, testDir(t)), Options{})
	a.gateway = start(t, testConfig(t, testDir(t), clienttest.GatewayFlags(t, a.primary)...), Options{})
	t.Cleanup(func() {
		mustStop(t, a.gateway)
		mustStop(t, a.primary)
	})
	people(t, a.primary)
	a.root = a.primary.control
	a.alice, a.bob = a.login(t, "alice", "a"), a.login(t, "bob", "b")
	return a
}

func TestUsersAreApart(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testUsersAreApart)
}

func testUsersAreApart(t *testing.T) {
	a := startApart(t)
	t.Run("names", a.names)
	t.Run("passwords", a.passwords)
}

func (a *apart) login(t *testing.T, user, password string) *api.Client {
	c, err := virtualtest.NewAPIClient(a.gateway.APIAddr(), api.Credential{User: user, Password: password}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// names covers the second names of calls: destinations, import ids and clones.
func (a *apart) names(t *testing.T) {
	ctx, bob, ok := t.Context(), a.bob, succeeds(t)
	ok(bob.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "data", Kind: "db"}))
	ok(bob.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "db16", SizeBytes: 1 << 20}))
	for what, err := range map[string]error{
		"MiMei's database":  errorOf(bob.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "mimei/.system", Kind: "db"})),
		"MiMei's directory": errorOf(bob.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "mimei"})),
		"root's database":   errorOf(bob.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "db0", Kind: "db"})),
		"a clone to it":     errorOf(bob.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "data", Name: "db2"})),
		"a rename to it":    errorOf(bob.Names.Rename(ctx, &atollv1.RenameRequest{From: "data", To: "db3"})),
	} {
		if !errors.Is(err, atoll.ErrDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, dir := range []string{"/hers", "hers/", "./hers", "x/../hers"} { // These are other spellings of the directory.
		for i, err := range []error{
			errorOf(bob.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: dir + "/disk"})),
			errorOf(bob.Names.ListDirectory(ctx, &atollv1.ListDirectoryRequest{Path: dir})),
			errorOf(bob.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: dir + "/new", Parents: true})),
			errorOf(bob.Names.Rename(ctx, &atollv1.RenameRequest{From: "db16", To: dir + "/new"})),
		} {
			if err == nil {
				t.Errorf("call %d with %q succeeded", i, dir)
			}
		}
	}

	ok(a.root.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk", Name: "bobs-clone", Owner: "bob"}))
	ok(a.root.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk", Name: "hers/clone"}))
	kids, err := a.alice.Versions.ListChildren(ctx, &atollv1.ListChildrenRequest{Name: "disk", Descendants: true})
	if err != nil || len(kids.Children) != 1 || kids.Children[0].Name != "hers/clone" {
		t.Errorf("alice sees the clones %v, %v", kids, err)
	}

	begun, err := a.root.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "hers/disk"})
	ok(begun, err)
	ok(a.root.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "bobs-clone", Open: true})) // This opens the clone at the same server.
	id := begun.ImportId
	want(t, errorOf(bob.Versions.KeepImport(ctx, &atollv1.KeepImportRequest{Medium: "bobs-clone", ImportId: id})), atoll.ErrNotExist)
	want(t, errorOf(bob.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{Medium: "bobs-clone", ImportId: id})), atoll.ErrNotExist)
	want(t, errorOf(bob.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{Medium: "bobs-clone", ImportId: id})), atoll.ErrNotExist)
	ok(a.alice.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{Medium: "hers/disk", ImportId: id}))
}

// passwords checks that no call hashes a password while all slots are taken.
func (a *apart) passwords(t *testing.T) {
	var holders sync.WaitGroup
	free := make(chan struct{})
	defer holders.Wait()
	defer close(free)
	for range auth.MaxHashing {
		taken := make(chan struct{})
		holders.Go(func() {
			_ = a.primary.logins.Hashing(t.Context(), "holder", func() error {
				close(taken)
				<-free
				return nil
			})
		})
		<-taken
	}
	password := "new"
	for what, call := range map[string]func(context.Context) error{
		"create": func(ctx context.Context) error {
			return errorOf(a.root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "dora", Password: password}))
		},
		"change": func(ctx context.Context) error {
			return errorOf(a.root.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "open", Password: &password}))
		},
		"verify": func(ctx context.Context) error {
			return a.primary.logins.Verify(ctx, catalog.User{Name: "bob"}, password)
		},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		if err := call(ctx); !errors.Is(err, atoll.ErrTimeout) || !strings.Contains(err.Error(), "too many logins") {
			t.Errorf("%s: %v", what, err)
		}
		cancel()
	}
}
