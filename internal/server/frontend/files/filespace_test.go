package files_test

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/server/servertest"
)

// A mount shows at once what names of versions mean, and the room that the policy gives.
func TestMountFollowsMedium(t *testing.T) {
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and /dev/fuse")
	}
	b, ctx, dir := servertest.Demo(t, 3).Control(), t.Context(), t.TempDir()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(b.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "photos", Kind: "fs"}))
	must(b.Mounts.Mount(ctx, &atollv1.MountRequest{Name: "photos", Dir: dir}))
	for _, text := range []string{"first", "second"} {
		must(nil, os.WriteFile(dir+"/a", []byte(text), 0o644))
		must(b.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"photos"}, Name: "daily"}))
		for _, name := range []string{"last", "daily"} {
			if got, err := os.ReadFile(dir + "/.versions/" + name + "/a"); err != nil || string(got) != text {
				t.Errorf("version %s has %q, %v; want %q", name, got, err, text)
			}
		}
		must(b.Versions.DeleteVersion(ctx, &atollv1.DeleteVersionRequest{Name: "photos@daily"}))
		if _, err := os.Stat(dir + "/.versions/daily"); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("a version that was deleted: %v", err)
		}
	}
	var copies, coded unix.Statfs_t
	must(nil, unix.Statfs(dir, &copies))
	must(b.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: "photos", Redundancy: "ec=2+1"}))
	must(nil, unix.Statfs(dir, &coded))
	if times := float64(coded.Blocks) / float64(copies.Blocks); times < 1.9 || times > 2.1 {
		t.Errorf("room for %d pages in three copies, and for %d with ec=2+1", copies.Blocks, coded.Blocks)
	}
	must(b.Mounts.Unmount(ctx, &atollv1.UnmountRequest{Dir: dir}))
}
