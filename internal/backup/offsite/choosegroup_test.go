package offsite

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// withDeleted is storeOf with media that were deleted half an hour after the given hours.
func withDeleted(groups string, deleted map[string]int) Chooser {
	l := storeOf(groups)
	for i, h := range l.media {
		if hour, found := deleted[h.Name]; found {
			l.media[i].Deleted, l.media[i].Time = true, monday.Add(time.Duration(hour)*time.Hour+30*time.Minute)
		}
	}
	return Chooser{Listing: l}
}

func TestDeletedMembers(t *testing.T) {
	type hours = map[string]int
	for _, c := range []struct {
		name, groups string
		deleted      hours
		want         string
		fails        bool
	}{
		{"the replacement never arrived", "1:ab 2:a-", hours{"b": 1}, "a@2", true},
		{"the replacement arrived", "1:ab 2:ac", hours{"b": 1}, "a@2 b@1 c@2", false},
		{"all were deleted", "1:ab 2:a-", hours{"a": 2, "b": 2}, "a@1 b@1", false},
		{"the deleted one is ahead", "1:ab 2:a-", hours{"a": 2}, "a@1 b@1", false},
		{"the rule went on", "1:abc 2:a-c 3:c", hours{"a": 2, "b": 2}, "a@1 b@1 c@3", false},
		{"interrupted twice", "1:abc 2:a-c 3:a- 4:d", hours{"a": 3, "b": 2, "c": 3}, "a@2 c@2 d@4", true},
		{"the rest by command", "1:ab 2:a!", hours{"b": 1}, "a@2 b@1", false},
		{"their partners have expired", "1:--c 2:-b 3:a", hours{"c": 1, "b": 2}, "a@3 b@2 c@1", false},
		{"that, for a live medium", "1:-b 2:a", nil, "a@2 b@1", false},
	} {
		if p, err := withDeleted(c.groups, c.deleted).All(); err != nil || labels(p.Copies) != c.want || (len(p.Missing) > 0) != c.fails {
			t.Errorf("%s: %q, missing %v, %v", c.name, labels(p.Copies), p.Missing, err)
		}
	}
}

// randomGroups returns the arguments of withDeleted, and the true members of each group.
func randomGroups(r *rand.Rand) (groups string, deleted map[string]int, members []string) {
	current, next := "abc", 'd'
	deleted = map[string]int{}
	for hour := range 1 + r.IntN(6) {
		members, groups = append(members, current), groups+fmt.Sprintf(" %d:", hour)
		interrupted := r.IntN(2) == 0
		for _, name := range strings.Split(current, "") {
			if interrupted && r.IntN(2) == 0 {
				groups += "-"
			} else {
				groups += name
			}
			if r.IntN(5) > 0 {
				continue
			}
			if deleted[name], current = hour, strings.ReplaceAll(current, name, ""); r.IntN(2) == 0 {
				current, next = current+string(next), next+1
			}
		}
	}
	return groups, deleted, members
}

// If a plan reports no omission, a medium is older than another only if it had left the rule by
// then, and the newest group in the plan has all its members.
func TestPlansNeverMixGroups(t *testing.T) {
	const histories = 3000
	checked := 0
	for seed := range uint64(histories) {
		groups, deleted, members := randomGroups(rand.New(rand.NewPCG(seed, 0)))
		p, err := withDeleted(groups, deleted).All()
		if err != nil || len(p.Missing) > 0 {
			continue
		}
		checked++
		torn, newest, count := false, uint64(0), map[uint64]int{}
		for _, c := range p.Copies {
			newest = max(newest, c.Meta.Version)
			count[c.Meta.Version]++
			for _, other := range p.Copies {
				torn = torn || other.Meta.Version < c.Meta.Version && strings.Contains(members[c.Meta.Version-1], other.Meta.Name)
			}
		}
		if torn || count[newest] != len(members[newest-1]) {
			t.Fatalf("seed %d:%s of %v, deleted %v, gives %s", seed, groups, members, deleted, labels(p.Copies))
		}
	}
	if checked < histories/3 {
		t.Errorf("only %d plans were without omissions", checked)
	}
}

// One damaged copy does not take a restore back to a smaller group from before the rule grew.
func TestRuleThatHasGrown(t *testing.T) {
	for groups, want := range map[string]string{"1:a 2:abC": "a@2 b@2", "1:ab 2:aBc": "a@1 b@1"} {
		if p, err := withDeleted(groups, nil).All(); err != nil || labels(p.Copies) != want {
			t.Errorf("%s: %q, %v; want %q", groups, labels(p.Copies), err, want)
		}
	}
}
