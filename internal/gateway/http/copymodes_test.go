package http

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
)

func wantModes(t *testing.T, tree *files.Tree, remote, local string, want uint32) {
	t.Helper()
	e, err := tree.Stat(t.Context(), remote)
	no(t, err)
	st, err := os.Stat(local)
	no(t, err)
	if e.Perm() != want || files.PosixMode(st.Mode()) != want {
		t.Errorf("%s has the mode %o after an upload and %o after a download, want %o", remote, e.Perm(), st.Mode().Perm(), want)
	}
}

// A copy that fails leaves no directory more open than its source.
func TestUnfinishedCopyIsPrivate(t *testing.T) {
	c, _ := serve(t)
	tree, src, dst := files.At(c.Do, "now"), t.TempDir(), t.TempDir()
	no(t, errors.Join(os.Chmod(src, 0o750), os.Mkdir(src+"/.ssh", 0o700), os.WriteFile(src+"/.ssh/a", []byte("key"), 0o644)))
	_, err := files.Upload(t.Context(), src, tree, "whole", files.CopyOptions{})
	no(t, errors.Join(err, tree.Mkdir(t.Context(), "existing", files.Attrs{}, false), os.Mkdir(dst+"/existing", 0o700), os.Chmod(dst+"/existing", 0o755)))
	interrupt := func(run func(context.Context, files.CopyOptions) (files.Copied, error)) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		if _, err := run(ctx, files.CopyOptions{Begin: func(string, int64) { cancel() }}); err == nil {
			t.Fatal("the copy was not interrupted")
		}
	}
	for name, want := range map[string]uint32{"new": 0o700, "existing": 0o750} {
		local := filepath.Join(dst, name)
		interrupt(func(ctx context.Context, o files.CopyOptions) (files.Copied, error) {
			return files.Upload(ctx, src, tree, name, o)
		})
		interrupt(func(ctx context.Context, o files.CopyOptions) (files.Copied, error) {
			return files.Download(ctx, tree, "whole", local, o)
		})
		wantModes(t, tree, name, local, want)
		wantModes(t, tree, name+"/.ssh", local+"/.ssh", 0o700)
	}
}

func TestCopyWithoutACLGivesNoAccess(t *testing.T) {
	var b shelf
	c, _ := serveShelf(t, &b)
	ctx, tree, mount := t.Context(), files.At(c.Do, "now"), b.now.Attach(fs.ClientOptions{})
	defer mount.Close()
	const owner, user, group, namedGroup, mask, others = 1, 2, 4, 8, 16, 32
	for name, c := range map[string]struct {
		entries [][2]byte
		want    uint32
	}{
		"admitted user":  {[][2]byte{{owner, 6}, {user, 6}, {group, 0}, {mask, 6}, {others, 0}}, 0o600},
		"excluded user":  {[][2]byte{{owner, 6}, {user, 0}, {group, 4}, {mask, 4}, {others, 4}}, 0o600},
		"excluded group": {[][2]byte{{owner, 6}, {group, 4}, {namedGroup, 0}, {mask, 4}, {others, 4}}, 0o640},
		"masked writer":  {[][2]byte{{owner, 6}, {user, 6}, {group, 6}, {mask, 4}, {others, 6}}, 0o644},
	} {
		acl := []byte{2, 0, 0, 0}
		for _, e := range c.entries {
			acl = append(acl, e[0], 0, e[1], 0, 0, 0, 0, 0)
		}
		src, dst := filepath.Join(t.TempDir(), "src"), filepath.Join(t.TempDir(), "dst")
		no(t, errors.Join(os.WriteFile(src, nil, 0o600), tree.Put(ctx, name, strings.NewReader("x"), 1, files.Attrs{})))
		err := unix.Setxattr(src, files.ACLAttribute, acl, 0)
		if errors.Is(err, unix.EOPNOTSUPP) {
			t.Skip("the temporary directory has no ACLs")
		}
		a, walkErr := mount.Walk(fs.Root, name)
		no(t, errors.Join(err, walkErr, mount.SetXattr(a.Ino, files.ACLAttribute, acl, 0)))
		_, upErr := files.Upload(ctx, src, tree, name+" copy", files.CopyOptions{})
		_, downErr := files.Download(ctx, tree, name, dst, files.CopyOptions{})
		no(t, errors.Join(upErr, downErr))
		wantModes(t, tree, name+" copy", dst, c.want)
	}
}
