package server

import (
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/maintenance"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A medium with a protected version can go to the trash, but nothing purges it.
func TestProtectedVersionKeepsItsMedium(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testProtectedVersionKeepsItsMedium)
}

func testProtectedVersionKeepsItsMedium(t *testing.T) {
	s := start(t, testConfig(t, testDir(t)), Options{})
	defer mustStop(t, s)
	b, ctx, must := s.control, t.Context(), clienttest.Succeeds(t)
	protected := []string{"removed", "replaced", "unchecked"}
	for _, name := range append(protected, "plain") {
		create(t, s, name, "")
		must(b.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{name}, Name: "gold", Protected: name != "plain"}))
	}
	for _, dryRun := range []bool{false, true} {
		_, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "removed", Now: true, DryRun: dryRun})
		if want(t, err, atoll.ErrBusy); !strings.Contains(err.Error(), "gold") {
			t.Errorf("the refusal names no version: %v", err)
		}
	}
	removed, err := b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "removed"})
	if err != nil || removed.Expires != nil {
		t.Fatalf("%v, %v", removed, err)
	}
	must(b.Names.Rename(ctx, &atollv1.RenameRequest{From: "plain", To: "replaced", Replace: true}))
	must(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "replaced"}))
	id := clienttest.MediumID(t, s, "unchecked") // An older server moves it to the trash.
	eventually(t, "it is closed", func() bool { return clienttest.CloseUnused(t, s, id) })
	rec, err := s.cat.Medium(ctx, id)
	must(nil, err)
	must(s.cat.TrashMedium(ctx, rec, catalog.Trash{Expires: time.Now()}))

	for _, trashID := range []string{removed.TrashId, id.String()} {
		want(t, errorOf(b.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: trashID})), atoll.ErrBusy)
	}
	purged, err := b.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true})
	if err != nil || purged.Removed != 1 || purged.Protected != 3 {
		t.Errorf("emptying the trash: %v, %v", purged, err)
	}
	var expiry maintenance.TrashExpiry
	for day := range 3 {
		must(nil, s.worker.ExpireTrash(ctx, time.Now().AddDate(0, 0, 2+day), &expiry))
	}
	for _, name := range protected {
		must(b.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Path: name}))
		must(b.Versions.UpdateVersion(ctx, &atollv1.UpdateVersionRequest{Name: name + "@gold", Protected: new(false)}))
		must(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true}))
	}
}

// Protection holds while the manifest's disks are down, and ends when they are declared lost.
func TestProtectionOutlastsAnOutage(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testProtectionOutlastsAnOutage)
}

func testProtectionOutlastsAnOutage(t *testing.T) {
	s, ctx, must := codedServer(t, 6), t.Context(), clienttest.Succeeds(t)
	b := s.control
	create(t, s, "v", "")
	must(b.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"v"}, Protected: true}))
	id := clienttest.MediumID(t, s, "v")
	eventually(t, "it is closed", func() bool { return clienttest.CloseUnused(t, s, id) })
	head, err := s.cat.Head(ctx, id)
	must(nil, err)
	holders := s.cat.State().CopysetOf(head.Manifest.Seg).Nodes
	killNodes(t, s, holders...)

	want(t, errorOf(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "v", Now: true})), mediaset.ErrProtectionUnknown)
	must(b.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: "v"}))
	var expiry maintenance.TrashExpiry
	for day := range 3 {
		err = s.worker.ExpireTrash(ctx, time.Now().AddDate(0, 0, 2+day), &expiry)
	}
	want(t, err, mediaset.ErrProtectionUnknown)
	for _, node := range holders {
		want(t, errorOf(b.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{All: true})), mediaset.ErrProtectionUnknown)
		must(b.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: uint32(node), State: "removed", Lost: true}))
	}
	must(b.Trash.PurgeTrash(ctx, &atollv1.PurgeTrashRequest{Id: id.String()}))
}
