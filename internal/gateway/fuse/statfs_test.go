package fuse

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// Below a directory with a quota, and on a mount of it, df shows that.
func TestStatfsQuota(t *testing.T) {
	f, m := mounted(t)
	no(t, os.MkdirAll(m.Dir()+"/d/e", 0o755))
	no(t, os.WriteFile(m.Dir()+"/d/e/a", make([]byte, 10*4096), 0o644))
	d, err := m.raw.c.Walk(fs.Root, "d")
	no(t, err)
	no(t, m.raw.c.SetQuota(d.Ino, fs.Quota{Bytes: 100 * 4096, Files: 7}))
	_, err = m.raw.c.Usage(t.Context(), d.Ino) // brings the totals up to date
	no(t, err)
	sub, err := New(f, t.TempDir(), Options{Root: d.Ino})
	no(t, err)
	defer func() { no(t, sub.Unmount(false)) }()
	for path, bound := range map[string]bool{m.Dir(): false, m.Dir() + "/d": true, m.Dir() + "/d/e/a": true, sub.Dir(): true} {
		var st unix.Statfs_t
		no(t, unix.Statfs(path, &st))
		if got := fmt.Sprint(st.Blocks, st.Bavail, st.Files, st.Ffree); (got == "100 90 7 5") != bound {
			t.Errorf("%s: pages, free ones, files, free ones: %s", path, got)
		}
	}
}
