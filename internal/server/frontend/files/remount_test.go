package files_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func needFUSE(t *testing.T) {
	t.Helper()
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
}

func makeFiles(t *testing.T, s *server.Server, name string) {
	t.Helper()
	if _, err := s.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "fs"}); err != nil {
		t.Fatal(err)
	}
}

func unmountFiles(t *testing.T, s *server.Server, dir string) {
	t.Helper()
	if _, err := s.Control().Mounts.Unmount(t.Context(), &atollv1.UnmountRequest{Dir: dir, Force: true}); err != nil {
		t.Fatal(err)
	}
	if name, _ := fuse.Found(dir, time.Second); name != "" {
		t.Errorf("%s is still on %s", name, dir)
	}
}

// shows waits until a mount is served and has a file with a text.
func shows(t *testing.T, dir, name, text string) {
	t.Helper()
	eventually(t, dir+" shows "+text, func() bool {
		_, served := fuse.Found(dir, patience)
		got, err := os.ReadFile(filepath.Join(dir, name))
		return served && err == nil && string(got) == text
	})
}

// knock makes a directory again and again whatever the errors, until the returned function is
// called. Where the kernel leaves a moment between two mounts it does nothing.
func knock(t *testing.T, dir string) (stop func()) {
	if !mountsBeneath(t) {
		return func() {}
	}
	var wg sync.WaitGroup
	end := make(chan struct{})
	wg.Go(func() {
		for {
			select {
			case <-end:
				return
			case <-time.After(50 * time.Microsecond):
				_ = os.Mkdir(filepath.Join(dir, "knock"), 0o755)
			}
		}
	})
	return sync.OnceFunc(func() { close(end); wg.Wait() })
}

// mountsBeneath tells whether this is Linux 6.5 or later.
func mountsBeneath(t *testing.T) bool {
	text, err := os.ReadFile("/proc/sys/kernel/osrelease")
	var major, minor int
	if _, serr := fmt.Sscanf(string(text), "%d.%d", &major, &minor); err != nil || serr != nil {
		t.Fatal(err, serr)
	}
	return major > 6 || major == 6 && minor >= 5
}

// A mount is made again after a restore and a restart, with its options. Programs get errors
// meanwhile, and never reach the directory below.
func TestMountMadeAgain(t *testing.T) {
	tiertest.Standard(t)
	needFUSE(t)
	t.Parallel()
	below, data := mountPoint(t), testDir(t)
	dir := filepath.Join(t.TempDir(), "link") // the kernel lists it by another name
	s := start(t, testConfig(t, data), server.Options{})
	makeFiles(t, s, "photos")
	if err := os.Symlink(below, dir); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Control().Mounts.Mount(t.Context(), &atollv1.MountRequest{Name: "photos", Dir: dir, Flags: "noexec"}); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "f")
	if err := clienttest.WriteSynced(file, []byte("monday")); err != nil {
		t.Fatal(err)
	}
	clienttest.CreateVersion(t, client(t, s), "monday", "photos")
	open, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	if _, err := open.WriteString("tuesday"); err != nil {
		t.Fatal(err)
	}
	stop := knock(t, dir)
	defer stop()
	if _, err := s.Control().Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: "photos@monday"}); err != nil {
		t.Fatal(err)
	}
	shows(t, dir, "f", "monday")
	if _, err := open.WriteString("late"); err == nil {
		t.Error("wrote to a file that was open before the restore")
	}
	if err := os.WriteFile(file, []byte("wednesday"), 0o644); err != nil {
		t.Fatal(err)
	}
	mustStop(t, s)
	if err := os.WriteFile(filepath.Join(dir, "lost"), nil, 0o644); !errors.Is(err, syscall.ENOTCONN) {
		t.Errorf("a file is made while the server is stopped: %v", err)
	}
	s = start(t, testConfig(t, data), server.Options{})
	defer mustStop(t, s)
	shows(t, dir, "f", "wednesday")
	if flags, _ := fuse.Flags(dir); flags&syscall.MS_NOEXEC == 0 {
		t.Error("its options are lost")
	}
	stop()
	clienttest.CheckMedia(t, s, "photos")
	unmountFiles(t, s, dir)
}

// A mount that cannot be made again gives errors until it is unmounted.
func TestMountThatStaysAway(t *testing.T) {
	tiertest.Standard(t)
	needFUSE(t)
	t.Parallel()
	dir := mountPoint(t)
	s := servertest.New(t)
	defer mustStop(t, s)
	b := s.Control()
	makeFiles(t, s, "photos")
	clienttest.CreateVersion(t, client(t, s), "empty", "photos")
	if err := files.At(client(t, s).Do, "photos").Mkdir(t.Context(), "2024", files.Attrs{}, false); err != nil {
		t.Fatal(err)
	}
	mountFiles(t, s, "photos", "/2024", dir)
	if _, err := b.Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: "photos@empty"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "told what is missing", func() bool {
		r, err := b.Mounts.ListMounts(t.Context(), nil)
		return err == nil && strings.Contains(r.Mounts[0].State, `"2024"`)
	})
	if err := os.WriteFile(filepath.Join(dir, "lost"), nil, 0o644); !errors.Is(err, syscall.ENOTCONN) {
		t.Errorf("a file is made: %v", err)
	}
	unmountFiles(t, s, dir)
}

// A remount neither ends nor begins exclusivity, also for when the mount is made again.
func TestRemountOfExclusiveMount(t *testing.T) {
	tiertest.Standard(t)
	needFUSE(t)
	t.Parallel()
	dir, other := mountPoint(t), mountPoint(t)
	s := servertest.New(t)
	defer mustStop(t, s)
	mount := func(dir, flags string, remount bool) error {
		return clienttest.ErrorOf(s.Control().Mounts.Mount(t.Context(), &atollv1.MountRequest{Name: "photos", Dir: dir, Flags: flags, Remount: remount}))
	}
	makeFiles(t, s, "photos")
	clienttest.NoError(t, errors.Join(mount(dir, fuse.OptionExclusive, false), mount(dir, "noexec", true)))
	clienttest.NoError(t, clienttest.WriteSynced(dir+"/f", []byte("monday")))
	clienttest.CreateVersion(t, client(t, s), "monday", "photos")
	clienttest.NoError(t, clienttest.WriteSynced(dir+"/f", []byte("sunday")))
	clienttest.Succeeds(t)(s.Control().Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: "photos@monday"}))
	shows(t, dir, "f", "monday")
	if err := mount(other, "", false); !errors.Is(err, fs.ErrExclusive) {
		t.Fatalf("a second mount returns %v", err)
	}
	unmountFiles(t, s, dir)
	clienttest.NoError(t, mount(other, "", false))
	if err := mount(other, fuse.OptionExclusive, true); !errors.Is(err, atoll.ErrInvalid) {
		t.Errorf("a remount as exclusive returns %v", err)
	}
	unmountFiles(t, s, other)
}
