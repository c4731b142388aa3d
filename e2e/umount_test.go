package e2e_test

import (
	"os"
	"path/filepath"
	"testing"
)

// What was written before an unmount outlives a crash right after it. A mount for NFS has no block device, like a
// plain user's, so it depends on umount(8)'s helper.
func TestUnmountIsDurable(t *testing.T) {
	t.Parallel()
	needRoot(t)
	need(t, "umount", "losetup")
	s := startServer(t)
	s.atoll("fs", "create", "files")
	helper := filepath.Join(s.dir, "umount.fuse.atoll")
	must(t, os.Symlink(atollPath, helper))
	cases := []struct{ name, flag, umount string }{
		{"server", "--client=false", "umount"}, {"client", "--client", "umount"}, {"helper", "--flags=nfs_export", helper},
	}
	for _, c := range cases {
		dir := mountAt(s, "files", c.name, c.flag)
		run(t, "sh", "-c", `printf kept >"$0"`, filepath.Join(dir, c.name))
		run(t, c.umount, dir, "-n")
		s.kill()
		s.start()
		if r := s.try("fs", "cat", "files:/"+c.name); r.out != "kept" {
			t.Errorf("%s: %+v", c.name, r)
		}
	}
}
