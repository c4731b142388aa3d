package fuse

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func needLoopDevices(t *testing.T) {
	t.Helper()
	loop, err := openEmptyLoop()
	if err != nil {
		tiertest.NotApplicable(t, "needs loop devices")
	}
	no(t, loop.Close())
}

func writeUnsynced(t *testing.T, dir string) {
	t.Helper()
	no(t, errors.Join(os.Mkdir(dir+"/d", 0o755), os.WriteFile(dir+"/d/a", make([]byte, 10_000), 0o644)))
}

// wantWritten crashes the primary, and looks for what writeUnsynced wrote.
func (p *primary) wantWritten() {
	p.t.Helper()
	p.crash()
	c := p.f.Attach(fs.ClientOptions{})
	defer c.Close()
	if a, err := c.Walk(fs.Root, "d/a"); err != nil || a.Size != 10_000 {
		p.t.Errorf("%d bytes are there: %v", a.Size, err)
	}
}

// beginUnmount returns when the mount has left the tree, with the result of umount(2) still to come.
func beginUnmount(t *testing.T, dir string) <-chan error {
	t.Helper()
	result := make(chan error, 1)
	go func() { result <- unix.Unmount(dir, 0) }()
	for deadline := time.Now().Add(time.Minute); find(dir) != nil; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the mount stays in the tree")
		}
	}
	return result
}

// Plain sync(2) is left out. No namespace confines it, so it would wait for every file system of the machine, including
// the mounts that other tests have paused or crashed. It reaches a mount by the same request as syncfs(2).
func TestSuccessMeansDurable(t *testing.T) {
	needLoopDevices(t)
	calls := map[string]func(*testing.T, *Mount){
		"umount": func(t *testing.T, m *Mount) {
			m.resumable.Store(false) // No sync follows the unmount.
			no(t, unix.Unmount(m.Dir(), 0))
		},
		"syncfs": func(t *testing.T, m *Mount) {
			if major, minor := kernelRelease(t); major < 6 || major == 6 && minor < 18 {
				tiertest.NotApplicable(t, "needs Linux 6.18")
			}
			fd, err := unix.Open(m.Dir(), unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
			no(t, err)
			no(t, errors.Join(unix.Syncfs(fd), unix.Close(fd), m.Cut()))
		},
	}
	for name, call := range calls {
		for place, remote := range map[string]bool{"local": false, "remote": true} {
			t.Run(name+"/"+place, func(t *testing.T) {
				p := newPrimary(t)
				m := p.mount(remote, Options{Name: "projects/photos"})
				if at := find(m.Dir()); at.source != "projects/photos" {
					t.Errorf("the mount table has %+v", at)
				}
				writeUnsynced(t, m.Dir())
				call(t, m.Mount)
				p.wantWritten()
			})
		}
	}
}

func kernelRelease(t *testing.T) (major, minor int) {
	var name unix.Utsname
	no(t, unix.Uname(&name))
	_, err := fmt.Sscanf(unix.ByteSliceToString(name.Release[:]), "%d.%d", &major, &minor)
	no(t, err)
	return major, minor
}

// The kernel tells a mount without a block device nothing, so umount(8)'s helper syncs, and the mount does when it ends.
func TestUnmountWithoutBlockDevice(t *testing.T) {
	for name, unmount := range map[string]func(*testing.T, *Mount){
		"helper": func(t *testing.T, m *Mount) {
			m.resumable.Store(false) // No sync follows the unmount.
			no(t, SyncAndUnmount(t.Context(), m.Dir(), 0))
		},
		"system call": func(t *testing.T, m *Mount) {
			no(t, unmount(m.Dir(), 0))
			<-m.Done()
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrimary(t)
			m := p.mount(false, Options{Name: "/no/relative/path"})
			if at := find(m.Dir()); at.kind != kernelType {
				t.Fatalf("the mount table has %+v", at)
			}
			writeUnsynced(t, m.Dir())
			unmount(t, m.Mount)
			p.wantWritten()
		})
	}
}

// After a crash, Leave refuses and umount(2) waits, until the journal has been replayed.
func TestUnmountAwaitsReplay(t *testing.T) {
	needLoopDevices(t)
	c := newCrashing(t, false)
	c.stopCheckpoints()
	c.stopCheckpoints = func() {}
	writeUnsynced(t, c.Dir())
	c.disconnect()
	c.p.crash()
	if err := Leave(c.Dir()); !errors.Is(err, atoll.ErrBusy) {
		t.Fatalf("left a mount whose changes are not durable: %v", err)
	}
	unmounted := beginUnmount(t, c.Dir())
	if !c.paused.Resumable() {
		t.Fatal("the journal is given up")
	}
	no(t, c.reconnect())
	no(t, <-unmounted)
	c.p.wantWritten()
}

// A pause has made everything durable, so a holder does not keep an unmount waiting.
func TestHolderEndsUnmountedMount(t *testing.T) {
	needLoopDevices(t)
	m := newPrimary(t).mount(false, Options{})
	writeUnsynced(t, m.Dir())
	m.pause()
	holder := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^TestHolderGivesUp$", "-test.timeout=1m")
	holder.Env = append(os.Environ(), "ATOLL_TEST_HOLDER=1")
	no(t, m.paused.Hold(holder, filepath.Join(t.TempDir(), "s")))
	m.paused = nil
	no(t, unix.Unmount(m.Dir(), 0))
	no(t, holder.Wait())
}

// The last process of a mount namespace can exit although it serves a mount there.
func TestLastProcessOfNamespaceExits(t *testing.T) {
	const variable = "ATOLL_TEST_LAST_PROCESS"
	if dir := os.Getenv(variable); dir != "" {
		m, err := New(newPrimary(t).f, dir, Options{})
		no(t, err)
		fmt.Println(m.minor)
		no(t, unix.Kill(os.Getpid(), unix.SIGKILL))
	}
	needLoopDevices(t)
	last := exec.Command("/proc/self/exe", "-test.run=^TestLastProcessOfNamespaceExits$")
	last.Env = append(os.Environ(), variable+"="+t.TempDir(), "TMPDIR="+t.TempDir())
	last.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	out, err := last.StdoutPipe()
	no(t, err)
	no(t, last.Start())
	var connection int
	_, err = fmt.Fscan(out, &connection)
	no(t, err)
	rescue := time.AfterFunc(time.Minute, func() { _ = abort(connection, func() bool { return true }) })
	if _ = last.Wait(); !rescue.Stop() { // It was killed, so Wait fails.
		t.Error("the process waited for its own mount")
	}
}
