package remote

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Notes can be wrong: a store may have been copied to another bucket, or somebody else may have its key.

const (
	// sampledCopies is of how many copies of a family each Lock checks the reference.
	sampledCopies = 3
	// sampledPacks is how many packs of one of those copies it checks, beside an index block.
	sampledPacks = 3
)

// checkNotes asks the store for the locks of a sample of what a family's notes cover. If one is missing, it
// discards all the notes.
func (l *locker) checkNotes(ctx context.Context, copies []*lockedCopy) error {
	names, err := l.sample(ctx, slices.DeleteFunc(slices.Clone(copies), func(c *lockedCopy) bool { return !c.complete() }))
	if err != nil {
		return err
	}
	for _, name := range names {
		versions, err := objstore.ListData(ctx, l.bucket, name) // The names of a pack's generations begin with its own.
		if err != nil {
			return err
		}
		locked, err := objstore.AnyLocked(ctx, l.bucket, versions, l.until)
		if err != nil {
			return err
		}
		if !locked && len(versions) > 0 { // Locking again would not bring back a lost object.
			l.result.Disproved++
			return forEach(ctx, smallRequests, copies, func(ctx context.Context, c *lockedCopy) error {
				l.discardNotes(ctx, c.notes...)
				c.notes, c.reached, c.salvaged = nil, nil, false
				return nil
			})
		}
	}
	return nil
}

// sample returns the names of random objects that the copies need. It shuffles the copies.
func (l *locker) sample(ctx context.Context, copies []*lockedCopy) (names []string, _ error) {
	rand.Shuffle(len(copies), func(i, j int) { copies[i], copies[j] = copies[j], copies[i] })
	for _, c := range copies[:min(len(copies), sampledCopies)] {
		names = append(names, c.id.name(stageCopy))
	}
	if len(copies) == 0 || len(copies[0].record.Runs) == 0 {
		return names, nil
	}
	runs := copies[0].record.Runs
	if of := runs[rand.N(len(runs))]; of.Blocks > 0 {
		names = append(names, l.medium.blockName(of.runID, rand.N(of.Blocks)))
	}
	var packs []packID
	seen := 0
	err := l.readData(ctx, l.medium, runs).each(func(e extent) error {
		if seen++; len(packs) < sampledPacks {
			packs = append(packs, e.pack.packID)
		} else if i := rand.N(seen); i < sampledPacks {
			packs[i] = e.pack.packID
		}
		return nil
	})
	for _, id := range packs {
		names = append(names, l.medium.packName(id))
	}
	if unreadableIndex(err) {
		err = nil
	}
	return names, err
}

func unreadableIndex(err error) bool {
	return damageOf(err) != nil || errors.Is(err, objstore.ErrArchived)
}

// discardNotes deletes notes. One that stays is judged again by the next Lock.
func (l *locker) discardNotes(ctx context.Context, notes ...lockNote) {
	for _, n := range notes {
		_ = l.store.Delete(ctx, n.name())
	}
}

// isUnusable reports whether reading a note or a reference has failed because of that object. Anybody who can write to
// the store can add such an object, so it must not stop the locking.
func isUnusable(err error) bool {
	return isDamage(err) || errors.Is(err, atoll.ErrVersion) || errors.Is(err, objstore.ErrArchived)
}

// findDeleted reports, once, the locked copies that are not among refs and whose notes remain. Atoll deletes
// the notes of a copy before its reference.
func (l *locker) findDeleted(ctx context.Context, refs []ref) error {
	notes, err := l.listLockNotes(ctx, locksPrefix)
	if err != nil {
		return err
	}
	for _, f := range refs {
		delete(notes, f.id)
	}
	for id, list := range notes {
		there, err := l.exists(ctx, id.name(stageCopy)) // It may have arrived since the listing.
		if err != nil {
			return err
		}
		if there {
			continue
		}
		for _, n := range slices.DeleteFunc(slices.Clone(list), func(n lockNote) bool { return !n.whole() }) {
			if _, err := l.get(ctx, kindMarker, n.name(), 0); err == nil {
				l.result.Deleted = append(l.result.Deleted, id.String())
				break
			} else if !isUnusable(err) {
				return err
			}
		}
		l.discardNotes(ctx, list...)
	}
	slices.Sort(l.result.Deleted)
	return nil
}
