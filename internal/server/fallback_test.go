package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

func (r *damageRig) checkpoint(name string) {
	o, release := clienttest.Hold(r.t, r.Server, name)
	defer release()
	noError(r.t, o.Volume().Checkpoint(r.t.Context()))
}

// rest lets compaction do all that it wants to, closes the medium, and returns the segment with its manifest.
func (r *damageRig) rest(name string) atoll.SegmentID {
	o, release := clienttest.Hold(r.t, r.Server, name)
	eventually(r.t, "compaction ends", func() bool {
		o.Volume().Reclaim()
		return len(o.Medium().Victims(1)) == 0
	})
	release()
	return r.close(name).Manifest.Seg
}

func (r *damageRig) salvage(name string, dryRun bool) (losses string, err error) {
	done, err := r.control.Volumes.SalvageVolume(r.t.Context(), &atollv1.SalvageVolumeRequest{Name: name, DryRun: dryRun})
	return strings.Join(done.GetLosses(), "\n"), err
}

// mustFallBack salvages a medium after a dry run, which must change nothing.
func (r *damageRig) mustFallBack(name string) {
	r.t.Helper()
	for _, dryRun := range []bool{true, false} {
		want(r.t, errorOf(r.control.Volumes.GetVolume(r.t.Context(), &atollv1.GetVolumeRequest{Name: name, Open: true})), atoll.ErrCorrupt)
		losses, err := r.salvage(name, dryRun)
		if err != nil || !strings.Contains(losses, "its newest manifest") {
			r.t.Fatalf("salvage %s: %q, %v", name, losses, err)
		}
	}
}

func TestFallBackToEarlierManifest(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		create(t, r.Server, "disk", "writethrough")
		r.write("disk", 0, 9) // The first segment dies, so the log has no beginning.
		r.close("disk")
		var lost []atoll.SegmentID
		for i, label := range []string{"a", "b", "c"} {
			r.write("disk", i, byte(i+1))
			r.version("disk", label)
			c := r.redis(0)
			c.want("+OK", "SET key "+label)
			c.want("+OK", "QUIT")
			r.version("db0", label)
			lost = []atoll.SegmentID{r.rest("disk"), r.rest("db0")}
		}
		r.write("disk", 3, 4)
		r.whileStopped(func() {
			for _, seg := range lost {
				r.remove(seg)
			}
		})
		r.mustFallBack("disk")
		r.mustFallBack("db0")
		r.whileStopped(func() {})
		for name, digits := range map[string]string{"disk": "1234", "disk@a": "1000", "disk@b": "1200", "disk@c": "1230"} {
			r.wantBlocks(name, digits)
		}
		r.redis(0).want("c", "GET key")
		is(t, "[a b c]")(fmt.Sprint(r.versions("db0")), nil)
		checkAll(t, r.Server, "disk", "db0")
	})
}

// The log has the creation of versions, but not their deletion.
func TestFallBackOverDeletedVersion(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		remove := func(name string, left int) {
			succeeds(t)(r.control.Versions.DeleteVersion(t.Context(), &atollv1.DeleteVersionRequest{Name: name}))
			o, release := clienttest.Hold(t, r.Server, "disk")
			defer release()
			eventually(t, name+" goes", func() bool { return len(o.Volume().Versions()) == left })
		}
		create(t, r.Server, "disk", "writethrough")
		r.write("disk", 0, 1)
		r.version("disk", "nightly")
		r.write("disk", 1, 2)
		remove("disk@nightly", 0)
		r.version("disk", "nightly")
		succeeds(t)(r.control.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: "disk@nightly", Name: "clone"}))
		r.write("disk", 0, 3)
		newest := r.close("disk").Manifest.Seg
		r.whileStopped(func() { r.remove(newest) })
		if losses, err := r.salvage("disk", true); !strings.Contains(losses, "clones of its latest versions (1)") {
			t.Errorf("the dry run says %q, %v", losses, err)
		}
		r.mustFallBack("disk")
		r.wantBlocks("disk@1", "1000")
		remove("disk@1", 1)
		r.wantBlocks("disk@nightly", "1200")
		r.wantBlocks("disk", "3200")
		checkAll(t, r.Server, "disk")
	})
}

// The newest whole manifest lies among data, which outlives the map that it refers to.
func TestFallBackPastLostMap(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		create(t, r.Server, "disk", "writethrough")
		r.write("disk", 0, 1)
		r.checkpoint("disk")
		firstMap := r.rest("disk")
		r.checkpoint("disk")
		r.write("disk", 1, 2)
		if r.rest("disk") == firstMap {
			t.Fatal("the second checkpoint has written no manifest")
		}
		r.write("disk", 2, 3)
		r.checkpoint("disk")
		newest := r.rest("disk")
		r.whileStopped(func() {
			r.remove(newest)
			if r.stored(firstMap) {
				r.remove(firstMap)
			}
		})
		r.mustFallBack("disk")
		r.wantBlocks("disk", "1230")
		checkAll(t, r.Server, "disk")
	})
}

func (r *damageRig) stored(seg atoll.SegmentID) bool {
	paths, err := filepath.Glob(filepath.Join(r.root, "disks", "*", "segments", seg.String()+".seg"))
	noError(r.t, err)
	return len(paths) > 0
}

// The log and the earlier manifests of a flattened clone need a parent that it no longer has.
func TestNoFallBackBeforeFlatten(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		create(t, r.Server, "disk", "writethrough")
		r.write("disk", 0, 1)
		r.version("disk", "a")
		succeeds(t)(r.control.Versions.CloneVersion(t.Context(), &atollv1.CloneVersionRequest{Source: "disk@a", Name: "clone"}))
		r.write("clone", 1, 2)
		r.checkpoint("clone")
		r.close("clone")
		o, release := clienttest.Hold(t, r.Server, "clone")
		noError(t, o.Volume().Flatten(t.Context(), nil))
		release()
		newest := r.close("clone").Manifest.Seg
		r.whileStopped(func() { r.remove(newest) })
		want(t, errorOf(r.salvage("clone", false)), atoll.ErrCorrupt)
		want(t, errorOf(r.blocks("clone")), atoll.ErrCorrupt)
	})
}

// A version's root is all that its segment still holds. Its loss costs that version, and no more.
func TestLostVersionRoot(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		create(t, r.Server, "disk", "writethrough")
		r.version("disk", "empty")
		o, release := clienttest.Hold(t, r.Server, "disk")
		root := o.Volume().Versions()[0].Root
		seg := atoll.SegmentID{Medium: o.ID(), Ordinal: root.Ordinal, Copyset: root.Copyset}
		release()
		r.whileStopped(func() {
			for _, path := range r.segmentFiles(seg.String()) {
				f, err := os.OpenFile(path, os.O_WRONLY, 0)
				noError(t, err)
				noError(t, errors.Join(errorOf(f.WriteAt([]byte("damage"), root.Block.Bytes())), f.Close()))
			}
		})
		r.write("disk", 0, 1)
		r.checkpoint("disk")
		r.whileStopped(func() { r.remove(seg) })
		r.wantBlocks("disk", "1000")
		want(t, errorOf(r.blocks("disk@empty")), atoll.ErrCorrupt)
	})
}

func TestCompactionGoesOnPastDamage(t *testing.T) {
	runWithDamage(t, func(t *testing.T, r *damageRig) {
		create(t, r.Server, "disk", "writethrough")
		var segments []atoll.SegmentID
		for i := range 3 { // Each round leaves one block of the one before.
			dev := open(t, r.Server, "disk")
			put(t, dev, int64(i)*atoll.BlockSize, 256<<10, byte(i+1))
			export.Release(dev)
			sealed := r.close("disk").Sealed
			segments = append(segments, sealed[len(sealed)-1].Seg)
		}
		r.whileStopped(func() { r.spoil(strings.Repeat("\x01", atoll.BlockSize)) })
		_, release := clienttest.Hold(t, r.Server, "disk")
		defer release()
		r.checkpoint("disk")
		eventually(t, "the second segment is compacted", func() bool { return !r.stored(segments[1]) })
		r.wantBlocks("disk", "?233")
	})
}
