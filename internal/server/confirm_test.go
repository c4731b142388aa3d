package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// wantLoss checks that a call was refused for a loss whose first item begins so.
func wantLoss(t *testing.T, err error, summary, item string) {
	t.Helper()
	loss, is := errors.AsType[*api.Loss](err)
	if !is || loss.Summary != summary || !strings.HasPrefix(strings.Join(loss.Items, "\n"), item) {
		t.Fatalf("got %v (%#v), want the loss %q of %s", err, loss, summary, item)
	}
}

func TestScheduleAsksBeforeItDeletes(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := start(t, testConfig(t, testDir(t)), Options{})
		defer mustStop(t, s)
		c, ctx, must := client(t, s), t.Context(), clienttest.Succeeds(t)
		create(t, s, "docs", "")
		to := func(schedule string) *atollv1.SetScheduleRequest {
			return &atollv1.SetScheduleRequest{Name: "docs", Schedule: schedule}
		}
		awaitVersions := func(numbers ...uint64) {
			t.Helper()
			eventually(t, "the schedule has run", func() bool {
				list, _ := c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: "docs"})
				return slices.EqualFunc(list.GetVersions(), numbers, func(v *atollv1.Version, n uint64) bool { return v.Number == n })
			})
		}
		lastMonth := map[string]string{"schedule": "daily", "schedule-time": time.Now().AddDate(0, 0, -20).Format(time.RFC3339)}
		must(c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"docs"}, Properties: lastMonth}))
		must(c.Versions.SetSchedule(ctx, to("every=240h:30")))
		awaitVersions(1, 2)
		must(c.Versions.SetSchedule(ctx, to("every=120h:60")))
		awaitVersions(1, 2, 3)

		wantLoss(t, errorOf(c.Versions.SetSchedule(ctx, to("every=120h:1"))), "permanently delete 2 versions", "docs@1 of ")
		if v, err := s.control.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: "docs"}); err != nil || v.Schedule != "every=120h:60" {
			t.Errorf("after the refusal: %v, %v", v, err)
		}
		must(c.Versions.SetSchedule(api.Confirmed(ctx), to("every=60h:1")))
		awaitVersions(2, 4) // Version 2 is the first of the present period.
	})
}

func TestRemoteRetentionAsksBeforeItDeletes(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := start(t, testConfig(t, testDir(t)), Options{})
		defer mustStop(t, s)
		c, ctx, must := client(t, s), t.Context(), clienttest.Succeeds(t)
		vault := &atollv1.AddRemoteRequest{Remote: &atollv1.Remote{Name: "vault", Address: t.TempDir(), Unencrypted: true}}
		must(c.Remotes.AddRemote(ctx, vault))
		create(t, s, "docs", "")
		keeping := func(keep string) *atollv1.SetRemoteRuleRequest {
			return &atollv1.SetRemoteRuleRequest{Name: "r", Remote: "vault", Paths: []string{"docs"}, Keep: keep}
		}
		awaitCopies := func(want func(versions []uint64) bool) {
			t.Helper()
			eventually(t, "the rule has run", func() bool {
				list, _ := c.Remotes.ListCopies(ctx, &atollv1.ListCopiesRequest{Remote: "vault"})
				var versions []uint64
				for _, c := range list.GetCopies() {
					versions = append(versions, c.Version)
				}
				return len(versions) > 0 && want(versions)
			})
		}
		must(c.Remotes.SetRemoteRule(ctx, keeping("yearly=9")))
		awaitCopies(func(versions []uint64) bool { return versions[0] == 1 })
		copied := time.Now()
		eventually(t, "the next minute", func() bool { return time.Now().Truncate(time.Minute).After(copied) })
		wantLoss(t, errorOf(c.Remotes.SetRemoteRule(ctx, keeping("every=1m:1"))), "permanently delete 1 copy", "docs@1 of ")

		t.Log("the remote is removed and added again, so that only the store knows the copy")
		must(c.Remotes.RemoveRemote(ctx, &atollv1.RemoveRemoteRequest{Name: "vault", Force: true}))
		must(c.Remotes.AddRemote(ctx, vault))
		wantLoss(t, errorOf(c.Remotes.SetRemoteRule(ctx, keeping("every=1m:1"))), "permanently delete 1 copy", "docs@1 of ")
		must(c.Remotes.SetRemoteRule(api.Confirmed(ctx), keeping("every=1m:1")))
		awaitCopies(func(versions []uint64) bool { return !slices.Contains(versions, 1) })
	})
}

func TestImportSavesAVersion(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := start(t, testConfig(t, testDir(t)), Options{})
		defer mustStop(t, s)
		c, ctx, must := client(t, s), t.Context(), clienttest.Succeeds(t)
		create(t, s, "disk", "writeback")
		overwrite := func(value byte) *atollv1.Version {
			im, err := c.Versions.BeginImport(ctx, &atollv1.BeginImportRequest{Name: "disk", Backup: true})
			must(nil, err)
			dev := open(t, s, im.Export)
			put(t, dev, 0, 4096, value)
			export.Release(dev)
			must(c.Versions.CommitImport(ctx, &atollv1.CommitImportRequest{Medium: "disk", ImportId: im.ImportId}))
			return im.Saved
		}
		if saved := overwrite(1); saved != nil {
			t.Errorf("an empty volume was saved as %v", saved)
		}
		dev := open(t, s, "disk")
		put(t, dev, 0, 4096, 2)
		export.Release(dev)
		saved := overwrite(3)
		must(c.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: fmt.Sprint("disk@", saved.GetNumber())}))
		dev = open(t, s, "disk")
		defer export.Release(dev)
		if got := at(t, dev, 0); got != 2 {
			t.Errorf("the saved version has %d, want 2", got)
		}
	})
}
