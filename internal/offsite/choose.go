package offsite

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/settings"
)

// minIDPrefix is how much of an ID a user has to give.
const minIDPrefix = 8

// Listing is copies of a store, by name and then the oldest first.
type Listing struct {
	Remote string
	Copies []Copy
}

// Listing returns the copies of one medium, as the store names it, or all for "".
func (s *Store) Listing(ctx context.Context, source string) (Listing, error) {
	stored, err := s.List(ctx, source)
	if err != nil {
		return Listing{}, fmt.Errorf("list remote %q: %w", s.name, err)
	}
	copies := make([]Copy, len(stored))
	for i, c := range stored {
		copies[i] = describe(c)
	}
	slices.SortStableFunc(copies, func(a, b Copy) int { return cmp.Or(cmp.Compare(a.Meta.Name, b.Meta.Name), a.Time.Compare(b.Time)) })
	return Listing{s.name, copies}, nil
}

func (l Listing) where(keep func(Copy) bool) []Copy {
	return slices.DeleteFunc(slices.Clone(l.Copies), func(c Copy) bool { return !keep(c) })
}

// Until leaves out the versions that were made after a time.
func (l Listing) Until(at time.Time) Listing {
	return Listing{l.Remote, l.where(func(c Copy) bool { return !c.Time.After(at) })}
}

// Match returns the copies that NAME, NAME@VERSION or an ID stands for, the oldest first.
// ErrNotExist if there are none.
func (l Listing) Match(spec string) ([]Copy, error) {
	name, version, versioned := strings.Cut(spec, "@")
	found := l.where(func(c Copy) bool {
		return c.Unreadable == nil && c.Meta.Name == name &&
			(!versioned || version == strconv.FormatUint(c.Meta.Version, 10) || version != "" && version == c.Meta.VersionName)
	})
	if len(found) == 0 && len(spec) >= minIDPrefix {
		if found = l.where(func(c Copy) bool { return strings.HasPrefix(c.ID, spec) }); len(found) > 1 {
			return nil, fmt.Errorf("%q is the beginning of %d IDs: %w", spec, len(found), atoll.ErrInvalid)
		}
	}
	if len(found) == 0 {
		return nil, l.withListHint(fmt.Errorf("copy of %q at remote %q: %w", spec, l.Remote, atoll.ErrNotExist))
	}
	if versioned && len(found) > 1 {
		return nil, l.withListHint(fmt.Errorf("%d copies are called %s; name one by its ID: %w", len(found), spec, atoll.ErrInvalid))
	}
	return found, nil
}

func (l Listing) withListHint(err error) error {
	return api.WithHint(err, fmt.Sprintf("%q lists the copies", "atoll remote copies "+l.Remote))
}

// Newest returns the newest copy that spec stands for. A damaged one is an error: whether an older
// one will do is for the user to say.
func (l Listing) Newest(spec string) (Copy, error) {
	found, err := l.Match(spec)
	if err != nil {
		return Copy{}, err
	}
	newest := found[len(found)-1]
	return newest, l.withListHint(newest.Restorable())
}

// NewestOfAll returns the newest intact copy of each medium, and notes on newer ones that are
// damaged. Of media that had the same name it takes the one whose copy is newest.
func (l Listing) NewestOfAll() (copies []Copy, notes []string) {
	bySource := map[string]Copy{}
	for _, c := range l.Copies {
		if other, is := bySource[c.Medium]; c.Restorable() == nil && (!is || c.Time.After(other.Time)) {
			bySource[c.Medium] = c
		}
	}
	byName := map[string]Copy{}
	for _, source := range slices.Sorted(maps.Keys(bySource)) {
		c := bySource[source]
		if other, is := byName[c.Meta.Name]; !is || c.Time.After(other.Time) {
			byName[c.Meta.Name] = c
		}
	}
	for _, c := range l.Copies {
		if err := c.Restorable(); err != nil && (c.Unreadable != nil || c.Time.After(byName[c.Meta.Name].Time)) {
			notes = append(notes, "left out: "+err.Error())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		copies = append(copies, byName[name])
	}
	return copies, notes
}

// expired returns the scheduled copies of one medium that no rule keeps. A rule keeps the newest
// intact copy of each period, for as many periods with a copy as it says. So an outage deletes
// nothing, and a damaged copy goes only once a newer one is intact.
func expired(rules []settings.Rule, copies []Copy) (out []Copy) {
	if len(rules) == 0 {
		return nil
	}
	copies = slices.Clone(copies)
	slices.SortStableFunc(copies, func(a, b Copy) int { return cmp.Compare(b.Meta.Version, a.Meta.Version) }) // clocks may jump
	periods := make([]map[time.Time]bool, len(rules))
	for i := range periods {
		periods[i] = map[time.Time]bool{}
	}
	for _, c := range copies {
		if !c.Meta.Scheduled {
			continue
		}
		keep := len(periods[0]) == 0 // nothing newer is intact
		for i, r := range rules {
			if p := r.Period(c.Time); !c.Damaged && !periods[i][p] && len(periods[i]) < r.Keep {
				periods[i][p], keep = true, true
			}
		}
		if !keep {
			out = append(out, c)
		}
	}
	return out
}
