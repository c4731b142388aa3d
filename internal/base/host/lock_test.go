package host

import (
	"testing"

	"golang.org/x/sys/unix"
)

// A child process has a copy of every descriptor from its fork until it runs its program.
func TestLockEndsDespiteForkedChild(t *testing.T) {
	d, err := OpenDir(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	for range 2 {
		l, err := d.Lock("LOCK")
		if err != nil {
			t.Fatal(err)
		}
		child, err := unix.FcntlInt(l.(*dirLock).f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Close(child)
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
