package server

import (
	"bytes"
	"errors"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A primary runs on while the only controller is restored. The backup has the primary's epoch, but an older head.
// Nothing that the primary has acknowledged is lost, and it does not serve beside the next primary.
func TestPrimaryOutlivesRestore(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	const size = 6
	cfg, ctx := hostConfig(t, "a", "--roles", "controller,gateway"), t.Context()
	lost := start(t, cfg, Options{})
	survivor := start(t, hostConfig(t, "b", "--roles", "node,gateway", "--join", cfg.Listen, "--token", token(t, lost, 0)), Options{})
	eventually(t, "nodes up", func() bool { return survivor.control.Manage.Policies.ActiveNodes() == 3 })
	_, err := survivor.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "disk", SizeBytes: size << 20})
	clienttest.NoError(t, err)
	old := open(t, survivor, "disk")
	rec, err := survivor.cat.MediumByName(ctx, "disk")
	clienttest.NoError(t, err)
	handle, err := survivor.volumes.Acquire(ctx, rec)
	clienttest.NoError(t, err)
	var backup bytes.Buffer
	clienttest.NoError(t, survivor.membership.WriteBackup(ctx, &backup))
	noise(t, old, size, 1)
	_, err = survivor.control.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"disk"}})
	clienttest.NoError(t, err)
	noise(t, old, size, 2)
	clienttest.NoError(t, old.Flush(ctx))

	_ = lost.Stop()
	again := hostConfig(t, "a", "--roles", "controller,gateway", "--listen", cfg.Listen)
	_, err = Restore(ctx, again, Options{Log: testLog(t)}, &backup)
	clienttest.NoError(t, err)
	restored := start(t, again, Options{})
	eventually(t, "rejoined", func() bool { return restored.control.Manage.Policies.ActiveNodes() == 3 })
	_ = handle.Volume().Checkpoint(ctx) // With the backup's head, this would use a segment's ordinal again.

	eventually(t, "the version opens", func() bool {
		version, _, err := openExport(ctx, survivor, "disk@last")
		if errors.Is(err, atoll.ErrUnavailable) {
			return false
		}
		clienttest.NoError(t, err)
		defer export.Release(version)
		same(t, version, size, 1)
		return true
	})
	eventually(t, "reconciled", func() bool { return restored.cat.State().Restored == nil })
	next := open(t, restored, "disk")
	same(t, next, size, 2)
	if old.Read(ctx, make([]byte, 4096), 0) == nil {
		t.Error("the old primary still serves reads")
	}
	handle.Release()
	export.Release(old)
	export.Release(next)
	mustStop(t, restored)
}
