package server

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

// What is in the trash, and what was deleted but is needed by a clone, is checked
// by its id; it stays what it is, and can be restored.
func TestCheckGone(t *testing.T) {
	virtualtest.Run(t, testCheckGone)
}

func testCheckGone(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b, c, ctx := s.control, client(t, s), t.Context()
	for _, name := range []string{"parent", "trashed"} {
		create(t, s, name, "")
		dev := open(t, s, name)
		fill(t, dev, 4, true)
		export.Release(dev)
	}
	if _, err := b.Versions.CloneVersion(ctx, &atollv1.CloneVersionRequest{Source: "parent", Name: "clone"}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "parent", Now: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "trashed", Id: atoll.MediumID(1).String()}); !errors.Is(err, atoll.ErrConflict) {
		t.Errorf("deleting with another medium's id: %v", err)
	}
	gone, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "trashed"})
	if err != nil {
		t.Fatal(err)
	}
	st, err := b.Cluster.GetStatus(ctx, nil)
	if err != nil || len(st.Kept) != 1 {
		t.Fatalf("kept %v, %v", st.GetKept(), err)
	}
	for _, id := range []string{st.Kept[0].Id, gone.TrashId} {
		for range 2 {
			r, err := c.Volumes.CheckVolume(ctx, &atollv1.CheckVolumeRequest{Id: id, ReadAll: true})
			if err != nil || len(r.Problems) > 0 || r.CheckedBytes == 0 {
				t.Errorf("%s: %v, %v", id, r, err)
			}
		}
	}
	if l, err := b.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{}); err != nil || len(l.Entries) != 1 || l.Entries[0].Path != "trashed" {
		t.Errorf("in the trash: %v, %v", l, err)
	}
	if _, err := b.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Id: gone.TrashId}); err != nil {
		t.Fatal(err)
	}
	_, err = b.Volumes.CheckVolume(ctx, &atollv1.CheckVolumeRequest{Id: gone.TrashId})
	want(t, err, atoll.ErrNotExist)
	for _, name := range []string{"trashed", "clone"} {
		dev := open(t, s, name)
		verify(t, dev, 4)
		export.Release(dev)
		// Whoever takes care of deleted volumes may just have one open.
		eventually(t, "no deleted volume is open", func() bool {
			return !slices.ContainsFunc(s.volumes.Handles(), func(o *mediaset.Handle) bool { return strings.Contains(o.Name(), "(") })
		})
	}
}
