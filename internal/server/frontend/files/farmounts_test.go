package files_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/service"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Two servers mount one file system: both see what either writes, and when the one that
// had it open is gone the other has it.
func TestMountFromAnotherServer(t *testing.T) {
	tiertest.Standard(t)
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	first := servertest.New(t)
	join := []string{"--roles", "gateway", "--join", first.APIAddr(), "--token", clienttest.Token(t, first, 0)}
	second := servertest.New(t, join...)
	b := [2]*service.API{second.Control(), first.Control()} // the second has it open
	if _, err := b[1].Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "photos", Kind: "fs"}); err != nil {
		t.Fatal(err)
	}
	var dirs [2]string
	for i, b := range b {
		dirs[i] = t.TempDir()
		if _, err := b.Mounts.Mount(t.Context(), &atollv1.MountRequest{Name: "photos", Dir: dirs[i]}); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 6 {
		name, text := fmt.Sprint("f", i/2), fmt.Sprint("text ", i)
		if err := os.WriteFile(filepath.Join(dirs[i%2], name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(filepath.Join(dirs[1-i%2], name)); err != nil || string(got) != text {
			t.Fatalf("the other mount has %q (%v), want %q", got, err, text)
		}
	}
	if _, err := os.ReadDir(filepath.Join(dirs[1], ".versions")); err != nil {
		t.Fatal(err)
	}
	if _, err := b[0].Mounts.Unmount(t.Context(), &atollv1.UnmountRequest{Dir: dirs[0]}); err != nil {
		t.Fatal(err)
	}
	if err := second.Stop(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "mount taken over", func() bool {
		got, err := os.ReadFile(filepath.Join(dirs[1], "f2"))
		return err == nil && string(got) == "text 5"
	})
	if _, err := b[1].Mounts.Unmount(t.Context(), &atollv1.UnmountRequest{Dir: dirs[1]}); err != nil {
		t.Fatal(err)
	}
}
