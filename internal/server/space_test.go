package server

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Garbage of a closed volume shows as reclaimable, and a writer of another volume gets it.
func TestWriterGetsSpaceOfClosedVolume(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testWriterGetsSpaceOfClosedVolume)
}

func testWriterGetsSpaceOfClosedVolume(t *testing.T) {
	s := start(t, testConfig(t, testDir(t), "--disk-limit", "96M"), Options{}) // Users get 72 MiB.
	defer mustStop(t, s)
	ctx := t.Context()
	for _, name := range []string{"closed", "writer"} {
		if _, err := client(t, s).Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 30}); err != nil {
			t.Fatal(err)
		}
	}
	dev := open(t, s, "closed")
	o, data := s.volumes.Handles()[0], bytes.Repeat([]byte{1}, 1<<20)
	for i := range int64(48) {
		if err := o.Volume().Write(ctx, nil, data, i<<20, true); err != nil {
			t.Fatal(err)
		}
	}
	for i := range int64(48) { // This discards 18 MiB, too little of each segment to start a compaction.
		if err := o.Volume().Discard(ctx, i<<20, 384<<10, false); err != nil {
			t.Fatal(err)
		}
	}
	export.Release(dev)
	o.CloseIdle(0)
	eventually(t, "the garbage is reported", func() bool { return s.cat.State().SpaceUse().Reclaimable >= 3*10<<20 })

	defer export.Release(open(t, s, "writer"))
	all := s.volumes.Handles() // Reclaim may have reopened the closed volume.
	vol, written := all[slices.IndexFunc(all, func(w *mediaset.Handle) bool { return w.ID() != o.ID() })].Volume(), int64(0)
	for ; ; written += 1 << 20 {
		if err := vol.Write(ctx, nil, data, written, true); errors.Is(err, atoll.ErrNoSpace) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	if written < 32<<20 {
		t.Errorf("%d MiB fit beside 30 MiB of live data; 24 do without reclaim", written>>20)
	}
}
