package fuse

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/posixtest"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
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
	return mountedWith(t, newVolume(t), fs.Options{}, Options{Name: "files"})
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
	_, m := mounted(t)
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

// What a version had is there to be read, whatever happened since.
func TestVersions(t *testing.T) {
	f, m := mounted(t)
	no(t, os.Mkdir(m.Dir()+"/d", 0o755))
	no(t, os.WriteFile(m.Dir()+"/d/a", []byte("old"), 0o644))
	no(t, m.Unmount(false))
	opened := 0
	v := &Versions{
		List: func(context.Context) ([]Version, error) { return []Version{{Name: "monday"}}, nil },
		Open: func(_ context.Context, name string) (*fs.FS, func(), error) {
			if name != "monday" {
				return nil, nil, fs.ErrNotExist
			}
			opened++
			return f, func() { opened-- }, nil // the present stands for the past
		},
	}
	m, err := New(f, m.Dir(), Options{Versions: v})
	no(t, err)
	past := m.Dir() + "/" + VersionsDir
	for range 2 {
		list, err := os.ReadDir(past)
		if err != nil || len(list) != 1 || list[0].Name() != "monday" || !list[0].IsDir() {
			t.Fatalf("listed %v, %v", list, err)
		}
	}
	text, err := os.ReadFile(past + "/monday/d/a")
	if err != nil || string(text) != "old" {
		t.Errorf("read %q, %v", text, err)
	}
	if list, err := os.ReadDir(past + "/monday/d"); err != nil || len(list) != 1 {
		t.Errorf("listed %v, %v", list, err)
	}
	if _, err := os.Stat(past + "/tuesday"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a version that is not there: %v", err)
	}
	if err := os.Mkdir(past+"/x", 0o755); err == nil {
		t.Error("made a directory among the versions")
	}
	if err := os.Rename(past+"/monday/d/a", m.Dir()+"/b"); !errors.Is(err, syscall.EXDEV) {
		t.Errorf("moved out of a version: %v", err)
	}
	if list, err := os.ReadDir(m.Dir()); err != nil || len(list) != 1 {
		t.Errorf("the root has %v, %v", list, err)
	}
	no(t, m.Unmount(false))
	if opened != 0 {
		t.Errorf("%d versions stay open", opened)
	}
}
