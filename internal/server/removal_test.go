package server

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// A call that opens a medium for a moment, as the console's pages do, does not fail its removal.
func TestRemovalBesideBriefUse(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testRemovalBesideBriefUse)
}

func testRemovalBesideBriefUse(t *testing.T) {
	s, ctx := start(t, testConfig(t, testDir(t)), Options{}), t.Context()
	for i := range 20 {
		name := fmt.Sprint("disk", i)
		create(t, s, name, "")
		export.Release(open(t, s, name))
		rec, err := naming.FindVolume(ctx, s.cat, name)
		want(t, err, nil)
		removing, removed := context.WithCancel(ctx)
		var user sync.WaitGroup
		user.Go(func() {
			for s.volumes.Has(rec.ID) && removing.Err() == nil {
				time.Sleep(50 * time.Microsecond)
			}
			if o, err := s.volumes.Acquire(ctx, rec); err == nil {
				t.Errorf("%s was opened during its removal", name)
				o.Release()
			}
		})
		if i%2 == 0 {
			_, err = s.control.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: name})
		} else {
			create(t, s, "new", "")
			_, err = s.control.Names.Rename(ctx, &atollv1.RenameRequest{From: "new", To: name, Replace: true})
		}
		removed()
		user.Wait()
		want(t, err, nil)
	}
}

// A medium in the trash may be open beside a live one of its name. A repeated series would fail
// the whole scrape.
func TestMetricsOfTrashedNamesake(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testMetricsOfTrashedNamesake)
}

func testMetricsOfTrashedNamesake(t *testing.T) {
	s, ctx := start(t, testConfig(t, testDir(t)), Options{}), t.Context()
	create(t, s, "disk", "")
	_, err := s.control.Trash.MoveToTrash(ctx, &atollv1.MoveToTrashRequest{Name: "disk"})
	want(t, err, nil)
	create(t, s, "disk", "")
	defer export.Release(open(t, s, "disk"))
	trash, err := s.cat.Trashed(ctx, 0, 0)
	want(t, err, nil)
	want(t, s.volumes.Borrow(ctx, trash[0], time.Minute, func(context.Context, *mediaset.Handle) error {
		_, err := s.Metrics().Gather()
		return err
	}), nil)
}
