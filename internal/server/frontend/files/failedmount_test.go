package files_test

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/server"
)

// brokenKernel calls a function in the middle of each mount, which then fails.
type brokenKernel struct {
	fuse.Kernel
	during func()
}

func (k *brokenKernel) Mount(string) fuse.Connection {
	k.during()
	return endedConnection{}
}

type endedConnection struct{ fuse.Connection }

func (endedConnection) Read([]byte) (int, error) { return 0, syscall.ENODEV }
func (endedConnection) Close() error             { return nil }
func (endedConnection) Unmount(int) error        { return nil }

func TestFailedMountIsNotRemembered(t *testing.T) {
	data, dir, kernel := testDir(t), t.TempDir(), &brokenKernel{}
	s := start(t, testConfig(t, data), server.Options{Machine: server.Machine{Kernel: kernel}})
	makeFiles(t, s, "photos")
	kernel.during = func() { // Like any other mount or unmount, this call writes the list.
		succeeds(t)(s.Control().Mounts.Mount(t.Context(), &atollv1.MountRequest{Dir: dir, Remount: true}))
	}
	if _, err := s.Control().Mounts.Mount(t.Context(), &atollv1.MountRequest{Name: "photos", Dir: dir}); err == nil {
		t.Fatal("the mount has succeeded")
	}
	list, err := os.ReadFile(filepath.Join(data, "mounts.json"))
	noError(t, err)
	if strings.Contains(string(list), dir) {
		t.Errorf("the next start would mount it: %s", list)
	}
}
