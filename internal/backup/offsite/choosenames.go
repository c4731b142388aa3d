package offsite

import (
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// claims has the media that a store takes for live, by the paths that they need.
type claims struct {
	named map[string][]history // named has them by their names.
	below map[string][]history // below has them by each directory in their names.
}

func (ch Chooser) liveClaims() claims {
	c := claims{map[string][]history{}, map[string][]history{}}
	for _, h := range ch.until(ch.media) {
		h.Location = ch.locationThen(h)
		if h.Deleted || h.Name == "" {
			continue
		}
		c.named[h.Name] = append(c.named[h.Name], h)
		for _, path := range Directories(h.Name) {
			c.below[path] = append(c.below[path], h)
		}
	}
	return c
}

// check refuses a medium whose name is in the way of one with a better claim, even if that one cannot be
// restored. A live medium has a better claim than a deleted one. If two media of a cluster seem to be
// live, a label is late, and the one that the catalog showed later has the better claim.
func (c claims) check(h history) error {
	rivals := slices.Concat(c.named[h.Name], c.below[h.Name])
	for _, path := range Directories(h.Name) {
		rivals = append(rivals, c.named[path]...)
	}
	for _, rival := range rivals {
		ordered := clusterOf(rival.source) == clusterOf(h.source) && h.Revision != [2]int64{}
		switch {
		case h.Deleted && rival.Name != h.Name: // planName decides between media of the same name.
			return fmt.Errorf("%s: the live %q needs its name, which %w", h.describe(), rival.Name, atoll.ErrExist)
		case !h.Deleted && ordered && slices.Compare(rival.Revision[:], h.Revision[:]) > 0:
			return fmt.Errorf("%s was deleted or renamed, and %q took its place; restore it by its source, with --as: %w", h.describe(), rival.Name, atoll.ErrExist)
		}
	}
	return nil
}
