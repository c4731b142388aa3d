package files_test

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/service"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// cluster has two servers and the users of clienttest.CreateUsers. File systems are open at the
// primary, and users call the gateway.
type cluster struct {
	primary, gateway *server.Server
	root             *service.API
}

func startCluster(t *testing.T) *cluster {
	primary := servertest.New(t)
	gateway := servertest.Join(t, primary)
	t.Cleanup(func() {
		mustStop(t, gateway)
		mustStop(t, primary)
	})
	clienttest.CreateUsers(t, primary)
	return &cluster{primary, gateway, primary.Control()}
}

// plant makes a file system of a user with what only root could have put there, and keeps
// it open at the primary until leave is called.
func (a *cluster) plant(t *testing.T, name, user string) (c *fs.Client, leave func()) {
	ok := succeeds(t)
	ok(a.root.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "fs", Owner: user}))
	engine, release := clienttest.OpenEngine(t, a.primary, catalog.KindFS, name)
	c = engine.(*fs.FS).Attach(fs.ClientOptions{})
	ok(c.Make(fs.Root, "dev", fs.Make{Mode: syscall.S_IFCHR | 0o600, Rdev: 1<<8 | 3}))
	for _, name := range []string{"patched", "replaced", "original", "written", "cut", "emptied"} {
		in, err := c.Make(fs.Root, name, fs.Make{Mode: syscall.S_IFREG | 0o6755, UID: 7, GID: 7})
		ok(in, err)
		ok(nil, errors.Join(c.SetXattr(in.Ino, "security.capability", []byte("x"), 0), c.SetXattr(in.Ino, "user.note", []byte("x"), 0)))
	}
	return c, func() { c.Close(); release() }
}

// Over HTTP and MiMei, a user reaches no other user's files and cannot create privileged ones.
func TestUsersAreApart(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	a := startCluster(t)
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
		if status, body := clienttest.Send(t, a.gateway, r.user, r.method, at(r.path), "x", r.headers...); status != r.status {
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
	clienttest.WantError(t, clienttest.ErrorOf(c.Lookup(fs.Root, "refused")), atoll.ErrNotExist)
}

// miMeiFiles changes the planted files of "f" as alice.
func (a *cluster) miMeiFiles(t *testing.T) {
	m, ok := clienttest.DialMiMei(t, a.gateway), succeeds(t)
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
