package fuse

import (
	"context"
	"os"
	"testing"

	"github.com/hanwen/go-fuse/v2/posixtest"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func no(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mounted mounts a new file system, if that can be done here.
func mounted(t testing.TB) (*fs.FS, *Mount) {
	t.Helper()
	return mountedWith(t, newVolume(t), fs.Options{ReadLeases: true}, Options{Name: "files"})
}

// onBothKinds runs a test on a default mount and on an exclusive one.
func onBothKinds(t *testing.T, test func(*testing.T, *Mount)) {
	for name, o := range map[string]Options{"default": {}, "exclusive": {Exclusive: true}} {
		t.Run(name, func(t *testing.T) {
			_, m := mountedWith(t, newVolume(t), fs.Options{ReadLeases: true}, o)
			test(t, m)
		})
	}
}

// newVolume returns one for a mount, which ends with the test.
func newVolume(t testing.TB) *fstest.Volume {
	t.Helper()
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	v := fstest.New(t, mediumtest.NewCluster(t, 3))
	t.Cleanup(v.Close)
	return v
}

// mountedWith mounts the file system of a volume.
func mountedWith(t testing.TB, v *fstest.Volume, files fs.Options, o Options) (*fs.FS, *Mount) {
	t.Helper()
	f, err := fs.Open(t.Context(), v.Volume, files)
	no(t, err)
	m, err := New(f, t.TempDir(), o)
	no(t, err)
	t.Cleanup(func() {
		no(t, m.Unmount(false))
		no(t, f.Close(context.Background())) // the test's own has ended
	})
	return f, m
}

func TestPosix(t *testing.T) {
	tiertest.Standard(t)
	onBothKinds(t, testPosix)
}

func testPosix(t *testing.T, m *Mount) {
	for name, fn := range posixtest.All {
		if name == "FcntlFlockLocksFile" {
			continue // wants a process to be in its own way; its authors skip it too
		}
		t.Run(name, func(t *testing.T) {
			dir := m.Dir() + "/" + name
			no(t, os.Mkdir(dir, 0o755))
			fn(t, dir)
			no(t, os.RemoveAll(dir))
		})
	}
}
