package offsite

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestLiveMediaGetTheirNames(t *testing.T) {
	type medium struct {
		name     string
		revision int64
		deleted  bool
		flags    string
	}
	for _, c := range []struct {
		name    string
		media   []medium
		live    bool
		want    string
		missing int
	}{
		{"a deleted medium yields to a directory", []medium{{"app", 1, true, ""}, {"app/disk", 2, false, ""}}, false, "app/disk@2", 0},
		{"and the reverse", []medium{{"app/disk", 1, true, ""}, {"app", 2, false, ""}}, false, "app@2", 0},
		{"also to a medium that is damaged", []medium{{"app", 1, true, ""}, {"app/disk", 2, false, "d"}}, false, "", 1},
		{"the label of the deletion is late", []medium{{"app", 1, false, ""}, {"app/disk", 2, false, ""}}, false, "app/disk@2", 1},
		{"that, for the same name", []medium{{"app", 2, false, ""}, {"app", 1, false, ""}}, false, "app@1", 1},
		{"an older release has no revisions", []medium{{"app", 0, false, ""}, {"app", 2, false, ""}}, false, "", 2},
		{"all includes deleted media", []medium{{"a", 1, true, ""}, {"b", 2, false, ""}}, false, "a@1 b@2", 0},
		{"live does not", []medium{{"a", 1, true, "d"}, {"b", 2, false, ""}}, true, "b@2", 0},
	} {
		var copies []Copy
		deleted := map[string]label{}
		for i, m := range c.media {
			copied := stored(fmt.Sprint("m", i), m.name, uint64(i+1), 0, m.flags)
			copied.Meta.Revision[1] = m.revision
			if copies = append(copies, copied); m.deleted {
				deleted[copied.Medium] = label{Location: Location{Name: m.name, Deleted: true}, After: copied.ID}
			}
		}
		p, err := Chooser{Listing: newListing("vault", copies, deleted), Live: c.live}.All()
		if err != nil || labels(p.Copies) != c.want || len(p.Missing) != c.missing {
			t.Errorf("%s: %q, missing %v, %v", c.name, labels(p.Copies), p.Missing, err)
		}
	}
}

// A plan depends on nothing but the store, and Live takes from it only the deleted media.
func TestSameStoreSamePlan(t *testing.T) {
	for seed := range uint64(300) {
		groups, deleted, _ := randomGroups(rand.New(rand.NewPCG(seed, 1)))
		plan := func(live bool) (Plan, string) {
			ch := withDeleted(groups, deleted)
			ch.Live = live
			p, err := ch.All()
			return p, fmt.Sprint(p.Copies, p.Missing, p.Notes, err)
		}
		all, want := plan(false)
		for range 3 {
			if _, got := plan(false); got != want {
				t.Fatalf("seed %d:%s gives\n%s and\n%s", seed, groups, got, want)
			}
		}
		live, _ := plan(true)
		if want := filter(all.Copies, func(c Copy) bool { return !c.Location.Deleted }); labels(live.Copies) != labels(want) || len(live.Missing) > len(all.Missing) {
			t.Fatalf("seed %d:%s gives the live media %q, want %q", seed, groups, labels(live.Copies), labels(want))
		}
	}
}

// A label of an older release says nothing about the owner and the bucket's rules.
func TestOlderLabelKeepsTheRules(t *testing.T) {
	c := stored("m", "site", 1, 0, "")
	c.Meta.Owner, c.Meta.BucketRules = "alice", "{}"
	l := newListing("vault", []Copy{c}, map[string]label{c.Medium: parseLabel([]byte(`{"format":1,"name":"new","after":"` + c.ID + `"}`))})
	if got := l.Copies()[0].Location; got.Name != "new" || got.Owner != "alice" || got.BucketRules != "{}" {
		t.Errorf("%+v", got)
	}
}
