package offsite

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// setRule gives the vault's media to a rule.
func (v *vault) setRule(rule catalog.RemoteRule) {
	ctx := v.t.Context()
	v.ok(nil, v.cat.RemoveRemoteRule(ctx, rule.Name))
	v.ok(v.cat.AddRemoteRule(ctx, rule))
	v.ok(nil, AssignRules(ctx, v.cat))
}

// runAt stores a group of the rule "r", so many hours after monday.
func (v *vault) runAt(hour int, names ...string) {
	group := catalog.CopyGroup{Series: "r", ID: fmt.Sprint(hour), Time: monday.Add(time.Duration(hour) * time.Hour), Size: len(names)}
	for _, name := range names {
		meta, err := json.Marshal(Metadata{Format: metadataFormat, Name: name, Version: uint64(hour), Scheduled: true, Rule: "r", Member: group})
		v.ok(nil, err)
		d := remote.Description{Medium: v.source(name), Version: fmt.Sprint(hour), Time: group.Time, Metadata: meta}
		v.ok(v.store.Copy(v.t.Context(), ones(remote.PageSize), remote.CopyOptions{Description: d}))
	}
}

// A preview lists what retention then deletes, including what the changed rule's first run displaces.
func TestPreviewOfRetention(t *testing.T) {
	v := newVault(t, "a", "b")
	rule := catalog.RemoteRule{Name: "r", Remote: "vault", Keep: "daily=30"}
	v.setRule(rule)
	for _, hour := range []int{1, 24, 48} {
		v.runAt(hour, "a", "b")
	}
	list, err := v.store.ListingFor(t.Context(), v.cat)
	v.ok(nil, err)
	for _, c := range []struct {
		keep    string
		options catalog.RuleOptions
		want    string
	}{
		{keep: "daily=31"},
		{keep: "daily=3"},
		{keep: "daily=2", want: "a@1 b@1"},
		{keep: "daily=3", options: catalog.RuleOptions{At: "06:00"}, want: "a@1 b@1"},
		{keep: "daily=2", options: catalog.RuleOptions{Exclude: []string{"b"}}, want: "a@1"},
		{keep: "hourly=2", want: "a@1 a@24 b@1 b@24"},
	} {
		rule.Keep, rule.RuleOptions = c.keep, c.options
		got, err := list.ExpiringWithRule(t.Context(), v.cat, rule, monday.Add(60*time.Hour))
		if err != nil || labels(got) != c.want {
			t.Errorf("%s %+v: %q, want %q; %v", c.keep, c.options, labels(got), c.want, err)
		}
	}
	v.setRule(rule)
	v.runAt(60, "a", "b")
	v.ok(nil, v.retain("a", true, "a@48 a@60 b@48 b@60"))
	events := v.deletions.take(monday, false)
	if len(events) != 1 || !strings.Contains(events[0].Text, "4 copies") || !strings.Contains(events[0].Text, "b@24") {
		t.Errorf("events: %+v", events)
	}
}

func TestPreviewOfSchedules(t *testing.T) {
	var copies []Copy
	for day := range 3 {
		c := stored("m", "a", uint64(day+1), float64(24*day), "s")
		c.Medium = sourceName(atoll.UUID{}, 1)
		copies = append(copies, c)
	}
	st := &catalog.State{}
	st.RemoteCopies.Set(catalog.RemoteCopyKey{Medium: 1, Remote: "vault"}, catalog.RemoteCopy{Scheduled: true, Keep: "daily=3"})
	got, err := newListing("vault", copies, nil).ExpiringWithSchedules(st, map[atoll.MediumID]string{1: "daily=1"})
	if err != nil || labels(got) != "a@1 a@2" {
		t.Errorf("%q, %v", labels(got), err)
	}
}

// A medium's schedule makes an extra version when it gains a part, or is ended and set again.
func TestExtraVersionOfScheduleDisplacesNoCopy(t *testing.T) {
	for schedule, want := range map[string]string{"daily=7,weekly=4": "", "hourly=24": "a@2"} {
		copies := []Copy{stored("m", "a", 1, 0, "s"), stored("m", "a", 2, 24, "s"), stored("m", "a", 3, 33, "s")}
		for i := range copies {
			copies[i].Meta.Schedule = schedule
		}
		if got := labels(expired([]settings.Rule{{Name: "daily", Keep: 30}}, copies)); got != want {
			t.Errorf("%s: expired %q, want %q", schedule, got, want)
		}
	}
}

func TestReplacedScheduleDisplacesNoCopy(t *testing.T) {
	for _, schedule := range []string{"weekly=4", "hourly=24", "daily=7,hourly=24", ""} {
		copies := []Copy{stored("m", "a", 1, 0, "s"), stored("m", "a", 2, 24, "s"), stored("m", "a", 3, 33.5, "s")}
		copies[0].Meta.Schedule, copies[1].Meta.Schedule, copies[2].Meta.Schedule = "daily=7", "daily=7", schedule
		got := labels(expired([]settings.Rule{{Name: "daily", Keep: 30}}, copies))
		if got != "" {
			t.Errorf("%q: expired %q", schedule, got)
		}
	}
}

func TestCopiesOfDeletedMediaAgeOut(t *testing.T) {
	v, ctx := newVault(t, "live", "trashed", "purged"), t.Context()
	v.runAt(1, "live", "trashed", "purged")
	v.add(2, "purged") // This copy is not the rule's.
	v.ok(v.cat.TrashMedium(ctx, v.media["trashed"], catalog.Trash{}))
	v.ok(v.cat.TrashMedium(ctx, v.media["purged"], catalog.Trash{}))
	v.ok(v.cat.PurgeMedium(ctx, v.media["purged"].ID))
	list, err := v.store.ListingFor(ctx, v.cat)
	v.ok(nil, err)
	for i, h := range list.media {
		marked := Copy{Meta: Metadata{Name: h.Name, Version: 3, Rule: "r", ForMark: true}}
		list.media[i].copies = append(h.copies, marked)
	}
	for _, c := range []struct {
		limit, after time.Duration
		paused       bool
		want         string
	}{
		{limit: time.Hour, after: 59 * time.Minute},
		{limit: time.Hour, after: time.Hour, want: "purged@1 purged@3"},
		{limit: time.Hour, after: time.Hour, paused: true},
		{after: 9000 * time.Hour},
	} {
		rule := catalog.RemoteRule{Name: "r", Paused: c.paused, RuleOptions: catalog.RuleOptions{KeepDeleted: c.limit}}
		got, err := list.agedOut(ctx, v.cat, []catalog.RemoteRule{rule}, clock.Reading{Now: time.Now().Add(c.after)})
		if err != nil || labels(got) != c.want {
			t.Errorf("%+v: %q, %v", c, labels(got), err)
		}
	}
}

// A day of deletions for thousands of media takes few events, and they count every copy.
func TestDeletionEventsAreBounded(t *testing.T) {
	var d deletionLog
	var events []catalog.Event
	const seconds = 24 * 3600
	for i := range seconds {
		d.add("vault", []string{"a@1"})
		events = append(events, d.take(monday.Add(time.Duration(i)*time.Second), i == seconds-1)...)
	}
	total := 0
	for _, e := range events {
		n := 1
		_, _ = fmt.Sscanf(e.Text, "retention deleted %d copies", &n)
		total += n
	}
	if len(events) > 60 || total != seconds {
		t.Errorf("%d events count %d copies", len(events), total)
	}
}

func TestRuleIsDueAtItsTime(t *testing.T) {
	rule := catalog.RemoteRule{Name: "r", Keep: "daily=1", State: catalog.RuleState{Last: monday.Add(-time.Hour)}}
	rule.At, rule.TimeZone = "03:00", "Europe/Berlin"
	st := &catalog.State{RemoteRules: map[string]catalog.RemoteRule{"r": rule}}
	for after, want := range map[time.Duration]int{119 * time.Minute: 0, 2 * time.Hour: 1} {
		if got := len(dueRules(st, monday.Add(after))); got != want {
			t.Errorf("%v after midnight UTC: %d rules are due", after, got)
		}
	}
}
