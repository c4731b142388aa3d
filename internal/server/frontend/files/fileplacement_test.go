package files_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// scribe writes and syncs one file after another on a mount.
type scribe struct {
	dir, prefix string
	wg          sync.WaitGroup
	end         chan struct{}
	stop        func()
	count       atomic.Int64
	synced      []int // to be read after stop, like the next
	failed      []error
}

func scribed(i int) []byte {
	p := make([]byte, 8<<(i%14)) // in the index, and in pages
	clienttest.FillRandom(p, i, 1)
	return p
}

func startScribe(dir, prefix string) *scribe {
	w := &scribe{dir: dir, prefix: prefix, end: make(chan struct{})}
	w.stop = sync.OnceFunc(func() { close(w.end); w.wg.Wait() })
	w.wg.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-w.end:
				return
			case <-time.After(5 * time.Millisecond):
			}
			if err := clienttest.WriteSynced(filepath.Join(dir, fmt.Sprint(prefix, i)), scribed(i)); err != nil {
				w.failed = append(w.failed, err)
			} else {
				w.synced = append(w.synced, i)
				w.count.Add(1)
			}
		}
	})
	return w
}

// goesOn waits until more files were written.
func (w *scribe) goesOn(t *testing.T) {
	t.Helper()
	n := w.count.Load()
	eventually(t, "files written", func() bool { return w.count.Load() > n+14 })
}

// verify stops it, and reads all that was synced from a mount.
func (w *scribe) verify(t *testing.T, dir string) {
	t.Helper()
	w.stop()
	for _, i := range w.synced {
		if got, err := os.ReadFile(filepath.Join(dir, fmt.Sprint(w.prefix, i))); err != nil || !bytes.Equal(got, scribed(i)) {
			t.Fatalf("file %s%d has %d bytes, %v", w.prefix, i, len(got), err)
		}
	}
}

// A program on a mount notices neither that the policy changes nor that a node is lost.
func TestFilePlacement(t *testing.T) {
	tiertest.Extended(t)
	needFUSE(t)
	t.Parallel()
	dir := mountPoint(t)
	s := servertest.Demo(t, 5, "--repair-after", "1s", "--evict-after", "1s")
	defer mustStop(t, s)
	b, ctx := s.Control(), t.Context()
	eventually(t, "nodes up", func() bool {
		active := 0
		for _, n := range s.Env().Catalog.State().Nodes {
			if n.State == catalog.NodeActive {
				active++
			}
		}
		return active == 5
	})
	makeFiles(t, s, "cold")
	mountFiles(t, s, "cold", "", dir)
	large := make([]byte, 16<<20)
	clienttest.FillRandom(large, 0, 2)
	if err := clienttest.WriteSynced(filepath.Join(dir, "large"), large); err != nil {
		t.Fatal(err)
	}
	w := startScribe(dir, "f")
	defer w.stop()
	readLarge := func() { // from the nodes, not from the kernel's cache
		t.Helper()
		f, err := os.OpenFile(filepath.Join(dir, "large"), os.O_RDONLY|syscall.O_DIRECT, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		got := make([]byte, len(large))
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, large) {
			t.Fatalf("the large file is wrong: %v", err)
		}
	}
	policy := func(to string, coded func(int64) bool) {
		t.Helper()
		if _, err := b.Volumes.SetSettings(ctx, &atollv1.SetSettingsRequest{Name: "cold", Redundancy: to}); err != nil {
			t.Fatal(err)
		}
		o, _ := clienttest.Handle(s, "cold") // what is in open segments would have to wait
		if err := errors.Join(o.Medium().Roll(ctx, catalog.Hot), o.Volume().Checkpoint(ctx), o.Medium().Roll(ctx, catalog.Bulk)); err != nil {
			t.Fatal(err)
		}
		eventually(t, "kept as "+to, func() bool {
			o.Volume().Reclaim()
			v, err := b.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "cold"})
			return err == nil && coded(v.GetCodedBytes())
		})
		w.goesOn(t)
		readLarge()
	}
	policy("ec=2+1", func(n int64) bool { return n >= int64(len(large)) })
	lost := clienttest.ShardNodes(t, s)[0]
	if _, err := client(t, s).Demo.Inject(ctx, &atollv1.InjectRequest{Node: uint32(lost), Fault: "kill"}); err != nil {
		t.Fatal(err)
	}
	readLarge()
	w.goesOn(t)
	eventually(t, "replaced", func() bool {
		n, moves := clienttest.MemberOf(s, lost)
		return n == 0 && moves == 0
	})
	if _, err := b.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: uint32(lost), State: "removed"}); err != nil {
		t.Fatal(err)
	}
	policy("replicas=3", func(n int64) bool { return n == 0 })
	if w.stop(); len(w.failed) > 0 {
		t.Errorf("%d writes failed, first %v", len(w.failed), w.failed[0])
	}
	unmountFiles(t, s, dir)
	clienttest.CreateVersion(t, client(t, s), "end", "cold")
	w.verify(t, mountFiles(t, s, "cold@end", "", dir)) // which has nothing in memory
	clienttest.CheckMedia(t, s, "cold")
}

// The owner of a file system loses it without a word while programs write on its mount and on
// another server's. Both mounts come back, with all that was synced.
func TestMountsAfterTakeover(t *testing.T) {
	tiertest.Extended(t)
	needFUSE(t)
	t.Parallel()
	near, far := mountPoint(t), mountPoint(t)
	first, second := servertest.Pair(t)
	makeFiles(t, first, "photos")
	mountFiles(t, second, "photos", "", near)
	mountFiles(t, first, "photos", "", far)
	if !clienttest.IsOpen(second, "photos") {
		t.Fatal("the second server has not opened it")
	}
	writers := []*scribe{startScribe(near, "near"), startScribe(far, "far")}
	for _, w := range writers {
		defer w.stop()
		w.goesOn(t)
	}
	defer knock(t, near)()
	defer knock(t, far)()
	clienttest.TakeOver(t, first, "photos")
	if err := first.Env().Catalog.EndSession(t.Context(), second.Env().Session().ID()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "served by the first", func() bool {
		return clienttest.IsOpen(first, "photos") && !clienttest.IsOpen(second, "photos")
	})
	for _, w := range writers {
		w.goesOn(t)
	}
	writers[0].verify(t, far)
	writers[1].verify(t, near)
	clienttest.CheckMedia(t, first, "photos")
}

// Versions that a schedule has made and directories are mounted by themselves; and the file
// system is checked when the server has stopped.
func TestMountsOfVersionsAndDirectories(t *testing.T) {
	tiertest.Extended(t)
	needFUSE(t)
	t.Parallel()
	whole, part, old, oldPart := mountPoint(t), mountPoint(t), mountPoint(t), mountPoint(t)
	cfg := testConfig(t, testDir(t))
	s := start(t, cfg, server.Options{})
	b, ctx := s.Control(), t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	makeFiles(t, s, "photos")
	mountFiles(t, s, "photos", "", whole)
	must(os.Mkdir(whole+"/2024", 0o755))
	mountFiles(t, s, "photos", "/2024", part)
	must(os.WriteFile(part+"/f", []byte("monday"), 0o644)) // and not synced
	must(os.WriteFile(whole+"/pages", bytes.Repeat([]byte{7}, 64<<10), 0o644))
	eventually(t, "leading", func() bool { return s.Env().Catalog.State().Leaders["controller"] == s.Env().Session().ID() })
	_, err := b.Versions.SetSchedule(ctx, &atollv1.SetScheduleRequest{Name: "photos", Schedule: "yearly=5"})
	must(err)
	var version string
	eventually(t, "a scheduled version", func() bool {
		l, err := b.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "photos"})
		must(err)
		for _, v := range l.Versions {
			version = fmt.Sprint("photos@", v.Number)
		}
		return version != ""
	})
	must(os.WriteFile(whole+"/2024/f", []byte("tuesday"), 0o644))
	mountFiles(t, s, version, "", old)
	mountFiles(t, s, version, "2024", oldPart)
	for name, want := range map[string]string{part + "/f": "tuesday", old + "/2024/f": "monday", oldPart + "/f": "monday"} {
		if got, err := os.ReadFile(name); err != nil || string(got) != want {
			t.Errorf("%s has %q, %v; want %s", name, got, err, want)
		}
	}
	if list, err := os.ReadDir(oldPart); err != nil || len(list) != 1 {
		t.Errorf("the directory of the version has %v, %v", list, err)
	}
	if err := os.WriteFile(old+"/new", nil, 0o644); !errors.Is(err, syscall.EROFS) {
		t.Errorf("a file is made in a version: %v", err)
	}
	for path, kind := range map[string]error{"none": atoll.ErrNotExist, "2024/f": atoll.ErrInvalid} {
		_, err := b.Mounts.Mount(ctx, &atollv1.MountRequest{Name: "photos", Path: path, Dir: mountPoint(t)})
		clienttest.WantError(t, err, kind)
	}
	_, err = b.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: version})
	must(err)
	shows(t, whole, "2024/f", "monday")
	shows(t, part, "f", "monday")
	shows(t, oldPart, "f", "monday")
	mustStop(t, s)

	check := func() (out *atollv1.CheckVolumeResponse) {
		must(server.CheckOffline(ctx, cfg, server.Options{Log: clienttest.Log(t), Version: "test"}, []string{"photos"}, true, func(_ string, r *atollv1.CheckVolumeResponse, err error) {
			must(err)
			out = r
		}))
		return out
	}
	if r := check(); r.GetBlocks() < 16 || len(r.Problems)+len(r.Unchecked) > 0 {
		t.Errorf("check: %v", r)
	}
	for _, disk := range []string{"1", "2", "3"} {
		clienttest.DamageDisk(t, filepath.Join(cfg.Data, "disks", disk))
	}
	if r := check(); len(r.GetProblems()) == 0 {
		t.Errorf("check after damage to all copies: %v", r)
	}
}
