package fuse

import (
	"errors"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Names are bytes, up to 255; trees may be deeper than a path is long; loops of links end.
func TestNamesAndDepth(t *testing.T) {
	tiertest.Standard(t)
	f, m := mounted(t)
	longest := strings.Repeat("\xff", fs.MaxName)
	no(t, putByte(m.Dir()+"/"+longest, 1))
	if list, err := os.ReadDir(m.Dir()); err != nil || len(list) != 1 || list[0].Name() != longest {
		t.Errorf("listed %q, %v", list, err)
	}
	const depth = 2100
	at, err := unix.Open(m.Dir(), unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	no(t, err)
	for range depth {
		no(t, unix.Mkdirat(at, "d", 0o755))
		below, err := unix.Openat(at, "d", unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		no(t, errors.Join(err, unix.Close(at)))
		at = below
	}
	no(t, errors.Join(unix.Close(at), os.Symlink("b", m.Dir()+"/a"), os.Symlink("a", m.Dir()+"/b")))
	for path, want := range map[string]error{
		longest + "x": unix.ENAMETOOLONG, strings.Repeat("d/", depth) + "x": unix.ENAMETOOLONG, "a": unix.ELOOP,
	} {
		if err := putByte(m.Dir()+"/"+path, 1); !errors.Is(err, want) {
			t.Errorf("%.20q: %v, want %v", path, err, want)
		}
	}
	if u, err := m.raw.c.Usage(t.Context(), fs.Root); err != nil || u.Dirs != depth {
		t.Errorf("below the root are %+v, %v", u, err)
	}
	no(t, f.Check(t.Context()))
}

// A mount that is written to ends by force only; its programs get errors then, and all that they
// have written is there.
func TestUnmountUnderLoad(t *testing.T) {
	tiertest.Standard(t)
	f, first := mounted(t)
	no(t, first.Unmount(false))
	m, err := New(f, t.TempDir(), Options{Name: "files"})
	no(t, err)
	fd := opened(t, m.Dir()+"/x")
	written := make(chan int64)
	go func() {
		var size int64
		for ; ; size++ {
			if _, err := unix.Write(fd, []byte{1}); err != nil {
				break
			}
		}
		unix.Close(fd)
		written <- size
	}()
	if err := m.Unmount(false); !errors.Is(err, atoll.ErrBusy) {
		t.Errorf("unmount: %v", err)
	}
	no(t, m.Abort())
	size := <-written
	c := f.Attach(fs.ClientOptions{})
	defer c.Close()
	if a, err := c.Lookup(fs.Root, "x"); err != nil || a.Size < size {
		t.Errorf("%d bytes of %d are there: %v", a.Size, size, err)
	}
	no(t, f.Check(t.Context()))
}
