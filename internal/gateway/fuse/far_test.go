package fuse

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/posixtest"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// far mounts a file system a second time, as from another machine.
func far(t *testing.T, f *fs.FS) *Mount {
	t.Helper()
	return farWith(t, f, Options{})
}

// farWith is far with the primary's options.
func farWith(t *testing.T, f *fs.FS, o Options) *Mount {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	no(t, err)
	defer l.Close()
	a, err := net.Dial("tcp", l.Addr().String())
	no(t, err)
	b, err := l.Accept()
	no(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := Serve(ctx, f, b, o); err != nil {
			t.Error(err)
		}
	})
	m, err := Relay(a, t.TempDir(), Options{Name: "far"})
	no(t, err)
	t.Cleanup(func() {
		no(t, m.Abort())
		cancel()
		wg.Wait()
	})
	return m
}

// A machine that is told of a change while it reads what changed hears the answer, too.
func TestFarReadWhileWritten(t *testing.T) {
	tiertest.Standard(t)
	f, near := mounted(t)
	m := far(t, f)
	const size = 256 << 10
	one, two := filepath.Join(near.Dir(), "x"), filepath.Join(m.Dir(), "x")
	no(t, os.WriteFile(one, make([]byte, size), 0o644))
	to, err := os.OpenFile(one, os.O_WRONLY, 0)
	no(t, err)
	from, err := os.Open(two)
	no(t, err)
	done := make(chan error, 2)
	const rounds = 500
	go func() {
		buf := make([]byte, size)
		for range rounds {
			if _, err := to.WriteAt(buf, 0); err != nil {
				done <- err
				return
			}
		}
		done <- to.Close()
	}()
	go func() {
		buf := make([]byte, size)
		for range rounds {
			if _, err := from.ReadAt(buf, 0); err != nil {
				done <- err
				return
			}
			if err := unix.Fadvise(int(from.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
				done <- err
				return
			}
		}
		done <- from.Close()
	}()
	for range 2 {
		select {
		case err := <-done:
			no(t, err)
		case <-time.After(time.Minute):
			t.Fatal("the machines wait for each other")
		}
	}
}

func eventually(t *testing.T, fn func() error) {
	t.Helper()
	end, tick := time.After(2*time.Minute), time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for {
		err := fn()
		if err == nil {
			return
		}
		select {
		case <-end:
			t.Fatal(err)
		case <-tick.C:
		}
	}
}

func TestFarPosix(t *testing.T) {
	tiertest.Standard(t)
	f, _ := mounted(t)
	m := far(t, f)
	for name, fn := range posixtest.All {
		if name == "FcntlFlockLocksFile" || name == "OpenSymlinkRace" {
			continue // as in TestPosix; ten thousand calls, where there is nothing to race
		}
		t.Run(name, func(t *testing.T) {
			dir := m.Dir() + "/" + name
			no(t, os.Mkdir(dir, 0o755))
			fn(t, dir)
			no(t, os.RemoveAll(dir))
		})
	}
}
