package offsite

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

var monday = time.Date(2026, 1, 5, 0, 0, 0, 0, time.UTC)

// stored makes a copy that was taken so many hours after monday. Flags: s scheduled, d damaged.
func stored(source, name string, version uint64, hours float64, flags string) (c Copy) {
	c.ID, c.Medium = fmt.Sprintf("%s-%s%07d0", source, source, version), "cluster/"+source
	c.Version = fmt.Sprint(version)
	c.Time, c.Damaged = monday.Add(time.Duration(hours*float64(time.Hour))), strings.Contains(flags, "d")
	c.Meta = Metadata{Name: name, Version: version, Scheduled: strings.Contains(flags, "s")}
	return c
}

func labels(copies []Copy) string {
	var all []string
	for _, c := range copies {
		all = append(all, c.Label())
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func TestExpired(t *testing.T) {
	at := func(version uint64, hours float64, flags string) Copy { return stored("m", "a", version, hours, flags) }
	for _, c := range []struct {
		name, keep string
		copies     []Copy
		want       string
	}{
		{"the newest of each period", "hourly=2", []Copy{at(1, 0, "s"), at(2, 1, "s"), at(3, 1.5, "s"), at(4, 2, "s")}, "a@1 a@2"},
		{"any rule keeps", "hourly=1,daily=2", []Copy{at(1, 0, "s"), at(2, 23, "s"), at(3, 24, "s"), at(4, 25, "s")}, "a@1 a@3"},
		{"an outage deletes nothing", "daily=3", []Copy{at(1, 0, "s"), at(2, 24, "s"), at(3, 9000, "s")}, ""},
		{"copies by command stay, and count for nothing", "daily=1", []Copy{at(1, 0, ""), at(2, 24, "s"), at(3, 48, "")}, ""},
		{"a damaged copy replaces none", "daily=1", []Copy{at(1, 0, "s"), at(2, 24, "sd")}, ""},
		{"damaged copies keep their periods", "daily=2", []Copy{at(1, 0, "sd"), at(2, 24, "sd"), at(3, 48, "sd"), at(4, 49, "s")}, "a@1 a@3"},
		{"and take none from intact ones", "daily=2", []Copy{at(1, 0, "s"), at(2, 24, "sd"), at(3, 48, "s")}, ""},
		{"the clock went back", "daily=1", []Copy{at(1, 9000, "s"), at(2, 0, "s")}, "a@1"},
		{"a misdated copy replaces none", "daily=3", []Copy{at(1, 0, "s"), at(2, 24, "s"), at(3, 48, "s"), at(4, 1, "s")}, ""},
		{"two clocks alternate", "daily=3", []Copy{at(1, 0, "s"), at(2, 24, "s"), at(3, 900, "s"), at(4, 25, "s"), at(5, 901, "s")}, ""},
		{"a copy from the future expires", "daily=2", []Copy{at(1, 9000, "s"), at(2, 0, "s"), at(3, 24, "s")}, "a@1"},
		{"the oldest stays while periods are free", "daily=3", []Copy{at(1, 0, "s"), at(2, 1, "s"), at(3, 2, "s"), at(4, 24, "s")}, "a@2"},
		{"and no longer", "daily=2", []Copy{at(1, 0, "s"), at(2, 1, "s"), at(3, 24, "s")}, "a@1"},
		{"no rules", "", []Copy{at(1, 0, "s"), at(2, 24, "s")}, ""},
	} {
		rules, err := settings.ParseSchedule(c.keep)
		if err != nil {
			t.Fatal(err)
		}
		if got := labels(expired(rules, c.copies)); got != c.want {
			t.Errorf("%s: expired %q, want %q", c.name, got, c.want)
		}
	}
}

func unreadable(id string) Copy {
	c := Copy{Unreadable: atoll.ErrCorrupt}
	c.ID = id
	return c
}

func storedAs(id string, c Copy) Copy {
	c.ID = id
	return c
}

func chooserOf(copies ...Copy) Chooser {
	return Chooser{Listing: newListing("vault", copies, nil), Now: monday.Add(100 * time.Hour)}
}

func testChooser() Chooser {
	named := stored("x", "disk", 2, 2, "")
	named.Meta.VersionName = "monday"
	return Chooser{Listing: newListing("vault", []Copy{
		unreadable("unreadable"),
		stored("x", "disk", 1, 1, ""), named,
		stored("y", "disk", 1, 3, ""),
		stored("z", "before", 1, 1, ""), stored("z", "later", 2, 2, ""), stored("z", "later", 3, 3, "d"),
	}, map[string]label{
		"cluster/x": {Location: Location{Name: "disk", Deleted: true}, After: named.ID, Time: monday.Add(150 * time.Minute)},
		"cluster/z": {Location: Location{Name: "superseded"}, After: "z-z00000010"},
	})}
}

// wantChoice expects an ID or a kind of error.
func wantChoice(t *testing.T, ch Chooser, spec string, want any) {
	t.Helper()
	c, _, err := ch.One(spec)
	if kind, fails := want.(error); fails && !errors.Is(err, kind) || !fails && (err != nil || c.ID != want) {
		t.Errorf("%q: %s, %v; want %v", spec, c.ID, err, want)
	}
}

func TestChooseOne(t *testing.T) {
	for spec, want := range map[string]any{
		"disk": "y-y00000010", "disk@2": "x-x00000020", "disk@monday": "x-x00000020", "before": "z-z00000010", "x-x00000010": "x-x00000010",
		"y0000001": "y-y00000010", "cluster/x": "x-x00000020", "cluster/x@1": "x-x00000010", "later@1": "z-z00000010",
		"y000": atoll.ErrNotExist, "disk@1": atoll.ErrInvalid, "disk@": atoll.ErrNotExist, "disk@9": atoll.ErrNotExist, "": atoll.ErrNotExist,
		"later": atoll.ErrCorrupt, "unreadable": atoll.ErrCorrupt, "superseded": atoll.ErrNotExist,
	} {
		wantChoice(t, testChooser(), spec, want)
	}
}

func TestChooseWithinAMedium(t *testing.T) {
	first, second := stored("m", "a", 1, 1, ""), stored("m", "a", 2, 2, "")
	recovered := storedAs("m-next", stored("m", "a", 1, 3, "")) // A forced recovery has reused the number.
	recovered.Version = "1/later"
	wantChoice(t, chooserOf(first, storedAs("m-next", first)), "a@1", "m-next")
	wantChoice(t, chooserOf(first, storedAs("m-next", stored("m", "a", 1, 1, "d"))), "a@1", first.ID)
	wantChoice(t, chooserOf(second, storedAs("m-next", first)), "a", second.ID)
	wantChoice(t, chooserOf(first, second, recovered), "a", "m-next")
	wantChoice(t, chooserOf(first, second, recovered), "a@1", atoll.ErrInvalid)
	wantChoice(t, chooserOf(first, unreadable("m-next")), "a", atoll.ErrCorrupt)
}

func TestChooseAt(t *testing.T) {
	at := func(ch Chooser, hours time.Duration) Chooser {
		ch.At = monday.Add(hours * time.Hour)
		return ch
	}
	wantChoice(t, at(testChooser(), 2), "disk", "x-x00000020")
	wantChoice(t, at(testChooser(), 3), "disk", "y-y00000010")
	wantChoice(t, at(chooserOf(stored("m", "a", 1, 720, ""), stored("m", "a", 2, 2, "")), 3), "a", "m-m00000020")
	wantChoice(t, at(chooserOf(stored("m", "a", 1, 5, ""), stored("m", "a", 2, -720, "")), 3), "a", atoll.ErrInvalid)
	early := at(chooserOf(stored("m", "a", 1, 1, ""), unreadable("m-next")), 0)
	_, _, one := early.One("a")
	_, all := early.All()
	for _, err := range []error{one, all} {
		if !errors.Is(err, atoll.ErrNotExist) || !strings.Contains(err.Error(), "a@1, from 2026-01-05T01:00:00Z") {
			t.Errorf("before the oldest copy: %v", err)
		}
	}
}

func TestChooseAll(t *testing.T) {
	p, err := testChooser().All()
	if err != nil || labels(p.Copies) != "disk@1 later@2" || p.Copies[0].Medium != "cluster/y" {
		t.Errorf("chose %+v: %v", p.Copies, err)
	}
	missing := fmt.Sprint(p.Missing)
	if len(p.Notes) != 1 || len(p.Missing) != 2 || !strings.Contains(missing, "unreadable") || !strings.Contains(missing, "later@3 is damaged") {
		t.Errorf("notes %q, missing %s", p.Notes, missing)
	}
}

// Without labels, as in a store of release 0.2.0, a renamed medium looks like a replaced one.
func TestSameNameWithoutLabels(t *testing.T) {
	ch := chooserOf(stored("x", "disk", 1, 1, ""), stored("y", "disk", 1, 2, ""))
	wantChoice(t, ch, "disk", atoll.ErrInvalid)
	if p, err := ch.All(); err != nil || len(p.Copies) != 0 || len(p.Missing) != 2 {
		t.Errorf("plan %+v: %v", p, err)
	}
}

func TestToForget(t *testing.T) {
	ours, theirs := stored("x", "db0", 1, 1, ""), stored("y", "db0", 1, 2, "")
	theirs.Medium = "other/y"
	for _, c := range []struct {
		copies     []Copy
		spec, want string
	}{
		{[]Copy{ours, theirs}, "db0", ""},
		{[]Copy{theirs}, "db0", ""},
		{[]Copy{ours, theirs}, "other/y", "db0@1"},
		{[]Copy{ours, stored("x", "renamed", 2, 2, "")}, "renamed", "renamed@2"},
		{[]Copy{ours, storedAs("x-y", ours)}, "db0@1", "db0@1 db0@1"},
	} {
		list := newListing("vault", c.copies, nil)
		list.cluster = "cluster"
		if got, err := list.ToForget(c.spec); labels(got) != c.want || errors.Is(err, atoll.ErrInvalid) != (c.want == "") {
			t.Errorf("%q: %q, %v; want %q", c.spec, labels(got), err, c.want)
		}
	}
}

func TestCopyFromTheFutureBecomesOverdue(t *testing.T) {
	future := monday.AddDate(0, 0, 30)
	c := catalog.RemoteCopy{Interval: time.Hour, Since: future, Last: catalog.GoodCopy{Time: future}}
	if !rewind(&c, monday) || rewind(&c, monday) || !c.Overdue(monday.Add(3*time.Hour)) {
		t.Errorf("after the rewind: %+v", c)
	}
}

func TestDeletedMediumIsExcusedOnlyByCollision(t *testing.T) {
	ch := chooserOf(stored("x", "a", 1, 1, ""), stored("x", "a", 2, 2, "d"), stored("y", "b", 1, 1, ""), stored("z", "b", 1, 1, ""))
	for i := range ch.media {
		ch.media[i].Deleted = true
	}
	p, err := ch.All()
	p.LeaveOut(Location{Deleted: true}, atoll.ErrUnreachable)
	if err != nil || len(p.Missing) != 2 || len(p.Notes) != 2 {
		t.Errorf("missing %v, notes %q, %v", p.Missing, p.Notes, err)
	}
}

func TestDamagedLabel(t *testing.T) {
	ch := Chooser{Listing: newListing("vault", []Copy{stored("x", "a", 1, 1, "")}, map[string]label{"cluster/x": parseLabel([]byte{})})}
	wantChoice(t, ch, "a", atoll.ErrCorrupt)
	wantChoice(t, ch, "cluster/x", "x-x00000010")
	if p, err := ch.All(); err != nil || labels(p.Copies) != "a@1" || len(p.Missing) != 1 {
		t.Errorf("%q, missing %v, %v", labels(p.Copies), p.Missing, err)
	}
}

func TestToRead(t *testing.T) {
	for _, c := range []struct {
		cluster, spec string
		origins       map[string]string
		refused       string // refused is the source that the error names.
	}{
		{"cluster", "disk", map[string]string{"disk": ""}, ""},
		{"cluster", "disk@2", map[string]string{"disk": ""}, "cluster/x"},
		{"cluster", "before", map[string]string{"before": ""}, "cluster/z"},
		{"other", "disk", map[string]string{"disk": ""}, "cluster/y"},
		{"other", "cluster/y", map[string]string{"disk": ""}, ""},
		{"other", "disk", map[string]string{"disk": "cluster/y"}, ""},
		{"other", "later", nil, ""},
	} {
		ch := testChooser()
		ch.cluster, ch.Origins = c.cluster, c.origins
		if _, err := ch.ToRead(c.spec); (err == nil) != (c.refused == "") || !strings.Contains(fmt.Sprint(err), c.refused) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
