package files_test

import (
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// The file systems f and local share a primary, and remote has another.
func TestCopyAndMoveBetweenPrimaries(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testCopyAndMoveBetweenPrimaries)
}

func testCopyAndMoveBetweenPrimaries(t *testing.T) {
	a, ok := startCluster(t), succeeds(t)
	source, leave := a.plant(t, "f", "alice")
	defer leave()
	_, leave = a.plant(t, "local", "alice")
	defer leave()
	ok(a.root.Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "remote", Kind: "fs", Owner: "alice"}))
	engine, leave := clienttest.OpenEngine(t, a.gateway, catalog.KindFS, "remote")
	defer leave()
	target := engine.(*fs.FS).Attach(fs.ClientOptions{})
	defer target.Close()

	t.Run("copy", func(t *testing.T) { a.copyKeepsAll(t, source, target) })
	t.Run("move at one primary", func(t *testing.T) { a.moveTo(t, "/fs/local") })
	t.Run("move to another primary", func(t *testing.T) { a.moveTo(t, "/fs/remote") })
}

func (a *cluster) copyKeepsAll(t *testing.T, source, target *fs.Client) {
	ok := succeeds(t)
	sparse, err := source.Make(fs.Root, "sparse", fs.Make{Mode: syscall.S_IFREG | 0o640})
	ok(sparse, err)
	ok(nil, source.Write(t.Context(), sparse.Ino, []byte("tail"), 1<<40, false))
	ok(source.Link(sparse.Ino, fs.Root, "twin"))
	ok(source.Make(fs.Root, "link", fs.Make{Mode: syscall.S_IFLNK | 0o777, Target: "sparse"}))
	stat := func(path string) fs.Attr {
		attr, err := target.Walk(fs.Root, path)
		ok(attr, err)
		return attr
	}

	a.expect(t, 201, "carol", "COPY", "/fs/f:/", "", "Destination", "/fs/remote:/all")
	if text := a.expect(t, 206, "alice", "GET", "/fs/remote/all/link", "", "Range", "bytes=-5"); text != "\x00tail" {
		t.Errorf("the copy ends with %q", text)
	}
	if stat("all/twin").Ino != stat("all/sparse").Ino || stat("all/dev").Rdev != 1<<8|3 {
		t.Error("the copy lacks the hard link or the device")
	}
	a.expect(t, 201, "alice", "COPY", "/fs/f/original", "", "Destination", "/fs/remote/plain")
	for path, want := range map[string]struct {
		mode   uint32
		xattrs int
	}{"all/original": {0o6755, 2}, "plain": {0o755, 1}} {
		attr := stat(path)
		if names, err := target.ListXattr(attr.Ino); err != nil || len(names) != want.xattrs || attr.Mode&0o7777 != want.mode {
			t.Errorf("%s has mode %o and attributes %v, %v", path, attr.Mode, names, err)
		}
	}
	a.expect(t, 201, "alice", "COPY", "/fs/f/", "", "Destination", "/fs/remote/empty", "Depth", "0")
	a.expect(t, 204, "alice", "DELETE", "/fs/remote:/empty", "")
	a.expect(t, 404, "alice", "COPY", "/fs/f/missing", "", "Destination", "/fs/remote/x")
	a.expect(t, 412, "alice", "COPY", "/fs/f/original", "", "Destination", "/fs/remote/x", "If-Match", `"other"`)
}

func (a *cluster) moveTo(t *testing.T, to string) {
	text := strings.Repeat("0123456789", 150_000)
	a.expect(t, 201, "alice", "PUT", "/fs/f:/dir/sub/file?parents", text)
	a.expect(t, 201, "alice", "PUT", to+":/dir/old?parents", "old")
	a.expect(t, 403, "alice", "MOVE", "/fs/f/", "", "Destination", to+"/root")
	a.expect(t, 409, "alice", "MOVE", "/fs/f:/dir", "", "Destination", to+":/dir")
	a.expect(t, 412, "alice", "MOVE", "/fs/f/dir", "", "Destination", to+"/dir", "Overwrite", "F")
	token := regexp.MustCompile(`opaquelocktoken:[-0-9a-f]+`).FindString(a.expect(t, 200, "alice", "LOCK", "/fs/f/dir/sub/file", davLock))
	a.expect(t, 423, "alice", "MOVE", "/fs/f/dir", "", "Destination", to+"/dir")
	a.expect(t, 200, "alice", "GET", to+"/dir/old", "")

	a.expect(t, 204, "alice", "MOVE", "/fs/f/dir", "", "Destination", to+"/dir", "If", "</fs/f/dir/sub/file> (<"+token+">)")
	a.expect(t, 404, "alice", "GET", "/fs/f/dir", "")
	a.expect(t, 404, "alice", "GET", to+"/dir/old", "")
	a.expect(t, 201, "alice", "MOVE", to+":/dir/sub/file", "", "Destination", "/fs/f:/back")
	if a.expect(t, 200, "alice", "GET", "/fs/f/back", "") != text {
		t.Error("the file has changed on its way")
	}
}
