package offsite_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// withSmallSite runs a test with a server that keeps 16 transient media open, and has so many closed volumes.
func withSmallSite(t *testing.T, volumes int, body func(t *testing.T, s *site, names []string)) {
	tiertest.Standard(t)
	virtualtest.Run(t, func(t *testing.T) {
		s := newSite(t, t.TempDir(), "--memory=320M")
		names := make([]string, volumes)
		for i := range names {
			names[i] = fmt.Sprintf("v%03d", i)
			s.create(names[i], 8192)
		}
		body(t, s, names)
	})
}

// peakOpen returns how many media were open at most while fn ran.
func (s *site) peakOpen(fn func()) (peak int) {
	done := make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for range retry.Every(s.t.Context(), 5*time.Millisecond) {
			peak = max(peak, len(s.Media().Handles()))
			select {
			case <-done:
				return
			default:
			}
		}
	})
	fn()
	close(done)
	watcher.Wait()
	return peak
}

// awaitRun waits until the rule "all" has copied a version of each medium that is newer than a time.
func (s *site) awaitRun(after time.Time) {
	clienttest.Eventually(s.t, "the rule's copies", func() bool {
		st := s.cat.State()
		for _, c := range st.RemoteCopies.All() {
			if c.Last.Time.Before(after) {
				return false
			}
		}
		return st.RemoteCopies.Len() > 0 && st.RemoteJobs.Len() == 0
	})
	if failure := s.cat.State().RemoteRules["all"].State.Error; failure != "" {
		s.t.Fatal(failure)
	}
}

func (s *site) splitEvents() (texts []string) {
	time.Sleep(time.Second) // Events are recorded in the background.
	events, _, err := s.cat.Events(s.t.Context(), "")
	s.ok(nil, err)
	for _, e := range events {
		if strings.Contains(e.Text, " split: ") {
			texts = append(texts, e.Text)
		}
	}
	return texts
}

func TestRuleOverManyMedia(t *testing.T) {
	withSmallSite(t, 30, func(t *testing.T, s *site, names []string) {
		_, release := clienttest.Hold(t, s, names[0])
		defer release()
		s.write(names[1], 0, 4096)
		first := s.sum(names[1])
		clienttest.CloseUnused(t, s, s.record(names[1]).ID)
		begun := time.Now()
		peak := s.peakOpen(func() {
			s.ok(s.api.Remotes.SetRemoteRule(t.Context(), &atollv1.SetRemoteRuleRequest{Name: "all", Remote: "vault", All: true, Keep: "daily=2"}))
			s.awaitRun(begun)
		})
		head, err := s.cat.Head(t.Context(), s.record(names[2]).ID)
		if peak > 6 || head.Epoch != 1 {
			t.Errorf("the first run had %d media open, and opened one %d times: %v", peak, head.Epoch, err)
		}

		between := time.Now()
		s.write(names[1], 0, 4096)
		peak = s.peakOpen(func() {
			s.ok(s.api.Remotes.UpdateRemoteRule(t.Context(), &atollv1.UpdateRemoteRuleRequest{Name: "all", Run: true}))
			s.awaitRun(between)
		})
		if split := s.splitEvents(); peak > s.Media().MaxTransient()+6 || len(split) > 0 {
			t.Errorf("the second run had %d media open; events: %q", peak, split)
		}

		fresh := newSite(t, s.store, "--memory=320M")
		future := &atollv1.RestoreFromRemoteRequest{Remote: "vault", Live: true, At: timestamppb.New(time.Now().Add(time.Hour))}
		if _, err := fresh.api.Remotes.RestoreFromRemote(t.Context(), future); !strings.Contains(fmt.Sprint(err), "in the future") {
			t.Errorf("a restore as of the future: %v", err)
		}
		fresh.finish(fresh.api.Remotes.RestoreFromRemote(t.Context(), &atollv1.RestoreFromRemoteRequest{Remote: "vault", Live: true, At: timestamppb.New(between)}))
		if open := len(fresh.Media().Handles()); open > fresh.Media().MaxTransient()+4 {
			t.Errorf("the restore has left %d media open", open)
		}
		if fresh.sum(names[1]) != first {
			t.Error("the restore has not taken the first group")
		}
	})
}

// A medium that changes after its version takes another. If that keeps happening, the snapshot is split.
func TestLargeSnapshotFollowsChanges(t *testing.T) {
	if !virtualtest.Available() {
		t.Skip("the changes are timed by the virtual clock")
	}
	t.Run("one instant", func(t *testing.T) { changeDuringSnapshot(t, 3, false) })
	t.Run("split", func(t *testing.T) { changeDuringSnapshot(t, 4, true) })
}

// changeDuringSnapshot changes media one after another, each while the snapshot waits to open the one before.
func changeDuringSnapshot(t *testing.T, changes int, split bool) {
	withSmallSite(t, 20, func(t *testing.T, s *site, names []string) {
		var media []catalog.Medium
		for _, name := range names {
			media = append(media, s.record(name))
		}
		resume := s.Media().DelayOpening(media[len(media)-1].ID)
		var writer sync.WaitGroup
		writer.Go(func() {
			for _, rec := range media[:changes] {
				time.Sleep(3 * time.Second)
				s.write(rec.Name, 0, 4096)
				clienttest.CloseUnused(t, s, rec.ID)
				next := s.Media().DelayOpening(rec.ID)
				resume()
				resume = next
			}
			time.Sleep(3 * time.Second)
			resume()
		})
		versions, errs := s.Control().Manage.Versions.SnapshotAvailable(t.Context(), media, "for a test", nil)
		writer.Wait()
		s.ok(nil, errors.Join(errs...))
		for i, v := range versions[:changes+1] {
			list, err := s.api.Versions.ListVersions(t.Context(), &atollv1.ListVersionsRequest{Name: v.Medium})
			if hasChange := v.UsedBytes > 0; hasChange != (i < 3) || len(list.GetVersions()) != 1 {
				t.Errorf("medium %d has got %v, and keeps %v: %v", i, v, list, err)
			}
		}
		group := mediaset.CopyGroup("all", len(media), versions)
		if events := s.splitEvents(); (group.ID == "") != split || (len(events) > 0) != split {
			t.Errorf("group %+v, events %q", group, events)
		}
	})
}

// snapshot takes versions of media as a rule does.
func (s *site) snapshot(ctx context.Context, names []string) ([]*atollv1.Version, []error) {
	var media []catalog.Medium
	for _, name := range names {
		media = append(media, s.record(name))
	}
	return s.Control().Manage.Versions.SnapshotAvailable(ctx, media, "for a test", nil)
}

// If one of the two media in use takes no version, the others still form a group.
func TestLargeSnapshotWithFailingMedium(t *testing.T) {
	withSmallSite(t, 20, func(t *testing.T, s *site, names []string) {
		for _, name := range names[:2] {
			_, release := clienttest.Hold(t, s, name)
			defer release()
		}
		media := []catalog.Medium{s.record(names[0])}
		media[0].Name = "gone"
		for _, name := range names[1:] {
			media = append(media, s.record(name))
		}
		versions, errs := s.Control().Manage.Versions.SnapshotAvailable(t.Context(), media, "for a test", nil)
		s.ok(nil, errors.Join(errs[1:]...))
		group := mediaset.CopyGroup("all", len(media), versions)
		if events := s.splitEvents(); errs[0] == nil || group.ID == "" || len(events) > 0 {
			t.Errorf("group %+v, events %q, error %v", group, events, errs[0])
		}
	})
}

// Media in use that cannot pause together form no group.
func TestLargeSnapshotOfSeveralInstants(t *testing.T) {
	withSmallSite(t, 20, func(t *testing.T, s *site, names []string) {
		_, release := clienttest.Hold(t, s, names[0])
		defer release()
		versions, errs := s.snapshot(t.Context(), append(names, names[0])) // One call cannot name a medium twice.
		s.ok(nil, errors.Join(errs...))
		if group := mediaset.CopyGroup("all", len(versions), versions); group.ID != "" {
			t.Errorf("they form the group %+v", group)
		}
	})
}

// A schedule does not wait for another large snapshot, because that would hold up all other schedules.
func TestScheduleDoesNotAwaitLargeSnapshot(t *testing.T) {
	withSmallSite(t, 20, func(t *testing.T, s *site, names []string) {
		control, ended := s.Control().Manage.Versions, make(chan struct{})
		resume := s.Media().DelayOpening(s.record(names[len(names)-1]).ID)
		go func() { s.snapshot(t.Context(), names); close(ended) }()
		clienttest.Eventually(t, "the first snapshot", control.TakesLargeSnapshot)
		time.Sleep(100 * time.Millisecond) // It takes its turn next.
		var media []catalog.Medium
		for _, name := range names {
			media = append(media, s.record(name))
		}
		if _, errs := control.SnapshotAvailable(t.Context(), media, "", map[string]string{"schedule": "daily"}); !errors.Is(errs[0], atoll.ErrBusy) {
			t.Errorf("the schedule got %v", errs[0])
		}
		resume()
		<-ended
	})
}

// A snapshot that fails as a whole leaves no versions.
func TestCancelledLargeSnapshot(t *testing.T) {
	withSmallSite(t, 20, func(t *testing.T, s *site, names []string) {
		resume := s.Media().DelayOpening(s.record(names[len(names)-1]).ID)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, errs := s.snapshot(ctx, names)
		resume()
		for i, name := range names {
			list, err := s.api.Versions.ListVersions(t.Context(), &atollv1.ListVersionsRequest{Name: name})
			if errs[i] == nil || err != nil || len(list.Versions) > 0 {
				t.Fatalf("after %v, %s has %v: %v", errs[i], name, list, err)
			}
		}
	})
}

// Neither the snapshot of a rule nor the deletion of its old versions makes another rule take versions again.
func TestLargeRulesDueTogether(t *testing.T) {
	if !virtualtest.Available() {
		t.Skip("the rules are timed by the virtual clock")
	}
	withSmallSite(t, 20, func(t *testing.T, s *site, names []string) {
		begun := time.Now()
		s.ok(s.api.Remotes.SetRemoteRule(t.Context(), &atollv1.SetRemoteRuleRequest{Name: "all", Remote: "vault", All: true, Keep: "daily=2"}))
		s.awaitRun(begun)

		// Each snapshot waits for its last medium. The second thus begins during the first, and outlasts its copies.
		s.create("wait", 8192)
		s.create("other", 8192)
		s.ok(s.api.Remotes.SetRemoteRule(t.Context(), &atollv1.SetRemoteRuleRequest{Name: "all", Remote: "vault", All: true, Exclude: []string{"other"}, Keep: "daily=2"}))
		first, second := s.Media().DelayOpening(s.record("wait").ID), s.Media().DelayOpening(s.record("other").ID)
		s.ok(s.api.Remotes.UpdateRemoteRule(t.Context(), &atollv1.UpdateRemoteRuleRequest{Name: "all", Run: true}))
		time.Sleep(3 * time.Second)
		time.AfterFunc(3*time.Second, first)
		time.AfterFunc(15*time.Second, second)
		versions, errs := s.snapshot(t.Context(), append(names, "other"))
		s.ok(nil, errors.Join(errs...))
		clienttest.Eventually(t, "the rule's copies", func() bool { return s.cat.State().RemoteJobs.Len() == 0 })
		for _, v := range versions[:len(names)] {
			list, err := s.api.Versions.ListVersions(t.Context(), &atollv1.ListVersionsRequest{Name: v.Medium})
			if v.Number != 3 || len(list.GetVersions()) != 2 || list.Versions[0].Number != 2 {
				t.Fatalf("%s has got version %d, and keeps %v: %v", v.Medium, v.Number, list, err)
			}
		}
	})
}

func TestSnapshotOfTooManyMedia(t *testing.T) {
	withSmallSite(t, 140, func(t *testing.T, s *site, names []string) {
		_, err := s.api.Versions.CreateVersion(t.Context(), &atollv1.CreateVersionRequest{Media: names})
		if clienttest.WantError(t, err, atoll.ErrTooLarge); len(s.Media().Handles()) > 1 {
			t.Errorf("the refusal has left %d media open", len(s.Media().Handles()))
		}
	})
}
