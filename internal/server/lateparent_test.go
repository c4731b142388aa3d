package server

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A restore from a remote creates a clone before its parent has data, and a backup of the metadata may fall in between.
func TestBackupFromBeforeACloneGotItsParent(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testBackupFromBeforeACloneGotItsParent)
}

func testBackupFromBeforeACloneGotItsParent(t *testing.T) {
	const size = staleVolumeMiB << 20
	r, ctx := newRefillable(t), t.Context()
	cfg := r.config(1)
	s := r.start(cfg)
	createFilled(t, s, "parent", "")
	clienttest.CreateVersion(t, clienttest.API(t, s), "first", "parent")
	clienttest.Succeeds(t)(s.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "clone", SizeBytes: size}))
	backup, parent, clone := backUp(t, s), clienttest.MediumID(t, s, "parent"), clienttest.MediumID(t, s, "clone")
	clienttest.NoError(t, s.Media().AwaitVersions(ctx, parent))
	clienttest.WantError(t, s.cat.SetParent(ctx, parent, clone, 1, size), atoll.ErrInvalid)
	clienttest.NoError(t, s.cat.SetParent(ctx, clone, parent, 1, size))
	clienttest.CreateVersion(t, clienttest.API(t, s), "first", "clone")
	clienttest.Stop(t, s)

	r.refill(backup)
	s = r.start(cfg)
	awaitReconciled(t, s)
	wantFilled(t, s, "clone", 1)
	pins, err := s.cat.Pins(ctx, parent)
	if len(pins) != 1 {
		t.Errorf("the parent has the pins %v: %v", pins, err)
	}
}
