package fuse

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// opened opens a file without Go's poller.
func opened(t *testing.T, path string) int {
	t.Helper()
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o644)
	no(t, err)
	return fd
}

// Locks keep out programs on other machines, in both directions, and end with their files.
func TestLocks(t *testing.T) {
	f, near := mounted(t)
	one, two := far(t, f), far(t, f)
	dirs := []string{near.Dir(), one.Dir(), two.Dir()}
	no(t, os.WriteFile(near.Dir()+"/x", []byte("text"), 0o644))
	kinds := map[string]func(fd int, take bool) error{
		"flock": func(fd int, take bool) error {
			if !take {
				return unix.Flock(fd, unix.LOCK_UN)
			}
			return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB)
		},
		"fcntl": func(fd int, take bool) error {
			k := unix.Flock_t{Type: unix.F_WRLCK, Start: 1, Len: 2}
			if !take {
				k.Type = unix.F_UNLCK
			}
			return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &k)
		},
	}
	for name, lock := range kinds {
		for i, from := range dirs {
			for j, to := range dirs {
				if i == j {
					continue
				}
				a, b := opened(t, from+"/x"), opened(t, to+"/x")
				no(t, lock(a, true))
				if err := lock(b, true); !errors.Is(err, unix.EAGAIN) {
					t.Errorf("%s of %d against one of %d: %v", name, j, i, err)
				}
				no(t, lock(a, false))
				no(t, lock(b, true))
				no(t, unix.Close(b)) // which gives it back
				eventually(t, func() error { return lock(a, true) })
				no(t, lock(a, false)) // of a close the kernel tells only later
				no(t, unix.Close(a))
			}
		}
	}
	// Who waits gets it.
	a, b := opened(t, one.Dir()+"/x"), opened(t, near.Dir()+"/x")
	no(t, unix.Flock(b, unix.LOCK_EX))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	got := make(chan error, 1)
	go func() { got <- unix.Flock(a, unix.LOCK_SH) }()
	select {
	case err := <-got:
		t.Fatalf("got a lock that another one has: %v", err)
	case <-time.After(200 * time.Millisecond):
	}
	no(t, unix.Close(b))
	select {
	case err := <-got:
		no(t, err)
	case <-ctx.Done():
		t.Fatal("waits for a lock that nobody has")
	}
	b = opened(t, near.Dir()+"/x")
	if err := unix.Flock(b, unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("a lock beside one of another machine: %v", err)
	}
	no(t, errors.Join(unix.Close(a), unix.Close(b)))
}

// The kernel of a version's local mount keeps its own locks, and those of the other mounts too.
func TestLocksInVersion(t *testing.T) {
	p := newVersionPrimary(t)
	near, other := startScript(t, p.mount(false, Options{ReadOnly: true}).Dir()), startScript(t, p.mount(true, Options{ReadOnly: true}).Dir())
	near.says("exec 3<d/a; flock 3", "")
	other.says("exec 3<d/a; flock -n 3; echo $?", "1")
	near.says("flock -u 3", "")
	other.says("flock -n 3; echo $?", "0")
	near.says("flock -n 3; echo $?", "1")
	other.says("flock -u 3", "")
	near.says("flock -n 3; echo $?", "0")
}
