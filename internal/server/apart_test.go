package server

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/auth"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/files"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/quota"
	"github.com/atollstore/atoll/internal/tiertest"
)

// apart is a cluster of two servers with the users of people. Media are open at the
// primary, and users call the gateway.
type apart struct {
	primary, gateway *Server
	root             *control
	alice, bob       *api.Client
}

func startApart(t *testing.T) *apart {
	a := &apart{}
	a.primary, a.gateway = startTwo(t)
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
	a := startApart(t)
	t.Run("names", a.names)
	t.Run("limits", a.limits)
	t.Run("passwords", a.passwords)
	t.Run("files", a.files)
	t.Run("WebDAV", a.webDAV)
}

func (a *apart) login(t *testing.T, user, password string) *api.Client {
	c, err := api.NewClient(a.gateway.APIAddr(), api.Credential{User: user, Password: password}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// succeeds returns a function that takes a call's results and stops the test on an error.
func succeeds(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

func errorOf(_ any, err error) error { return err }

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

	ok(a.root.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk", Name: "bobs-clone", Owner: "bob"}))
	ok(a.root.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "disk", Name: "hers/clone"}))
	kids, err := a.alice.Versions.ListChildren(ctx, &atollv1.ListChildrenRequest{Name: "disk", Descendants: true})
	if err != nil || len(kids.Children) != 1 || kids.Children[0].Name != "hers/clone" {
		t.Errorf("alice sees the clones %v, %v", kids, err)
	}

	begun, err := a.root.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "hers/disk"})
	ok(begun, err)
	ok(a.root.Volume(ctx, "bobs-clone", true)) // This opens the clone at the same server.
	id := begun.ImportId
	want(t, errorOf(bob.Versions.KeepImport(ctx, &atollv1.KeepImportRequest{Medium: "bobs-clone", ImportId: id})), atoll.ErrNotExist)
	want(t, errorOf(bob.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{Medium: "bobs-clone", ImportId: id})), atoll.ErrNotExist)
	want(t, errorOf(bob.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{Medium: "bobs-clone", ImportId: id})), atoll.ErrNotExist)
	ok(a.alice.Versions.AbortImport(ctx, &atollv1.AbortImportRequest{Medium: "hers/disk", ImportId: id}))
}

// limits checks that through Curve's throttle call an owner changes limits only within root's.
func (a *apart) limits(t *testing.T) {
	succeeds(t)(a.root.Volume(t.Context(), "disk", true))
	for i, step := range []struct {
		user, args, code string
		rate             int64 // rate is the limit in force afterwards.
	}{
		{"alice", `"limit":100`, "0", 100},
		{"alice", `"limit":0`, "0", 0}, // Alice may remove her own limit.
		{"alice", `"limit":500`, "0", 500},
		{"root", `"limit":500,"burst":900,"burst_length":5`, "0", 500},
		{"alice", `"limit":0`, "-4", 500},
		{"alice", `"limit":501`, "-4", 500},
		{"alice", `"limit":500,"burst":901`, "-4", 500},
		{"alice", `"limit":500,"burst":900,"burst_length":6`, "-4", 500},
		{"alice", `"limit":100`, "0", 100},
		{"alice", `"limit":0`, "-4", 100},
		{"alice", `"limit":500,"burst":900,"burst_length":5`, "0", 500},
		{"root", `"limit":0`, "0", 0},
		{"alice", `"limit":9000`, "0", 9000},
	} {
		_, body := a.send(t, "", "POST", "/curve/v1/throttle", `{"owner":"`+step.user+`","password":"root_password","path":"/disk","throttle":"IOPS_TOTAL",`+step.args+`}`,
			"Content-Type", "application/json")
		rec, err := a.primary.cat.MediumByName(t.Context(), "disk")
		succeeds(t)(rec, err)
		o, err := a.primary.volumes.Acquire(t.Context(), rec)
		succeeds(t)(o, err)
		rate := quota.LimitsMessage(quota.Of(o).Throttle().Limits()).GetIops().GetRate()
		o.Release()
		if !strings.Contains(body, `"code": `+step.code) || rate != step.rate {
			t.Errorf("step %d, %v: rate %d, reply %s", i, step, rate, body)
		}
	}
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
			return errorOf(a.root.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "dora", Password: password}))
		},
		"change": func(ctx context.Context) error {
			return errorOf(a.root.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "open", Password: &password}))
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

// send makes an HTTP request at the gateway as a user, whose password is its first letter.
func (a *apart) send(t *testing.T, user, method, path, body string, headers ...string) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+a.gateway.APIAddr()+path, strings.NewReader(body))
	succeeds(t)(r, err)
	if user != "" {
		r.SetBasicAuth(user, user[:1])
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
	succeeds(t)(resp, err)
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return resp.StatusCode, ""
	}
	text, err := io.ReadAll(resp.Body)
	succeeds(t)(text, err)
	return resp.StatusCode, string(text)
}

// plant makes a file system of a user with what only root could have put there, and keeps
// it open at the primary until leave is called.
func (a *apart) plant(t *testing.T, name, user string) (c *fs.Client, leave func()) {
	ok := succeeds(t)
	ok(a.root.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "fs", Owner: user}))
	stay, err := a.primary.volumes.OpenEngineByName(t.Context(), catalog.KindFS, name)
	ok(stay, err)
	c = stay.Engine.(*fs.FS).Attach(fs.ClientOptions{})
	ok(c.Make(fs.Root, "dev", fs.Make{Mode: syscall.S_IFCHR | 0o600, Rdev: 1<<8 | 3}))
	for _, name := range []string{"patched", "replaced", "original", "written", "cut", "emptied"} {
		in, err := c.Make(fs.Root, name, fs.Make{Mode: syscall.S_IFREG | 0o6755, UID: 7, GID: 7})
		ok(in, err)
		ok(nil, errors.Join(c.SetXattr(in.Ino, "security.capability", []byte("x"), 0), c.SetXattr(in.Ino, "user.note", []byte("x"), 0)))
	}
	return c, func() { c.Close(); stay.Leave() }
}

// files covers HTTP and MiMei, forwarded to the primary.
func (a *apart) files(t *testing.T) {
	c, leave := a.plant(t, "f", "alice")
	defer leave()
	second, leave := a.plant(t, "g", "alice")
	defer leave()
	_, leave = a.plant(t, "his", "bob")
	defer leave()
	at := func(where string) string { return files.Prefix + where }
	const mode, owner, piece = files.HeaderMode, files.HeaderOwner, "Content-Range"
	for _, r := range []struct {
		user, method, path string
		headers            []string
		status             int
	}{
		{"alice", "PUT", "f:/plain", []string{mode, "0755", owner, "0:0"}, 201}, // 0:0 is the directory's owner.
		{"alice", "MKCOL", "f:/shared", []string{mode, "2775"}, 201},
		{"carol", "PUT", "f:/admin", []string{mode, "4755", owner, "5:5"}, 201},
		{"alice", "PUT", "f:/refused", []string{mode, "4755", owner, "0:0"}, 403},
		{"alice", "PUT", "f:/refused", []string{mode, "2755", "Atoll-Forwarded-User", "carol", "Atoll-Forwarded", "1"}, 403},
		{"alice", "PUT", "f:/refused", []string{owner, "5:5"}, 403},
		{"alice", "PUT", "f:/refused", []string{owner, "5:5", files.HeaderType, files.TypeSymlink}, 403},
		{"alice", "MKCOL", "f:/refused", []string{owner, "5:5"}, 403},
		{"alice", "PATCH", "f:/refused", []string{mode, "4755", piece, "bytes 0-0/*"}, 403},
		{"alice", "PATCH", "f:/plain", []string{mode, "4755"}, 403},
		{"alice", "PATCH", "f:/plain", []string{owner, "5:5"}, 403},
		{"alice", "PATCH", "f:/dev", []string{mode, "0666"}, 403},
		{"alice", "MOVE", "f:/plain", []string{mode, "4755", "Destination", at("f:/refused")}, 403},
		{"alice", "COPY", "f:/dev", []string{"Destination", at("f:/refused")}, 403},
		{"alice", "PATCH", "f:/patched", []string{piece, "bytes 0-0/*"}, 204},
		{"alice", "PUT", "f:/replaced", nil, 204},
		{"alice", "COPY", "f:/original", []string{"Destination", at("f:/copy")}, 201},
		{"alice", "COPY", "f:/original", []string{"Destination", at("g:/copy")}, 201},
		{"carol", "COPY", "f:/original", []string{"Destination", at("g:/admin")}, 201},
		{"alice", "GET", "f:/", []string{"Connection", "Upgrade", "Upgrade", files.MountProtocol}, 403},
		{"bob", "GET", "f:/plain", nil, 403},
		{"bob", "GET", "f:/plain", []string{"Destination", at("his:/x")}, 403},
		{"bob", "COPY", "f:/plain", []string{"Destination", at("his:/x")}, 403},
		{"bob", "COPY", "his:/original", []string{"Destination", at("f:/refused")}, 403},
	} {
		if status, body := a.send(t, r.user, r.method, at(r.path), "x", r.headers...); status != r.status {
			t.Errorf("%v: %d %s", r, status, body)
		}
	}
	a.miMeiFiles(t)
	for _, f := range []struct {
		c         *fs.Client
		name      string
		mode, uid uint32
		capable   bool
	}{
		{c, "plain", 0o755, 0, false}, {c, "admin", 0o4755, 5, false}, {c, "dev", 0o600, 0, false}, {c, "original", 0o6755, 7, true},
		{c, "patched", 0o755, 7, false}, {c, "replaced", 0o755, 7, false}, {c, "copy", 0o755, 7, false},
		{second, "copy", 0o755, 0, false}, {second, "admin", 0o6755, 7, true},
		{c, "written", 0o755, 7, false}, {c, "cut", 0o755, 7, false}, {c, "emptied", 0o755, 7, false}, {c, "copied", 0o755, 0, false},
	} {
		in, err := f.c.Lookup(fs.Root, f.name)
		_, missing := f.c.GetXattr(in.Ino, "security.capability")
		if err != nil || in.Mode&0o7777 != f.mode || in.UID != f.uid || (missing == nil) != f.capable {
			t.Errorf("%s has mode %o, uid %d, capabilities %t; %v", f.name, in.Mode, in.UID, missing == nil, err)
		}
	}
	want(t, errorOf(c.Lookup(fs.Root, "refused")), atoll.ErrNotExist)
}

// miMeiFiles changes the planted files of "f" as alice.
func (a *apart) miMeiFiles(t *testing.T) {
	m, ok := dialMiMei(t, a.gateway), succeeds(t)
	me, err := m.Login("alice", "a")
	ok(me, err)
	open := func(name string, flag int) string {
		h, err := m.MFOpenByPath(me.Sid, "f", name, flag)
		ok(h, err)
		return h
	}
	ok(m.MFSetData(open("written", 2), []byte("x"), 0))
	ok(nil, m.MFTruncate(open("cut", 2), 1))
	open("emptied", 2|0x200)
	root := open("/", 0)
	ok(nil, m.FSCopy(root, "copied", "original", ""))
	for _, err := range []error{m.FSCopy(root, "refused", "dev", ""), m.FSChmod(me.Sid, "f", "dev", 0o666)} {
		if err == nil || !strings.Contains(err.Error(), "ErrRight") {
			t.Errorf("a device node: %v", err)
		}
	}
}
