package fs

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A directory with very many entries is made, listed, looked through and emptied. ATOLL_FS_ENTRIES
// says how many; times are in the log.
func TestLargeDirectory(t *testing.T) {
	tiertest.Standard(t)
	n, _ := strconv.Atoi(os.Getenv("ATOLL_FS_ENTRIES"))
	if n == 0 {
		n = 20_000
	}
	c := mediumtest.NewCluster(t, 3)
	v := fstest.New(t, c)
	defer v.Close()
	used := func() time.Duration {
		var u syscall.Rusage
		no(t, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	began, spent := time.Now(), used()
	step := func(what string) {
		t.Helper()
		t.Logf("%-10s %8.2f s, %6.1f µs of processor for each entry", what, time.Since(began).Seconds(), (used()-spent).Seconds()*1e6/float64(n))
		began, spent = time.Now(), used()
	}
	f, err := Open(t.Context(), v.Volume, Options{})
	no(t, err)
	u := f.Attach(ClientOptions{Hold: true})
	d, err := u.Make(Root, "d", Make{Mode: modeDir | 0o755})
	no(t, err)
	name := func(i int) string { return fmt.Sprintf("file-%08d", i) }
	for i := range n {
		a, err := u.Make(d.Ino, name(i), Make{})
		no(t, err)
		u.Forget(a.Ino, 1)
	}
	step("create")
	no(t, f.Freeze(t.Context(), func(context.Context) error { step("freeze"); return nil }))
	list := func() {
		t.Helper()
		seen := 0
		for cookie := uint64(0); ; {
			was := seen
			no(t, u.ReadDirAttr(d.Ino, cookie, func(e *Entry, a *Attr) bool {
				cookie = e.Cookie
				if a != nil {
					seen++
					u.Forget(a.Ino, 1)
				}
				return seen < was+100
			}))
			if seen == was {
				break
			}
		}
		if seen != n {
			t.Errorf("listed %d of %d", seen, n)
		}
	}
	list()
	step("list")
	for i := range n {
		a, err := u.Lookup(d.Ino, name(i*7919%n))
		no(t, err)
		u.Forget(a.Ino, 1)
	}
	step("look up")
	u.Close()
	no(t, f.Close(t.Context()))
	step("close")
	f, err = Open(t.Context(), v.Volume, Options{})
	no(t, err)
	step("open")
	u = f.Attach(ClientOptions{Hold: true})
	list()
	step("list cold")
	for i := range n {
		no(t, u.Unlink(d.Ino, name(i)))
	}
	step("remove")
	no(t, u.Rmdir(Root, "d"))
	u.Close()
	no(t, f.Close(t.Context()))
	step("close")
}
