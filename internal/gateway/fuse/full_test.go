package fuse

import (
	"bytes"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// fillUp appends to a new file until that is refused, in writes that begin and end within pages.
// The file must have what the calls said that they took, no more and no less.
func fillUp(t *testing.T, f *fs.FS, m *Mount, name string, size int, refusal error) {
	t.Helper()
	fd, err := unix.Open(m.Dir()+"/"+name, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o644)
	no(t, err)
	defer unix.Close(fd)
	var want []byte
	short := false
	for i := byte(1); err == nil; i++ {
		p := bytes.Repeat([]byte{i}, size)
		var n int
		if n, err = unix.Write(fd, p); err == nil {
			want, short = append(want, p[:n]...), short || n < len(p)
			_, err = unix.Pread(fd, p, int64(len(want)-1)) // the kernel has the last page, and does not part the next write
		}
		if len(want) > 64<<20 {
			t.Fatal("there is no end of room")
		}
	}
	if !errors.Is(err, refusal) || !short {
		t.Errorf("after %d bytes: %v, want %v; a write was short: %v", len(want), err, refusal, short)
	}
	no(t, unix.Fsync(fd))
	c := f.Attach(fs.ClientOptions{})
	defer c.Close()
	a, err := c.Walk(fs.Root, name)
	no(t, err)
	got := make([]byte, a.Size)
	_, err = c.Read(t.Context(), a.Ino, got, 0)
	no(t, err)
	seen, err := os.ReadFile(m.Dir() + "/" + name)
	if err != nil || !bytes.Equal(got, want) || !bytes.Equal(seen, want) {
		t.Errorf("%d bytes were taken; the file has %d, the mount shows %d, %v", len(want), len(got), len(seen), err)
	}
	no(t, f.Check(t.Context()))
}

// A full disk ends a write in its middle; what is there can be changed and removed.
func TestNoSpace(t *testing.T) {
	var free atomic.Int64
	free.Store(1 << 20)
	f, m := mountedWith(t, newVolume(t), fs.Options{WriteDelay: time.Hour, Space: func() (int64, int64) { return 0, free.Load() }}, Options{})
	fillUp(t, f, m, "a", 300_001, unix.ENOSPC)
	free.Store(0)
	if err := os.Mkdir(m.Dir()+"/d", 0o755); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a directory on a full disk: %v", err)
	}
	no(t, putByte(m.Dir()+"/a", 9))
	no(t, os.Remove(m.Dir()+"/a"))
	free.Store(1 << 20)
	eventually(t, func() error { return os.Mkdir(m.Dir()+"/d", 0o755) })
}

// So does a quota.
func TestOverQuota(t *testing.T) {
	f, m := mounted(t)
	no(t, os.Mkdir(m.Dir()+"/d", 0o755))
	d, err := m.raw.c.Walk(fs.Root, "d")
	no(t, err)
	no(t, m.raw.c.SetQuota(d.Ino, fs.Quota{Bytes: 4<<20 + 200<<10, Files: 1}))
	fillUp(t, f, m, "d/a", 1_500_001, unix.EDQUOT)
	if err := putByte(m.Dir()+"/d/b", 1); !errors.Is(err, unix.EDQUOT) {
		t.Errorf("one file too many: %v", err)
	}
	no(t, os.Remove(m.Dir()+"/d/a"))
	no(t, putByte(m.Dir()+"/d/b", 1))
}
