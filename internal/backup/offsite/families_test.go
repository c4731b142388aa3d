package offsite_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const templateSize = 2 << 20

// withSites runs a test with two clusters that encrypt at rest and share a store.
func withSites(t *testing.T, body func(t *testing.T, old, fresh *site)) {
	tiertest.Standard(t)
	virtualtest.Run(t, func(t *testing.T) {
		store, key := t.TempDir(), clienttest.WriteKeys(t, filepath.Join(t.TempDir(), "keys"), "first")
		body(t, newSite(t, store, "--key-file", key), newSite(t, store, "--key-file", key))
	})
}

// createFamily creates "golden", clones "a" and "b" of two of its versions, and a clone "aa" of "a". All differ.
func (s *site) createFamily() {
	s.create("golden", templateSize)
	s.write("golden", 0, templateSize)
	for i, pair := range [][2]string{{"golden", "a"}, {"golden", "b"}, {"a", "aa"}} {
		s.clone(pair[0], pair[1])
		s.write(pair[0], int64(i)*8192, 4096)
		s.write(pair[1], int64(i)*8192+4096, 4096)
	}
	dev := clienttest.OpenVolume(s.t, s, "b")
	defer clienttest.Release(s, dev)
	s.ok(nil, dev.Zero(s.t.Context(), 1<<20, 8192, true, true))
}

// wantOnce checks that the store has, and a restore has read, little more than so many bytes.
func (s *site) wantOnce(size, read int64) {
	s.t.Helper()
	_, stored := s.packs()
	if max(stored, read) > size*5/4 {
		s.t.Errorf("%d bytes are stored and %d were read, for %d", stored, read, size)
	}
}

func TestFamilyIsStoredAndRestoredOnce(t *testing.T) {
	withSites(t, func(t *testing.T, old, fresh *site) {
		old.createFamily()
		old.ok(old.api.Versions.DeleteVersion(t.Context(), &atollv1.DeleteVersionRequest{Name: "golden@1"}))
		old.copy("aa", "golden", "a", "b")
		old.ok(old.Control().Volumes.ResizeVolume(t.Context(), &atollv1.ResizeVolumeRequest{Name: "b", SizeBytes: 2 * templateSize}))
		old.write("b", templateSize, 4096)
		old.copy("b")

		started, err := fresh.restore(1 << 20)
		for _, name := range []string{"a", "b"} { // A look at a waiting clone opens it.
			_, release := clienttest.Hold(t, fresh, name)
			release()
		}
		clienttest.CloseUnused(t, fresh, fresh.record("a").ID)
		_, read := fresh.finish(started, err)
		fresh.wantOnce(templateSize, read)
		fresh.wantVolumes(old, map[string]int{"golden": 0, "a": 1, "b": 1, "aa": 2})
		versions, err := fresh.api.Versions.ListVersions(t.Context(), &atollv1.ListVersionsRequest{Name: "b"})
		if len(versions.GetVersions()) != 1 || fresh.record("b").Parent.Medium != fresh.record("golden").ID {
			t.Errorf("b is a clone of %v, with the versions %v: %v", fresh.record("b").Parent, versions, err)
		}
		versions, err = fresh.api.Versions.ListVersions(t.Context(), &atollv1.ListVersionsRequest{Name: "golden"})
		if len(versions.GetVersions()) != 1 {
			t.Errorf("golden has the versions %v, not only the copied one: %v", versions, err)
		}
	})
}

func TestClonesOfPurgedParents(t *testing.T) {
	withSites(t, func(t *testing.T, old, fresh *site) {
		old.createFamily()
		old.purge("golden")
		old.purge("a")
		old.copy("aa", "b")
		fresh.finish(fresh.restore(0, "aa"))
		fresh.wantVolumes(old, map[string]int{"aa": 0})
		fresh.purge("aa")
		_, read := fresh.finish(fresh.restore(0))
		fresh.wantOnce(templateSize, read)
		fresh.wantVolumes(old, map[string]int{"b": 1, "aa": 2})
	})
}

func TestFlattenedCloneIsRestoredAlone(t *testing.T) {
	withSites(t, func(t *testing.T, old, fresh *site) {
		old.createFamily()
		old.copy("golden", "a", "b")
		h, release := clienttest.Hold(t, old, "b")
		old.ok(nil, h.Volume().Flatten(t.Context(), nil))
		release()
		old.copy("b")
		fresh.finish(fresh.restore(0))
		fresh.wantVolumes(old, map[string]int{"golden": 0, "a": 1, "b": 0})
	})
}

// A clone needs none of its parent's pages that it has overwritten.
func TestCloneOfDamagedOrigin(t *testing.T) {
	withSites(t, func(t *testing.T, old, fresh *site) {
		old.create("golden", templateSize)
		old.write("golden", 0, 4096)
		old.copy("golden")
		packs, _ := old.packs()
		old.clone("golden", "a", "b")
		old.write("a", 0, 4096)
		old.write("b", 0, 4096)
		old.copy("a", "b")
		old.ok(nil, os.Remove(packs[0]))
		notes, _ := fresh.finish(fresh.restore(0, "a", "b"))
		if !strings.Contains(notes, "restored in full") {
			t.Errorf("the notes are %q", notes)
		}
		fresh.wantVolumes(old, map[string]int{"a": 0, "b": 0})
	})
}

// block makes a pack unreadable in a way that is not damage.
func (s *site) block(pack string) (undo func()) {
	aside := filepath.Join(s.t.TempDir(), "pack")
	s.ok(nil, os.Rename(pack, aside))
	s.ok(nil, os.Symlink(pack, pack))
	return func() { s.ok(nil, os.Rename(aside, pack)) }
}

func TestRestoreOfClonesResumes(t *testing.T) {
	withSites(t, func(t *testing.T, old, fresh *site) {
		old.createFamily()
		old.copy("a", "b")
		packs, _ := old.packs()
		for _, pack := range packs {
			undo := old.block(pack)
			_, failures, _ := fresh.await(fresh.restore(0))
			if failures == "" {
				t.Fatalf("no restore needs %s", pack)
			}
			undo()
			fresh.finish(fresh.restore(0))
			fresh.wantVolumes(old, map[string]int{"a": 1, "b": 1})
			fresh.purge("a")
			fresh.purge("b")
		}
	})
}

func TestCloneResumesFromItsPosition(t *testing.T) {
	withSites(t, func(t *testing.T, old, fresh *site) {
		old.create("golden", 12<<20)
		old.write("golden", 11<<20, 4096)
		old.clone("golden", "a")
		old.write("a", 0, 9<<20)
		old.copy("golden", "a")
		packs, _ := old.packs()
		second := slices.IndexFunc(packs, func(path string) bool { return strings.HasSuffix(path, "/01") })
		undo := old.block(packs[second])
		fresh.await(fresh.restore(0))
		undo()
		notes, _ := fresh.finish(fresh.restore(0))
		if !strings.Contains(notes, "resumed after 8") {
			t.Errorf("the notes are %q", notes)
		}
		fresh.wantVolumes(old, map[string]int{"golden": 0, "a": 1})
	})
}

func TestClonedFileSystemsAndDatabases(t *testing.T) {
	withSites(t, func(t *testing.T, old, fresh *site) {
		clienttest.CreateUsers(t, old)
		clienttest.CreateUsers(t, fresh)
		old.ok(old.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "tree", Kind: string(catalog.KindFS)}))
		big, redis := string(old.noise(templateSize)), clienttest.DialRedis(t, old)
		clienttest.Send(t, old, "carol", "PUT", "/fs/tree:/big", big)
		redis.Want("+OK", "SET inherited yes")
		old.clone("tree", "tree1", "tree2")
		old.clone("db0", "db1")
		old.ok(old.Control().Names.SetQuota(t.Context(), &atollv1.SetQuotaRequest{Name: "tree1", Bytes: templateSize / 2}))
		clienttest.Send(t, old, "carol", "PUT", "/fs/tree1:/own", "own")
		redis.Want("+OK", "SELECT 1")
		redis.Want("+OK", "SET own yes")
		names := []string{"db0", "db1", "tree1", "tree2"}
		old.copy(names...)

		_, read := fresh.finish(fresh.restore(0, names...))
		fresh.wantOnce(templateSize, read)
		clienttest.Send(t, fresh, "carol", "PUT", "/fs/tree1:/new", "within the quota")
		for path, want := range map[string]string{"tree1:/big": big, "tree2:/big": big, "tree1:/own": "own", "tree1:/new": "within the quota"} {
			status, got := clienttest.Send(t, fresh, "carol", "GET", "/fs/"+path, "")
			if got != want {
				t.Errorf("%s: %d, %.80q", path, status, got)
			}
		}
		redis = clienttest.DialRedis(t, fresh)
		redis.Want(":1", "EXISTS inherited own")
		redis.Want("+OK", "SELECT 1")
		redis.Want(":2", "EXISTS inherited own")
		if fresh.record("db1").Parent == nil {
			t.Error("db1 is not a clone")
		}
		clienttest.CheckMedia(t, fresh, names...)
	})
}
