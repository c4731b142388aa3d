package offsite

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// Listing holds the copies of a store, grouped by medium.
type Listing struct {
	remote  string
	media   []history
	cluster string // cluster is the ID of the cluster that asks.

	extraPeriods int // Retention keeps so many periods more than its rules say.
}

// history is what a store has of one medium.
type history struct {
	source string // source is empty if no reference can be read.
	label         // label is the last known location, from the store's label or else from the last copy.
	copies []Copy // copies is in the order of the versions, the oldest first.
}

// Listing returns the copies of one medium, as the store names it, or all for "".
func (s *Store) Listing(ctx context.Context, source string) (Listing, error) {
	return s.listWith(ctx, s.List, source)
}

func (s *Store) listWith(ctx context.Context, list func(context.Context, string) ([]remote.Copy, error), source string) (Listing, error) {
	stored, err := list(ctx, source)
	if err != nil {
		return Listing{}, fmt.Errorf("list remote %q: %w", s.name, err)
	}
	copies, sources := make([]Copy, len(stored)), make([]string, len(stored))
	for i, c := range stored {
		copies[i], sources[i] = describe(c), c.Medium
	}
	sources = slices.Compact(sources)
	texts, err := s.Labels(ctx, sources)
	if err != nil {
		return Listing{}, fmt.Errorf("list remote %q: %w", s.name, err)
	}
	labels := map[string]label{}
	for i, text := range texts {
		labels[sources[i]] = parseLabel(text)
	}
	return newListing(s.name, copies, labels), nil
}

// newListing groups copies by medium. The keys of labels are sources.
func newListing(store string, copies []Copy, labels map[string]label) Listing {
	l, previous := Listing{remote: store}, ""
	// An ID begins with its medium and sequence number, which holds for unreadable copies too.
	for _, c := range slices.SortedFunc(slices.Values(copies), func(a, b Copy) int { return cmp.Compare(a.ID, b.ID) }) {
		medium := remote.MediumKey(c.ID)
		if medium != previous {
			l.media, previous = append(l.media, history{}), medium
		}
		l.media[len(l.media)-1].add(c)
	}
	for i, h := range l.media {
		if stored := labels[h.source]; stored.damaged {
			l.media[i].damaged, l.media[i].past = true, true
		} else if stored.After >= h.After {
			if stored.Owner == "" { // An older release has written the label.
				stored.Owner, stored.BucketRules = h.Owner, h.BucketRules
			}
			l.media[i].label = stored
		}
	}
	return l
}

// add inserts the copy that was stored next.
func (h *history) add(c Copy) {
	i := len(h.copies)
	if c.Unreadable == nil {
		h.label = label{Format: metadataFormat, Location: c.Meta.location(), After: c.ID, Time: c.Finished}
		for i > 0 && c.precedes(h.copies[i-1].good()) {
			i--
		}
	}
	h.source, h.copies = cmp.Or(h.source, c.Medium), slices.Insert(h.copies, i, c)
}

// precedes reports whether c has older data than a copy of its medium that was stored before it. A
// lower number alone does not prove that, because a forced recovery gives numbers out again.
func (c Copy) precedes(stored catalog.GoodCopy) bool {
	return c.Meta.Version < stored.Version && (c.Meta.Newest >= stored.Version || c.Time.Before(stored.Time))
}

func clusterOf(source string) string {
	cluster, _, _ := strings.Cut(source, "/")
	return cluster
}

// idIn returns the medium's ID if it belongs to a cluster.
func (h history) idIn(cluster string) (atoll.MediumID, bool) {
	text, ours := strings.CutPrefix(h.source, cluster+"/")
	id, err := atoll.ParseMediumID(text)
	return id, ours && err == nil
}

func (l Listing) idsIn(cluster string) (ids []atoll.MediumID) {
	for _, h := range l.media {
		if id, ours := h.idIn(cluster); ours {
			ids = append(ids, id)
		}
	}
	return ids
}

// ListingFor returns all copies as a cluster sees them: its catalog overrides the labels of its
// own media, which may lag behind.
func (s *Store) ListingFor(ctx context.Context, cat *catalog.Catalog) (Listing, error) {
	l, err := s.Listing(ctx, "")
	if err != nil {
		return Listing{}, err
	}
	cluster := cat.State().Cluster.ID.String()
	locations, err := locate(ctx, cat, l.idsIn(cluster))
	l.relocate(cluster, locations, cat.Clock().Now())
	return l, err
}

// relocate applies the locations of a cluster's media, and returns the media whose labels have changed
// or are damaged.
func (l *Listing) relocate(cluster string, locations map[atoll.MediumID]Location, now time.Time) (changed []history) {
	l.cluster = cluster
	for i, h := range l.media {
		id, ours := h.idIn(cluster)
		to, known := locations[id]
		next := h.movedTo(to, now)
		located := ours && known && next.Name != ""
		if located && (h.damaged || !next.equal(h.Location)) {
			l.media[i].label = next
			changed = append(changed, l.media[i])
		}
	}
	return changed
}

// Copies returns all copies, sorted by their media's names and sources, and then the oldest first.
func (l Listing) Copies() []Copy { return copiesOf(l.media) }

func copiesOf(media []history) (copies []Copy) {
	byName := func(a, b history) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.source, b.source)) }
	for _, h := range slices.SortedStableFunc(slices.Values(media), byName) {
		for _, c := range h.copies {
			c.Location = h.Location
			copies = append(copies, c)
		}
	}
	return copies
}

// Names returns every name that the media are known to have had.
func (l Listing) Names() (names []string) {
	for _, h := range l.media {
		names = append(names, h.Name)
		for _, c := range h.copies {
			names = append(names, c.Meta.Name)
		}
	}
	slices.Sort(names)
	return filter(slices.Compact(names), func(name string) bool { return name != "" })
}

func filter[T any](all []T, keep func(T) bool) (kept []T) {
	for _, x := range all {
		if keep(x) {
			kept = append(kept, x)
		}
	}
	return kept
}
