package remote

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Listings do not show locks, and asking for each costs as much as setting it. So a marker notes what has been locked.

const locksPrefix = "locks/"

// lockNote says that all that a copy needs is locked until a time. A partial one says that only of its packs up to through.
type lockNote struct {
	id      copyID
	until   int64 // until is in Unix seconds.
	partial bool
	through packID
	// salvaged says that the copy's index is damaged, and that the note is about what can still be found.
	salvaged bool
}

// whole reports whether the note is about all that its copy needs.
func (n lockNote) whole() bool { return !n.partial && !n.salvaged }

func (n lockNote) name() string {
	name := fmt.Sprintf("%s%s-%010x", n.id.medium.under(locksPrefix), n.id.withinMedium(), n.until)
	if n.partial {
		name += fmt.Sprintf("-%016x-%08x", n.through.session, n.through.number)
	} else if n.salvaged {
		name += "-0"
	}
	return name
}

func parseLockNote(name string) (lockNote, bool) {
	medium, rest, _ := strings.Cut(strings.TrimPrefix(name, locksPrefix), "/")
	f := hexFields(rest)
	if len(f) < 3 || len(f) > 5 || f[2] >= 1<<37 { // Later dates have no four-digit year.
		return lockNote{}, false
	}
	n := lockNote{id: copyID{mediumDir(medium), f[0], f[1]}, until: int64(f[2]), partial: len(f) == 5, salvaged: len(f) == 4}
	if n.partial {
		n.through = packID{f[3], uint32(f[4])}
	}
	return n, n.id.medium.valid() && n.name() == name
}

// covers reports whether the note is about a pack, if its copy needs that.
func (n lockNote) covers(id packID) bool { return !n.partial || id.compare(n.through) <= 0 }

// exceeds reports whether the note covers more packs than another.
func (n lockNote) exceeds(other lockNote) bool {
	return other.partial && (!n.partial || n.through.compare(other.through) > 0)
}

// listLockNotes returns the notes under a prefix by their copies. They are not authenticated.
func (r *Remote) listLockNotes(ctx context.Context, prefix string) (map[copyID][]lockNote, error) {
	notes, count := map[copyID][]lockNote{}, 0
	err := r.store.List(ctx, prefix, "", func(o objstore.Object) bool {
		if n, ok := parseLockNote(o.Name); ok {
			notes[n.id], count = append(notes[n.id], n), count+1
		}
		return count <= 2*maxRefs
	})
	if err == nil && count > 2*maxRefs {
		err = fmt.Errorf("the store has over %d notes of locks: %w", 2*maxRefs, atoll.ErrTooLarge)
	}
	return notes, err
}

// LockEnds returns until when Lock has locked copies, by their IDs. It is for display, since it believes the names of objects.
func (r *Remote) LockEnds(ctx context.Context) (map[string]time.Time, error) {
	notes, err := r.listLockNotes(ctx, locksPrefix)
	if err != nil {
		return nil, fmt.Errorf("list the locks of copies: %w", err)
	}
	ends := map[string]time.Time{}
	for id, list := range notes {
		for _, n := range list { // The dates ascend.
			if n.whole() {
				ends[id.String()] = time.Unix(n.until, 0).UTC()
			}
		}
	}
	return ends, nil
}

// removeCopy deletes the notes of a copy's locks, and then its reference with remove. A note without a reference is a loss.
func (r *Remote) removeCopy(ctx context.Context, id copyID, remove func() error) error {
	deleteNotes := func() (found bool, _ error) {
		notes, err := r.listMarkers(ctx, id.medium.under(locksPrefix)+id.withinMedium())
		if err != nil {
			return false, err
		}
		return len(notes) > 0, forEach(ctx, 1, slices.Collect(maps.Keys(notes)), r.store.Delete)
	}
	locked, err := deleteNotes()
	if err == nil {
		err = remove()
	}
	if err == nil && locked { // An extension may have stored another note meanwhile.
		_, err = deleteNotes()
	}
	return err
}
