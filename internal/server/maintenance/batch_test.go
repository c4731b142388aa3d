package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
)

// fakeVersions holds the versions of one medium.
type fakeVersions struct {
	made    []*atollv1.Version
	deleted int
	locks   []string // UpdateVersion was called with these names, and has failed.
	ids     []string // Updates and deletions have named these media.
	during  func()   // This runs while a version is made.
}

func (f *fakeVersions) SnapshotAvailable(_ context.Context, _ []catalog.Medium, _ string, props map[string]string) ([]*atollv1.Version, []error) {
	f.during()
	f.made = append(f.made, &atollv1.Version{Number: uint64(len(f.made) + 1), Properties: props})
	return f.made[len(f.made)-1:], []error{nil}
}

func (f *fakeVersions) ListVersions(context.Context, *atollv1.ListVersionsRequest) (*atollv1.ListVersionsResponse, error) {
	return &atollv1.ListVersionsResponse{Versions: f.made}, nil
}

func (f *fakeVersions) UpdateVersion(_ context.Context, r *atollv1.UpdateVersionRequest) (*atollv1.Version, error) {
	f.locks, f.ids = append(f.locks, r.Name), append(f.ids, r.MediumId)
	return nil, atoll.ErrUnsupported
}

func (f *fakeVersions) DeleteVersion(_ context.Context, r *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error) {
	f.ids = append(f.ids, r.MediumId)
	f.deleted++
	return nil, nil
}

// A schedule that is set while it makes a version gets no second one for the period, and its
// former retention deletes nothing.
func TestScheduleSetDuringRun(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Error(err)
		}
	}
	for spec, wantDeleted := range map[string]int{"daily=1": 1, "daily=7": 0, "": 0} {
		ctx, store := t.Context(), kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		cat, err := catalog.Open(ctx, store.Client("a"), slog.New(slog.DiscardHandler))
		check(err)
		defer cat.Close()
		_, err = cat.Init(ctx, catalog.Cluster{Level: catalog.Level})
		check(err)
		m, err := cat.CreateMedium(ctx, catalog.Medium{Name: "disk", Kind: catalog.KindVolume, Size: 1 << 20})
		check(err)
		check(cat.SetSchedule(ctx, m.ID, "daily=1"))

		versions, now := &fakeVersions{during: func() {}}, time.Now().UTC()
		w := &Worker{cat: cat, opts: Options{Versions: versions}}
		check(w.RunSchedules(ctx, now.AddDate(0, 0, -1)))
		versions.during = func() { check(cat.SetSchedule(ctx, m.ID, spec)) }
		check(w.RunSchedules(ctx, now))
		check(w.RunSchedules(ctx, now))
		if len(versions.made) != 2 || versions.deleted != wantDeleted {
			t.Errorf("set to %q: %d versions made in two days, %d deleted", spec, len(versions.made), versions.deleted)
		}
	}
}

// The lock follows a medium that is renamed during its snapshot. While locks fail, the attempts are thinned.
func TestFailingLockOfSchedule(t *testing.T) {
	withLossCluster(t, func(t *testing.T, c lossCluster) {
		ctx, cat := t.Context(), c.owner.Catalog
		m := catalog.Medium{Name: "disk", Kind: catalog.KindVolume, Size: 1 << 20}
		asked := settings.Of(m)
		asked.Redundancy, asked.ScheduleLock = catalog.Policy{Replicas: 3}, time.Hour
		c.must(settings.Create(&m, asked, nil))
		m, err := cat.CreateMedium(ctx, m)
		c.must(err)
		c.must(cat.SetSchedule(ctx, m.ID, "daily=1"))
		versions := &fakeVersions{}
		versions.during = func() {
			if m.Name == "disk" {
				m, _, err = cat.RenameMedium(ctx, m, "renamed", catalog.RenameOptions{})
				c.must(err)
			}
		}
		w := &Worker{cat: cat, opts: Options{Versions: versions}}
		for range 3 {
			if err := w.RunSchedules(ctx, time.Now()); !errors.Is(err, atoll.ErrUnsupported) {
				t.Errorf("the schedule reports %v", err)
			}
			time.Sleep(2 * retrySchedule)
		}
		if !slices.Equal(versions.locks, []string{"renamed@1", "renamed@2", "renamed@3"}) || versions.deleted != 1 {
			t.Errorf("it has tried to lock %q, and deleted %d versions", versions.locks, versions.deleted)
		}
		if !slices.Equal(versions.ids, slices.Repeat([]string{m.ID.String()}, 4)) { // Another medium may have the name by then.
			t.Errorf("its requests name the media %q, want %v", versions.ids, m.ID)
		}
		versions.made[0].MediumId = (m.ID + 1).String()
		if err := w.thin(ctx, m, nil, time.Now()); !errors.Is(err, atoll.ErrConflict) || versions.deleted != 1 {
			t.Errorf("by another medium's list, it has deleted %d versions in all: %v", versions.deleted, err)
		}
	})
}

// A second version in a period, as after a retry or a schedule that was ended and set again, takes no slot.
func TestExtraVersionDisplacesNone(t *testing.T) {
	for hours, want := range map[[4]int][]uint64{
		{0, 24, 48, 72}: {2, 1},
		{0, 24, 30, 31}: {3},
		{0, 5, 24, 30}:  nil,
		{0, 5, 24, 48}:  {2, 1},
	} {
		var versions []*atollv1.Version
		for i, hour := range hours {
			props := map[string]string{medium.PropMadeBy: "daily", propDueAt: time.Date(2026, 1, 5, hour, 0, 0, 0, time.UTC).Format(time.RFC3339)}
			versions = append(versions, &atollv1.Version{Number: uint64(i + 1), Properties: props})
		}
		if got := surplus([]settings.Rule{{Name: "daily", Keep: 2}}, versions, clock.Reading{Now: time.Now().AddDate(100, 0, 0)}); !slices.Equal(got, want) {
			t.Errorf("hours %v: deletes %v, want %v", hours, got, want)
		}
	}
}
