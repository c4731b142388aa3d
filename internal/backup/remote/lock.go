package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// lockRequests is how many objects are locked at a time.
const lockRequests = 32

// LockOptions configure Remote.Lock.
type LockOptions struct {
	// Until is when the locks end. Its fraction of a second is dropped.
	Until time.Time
	// Latest is the latest date to which any caller locks these copies now, if that is after Until. Notes of later
	// dates are discarded.
	Latest time.Time
	// Select chooses the copies. It is asked about every copy that can be read, each medium's newest first, never concurrently.
	Select func(Copy) bool
	// Progress, if set, is called now and then, never concurrently. It counts bytes of objects.
	Progress func(Progress)
}

// LockResult describes what Remote.Lock did.
type LockResult struct {
	// Copies counts the copies that were not locked for so long before, and Objects the versions that it has locked for them.
	Copies, Objects int64
	// Damaged says that it has met lost or damaged objects, and has tried to note that in the store.
	Damaged bool
	// Finished says that it has locked all that it could find. An error is then about a copy that cannot be read.
	Finished bool
	// Disproved counts the families whose notes claimed a lock that the store does not have.
	Disproved int
	// Deleted has the IDs of locked copies that were deleted other than by Forget. No later call reports them again.
	Deleted []string
}

// Lock has the bucket's Object Lock keep every object that the selected copies need until a time, in compliance
// mode. It skips what earlier calls have locked for that long, even interrupted ones. After a refusal or an
// unreadable copy it goes on with the other copies, and then returns the first error.
func (r *Remote) Lock(ctx context.Context, bucket objstore.Bucket, o LockOptions) (LockResult, error) {
	l := &locker{Remote: r, bucket: bucket, until: o.Until.Truncate(time.Second), selects: o.Select, progress: &meter{report: o.Progress}}
	l.latest = max(o.Until.Unix(), o.Latest.Unix())
	refs, err := r.listCopies(ctx, refsPrefix)
	if err == nil {
		err = l.findDeleted(ctx, refs)
	}
	for err == nil && len(refs) > 0 {
		n := 1
		for n < len(refs) && refs[n].id.medium == refs[0].id.medium {
			n++
		}
		err = l.lockFamily(ctx, refs[:n])
		if errors.Is(err, atoll.ErrDenied) || errors.Is(err, atoll.ErrInvalid) {
			l.skipped, err = cmp.Or(l.skipped, err), nil
		}
		refs = refs[n:]
	}
	l.result.Finished = err == nil && l.skipped == nil
	if err = cmp.Or(err, l.skipped, l.damage); err != nil {
		return l.result, fmt.Errorf("lock copies: %w", err)
	}
	return l.result, nil
}

// LockUploads has the bucket lock what a restore reads as soon as a copy stores it, until stop is called. Such a copy does
// not count as locked before Lock has seen it, since it shares older objects.
func LockUploads(ctx context.Context, bucket objstore.Bucket, until func() time.Time) (stop func(), _ error) {
	return bucket.LockUploads(ctx, func(name string) time.Time {
		dir := directoryOf(name)
		complete := dir == refsPrefix && strings.HasSuffix(name, "."+string(stageCopy))
		if complete || dir == packsPrefix || dir == indexPrefix || dir == clonesPrefix {
			return until()
		}
		return time.Time{}
	})
}

// LockDescription locks the present description of a cluster, if there is one.
func (r *Remote) LockDescription(ctx context.Context, bucket objstore.Bucket, cluster string, until time.Time) error {
	l := &locker{Remote: r, bucket: bucket, until: until, progress: &meter{}}
	return l.lockNewest(ctx, r.clusterName(cluster))
}

// LockLabel locks the present label of a medium, if it has one.
func (r *Remote) LockLabel(ctx context.Context, bucket objstore.Bucket, medium string, until time.Time) error {
	place, err := r.locate(ctx, medium)
	if err != nil {
		return err
	}
	l := &locker{Remote: r, bucket: bucket, until: until, progress: &meter{}}
	return l.lockNewest(ctx, place.labelName(r.sealer.mediumDir(medium)))
}

type locker struct {
	*Remote
	bucket   objstore.Bucket
	until    time.Time
	selects  func(Copy) bool
	progress *meter
	latest   int64 // latest is the last date of a note that is believed, in Unix seconds.
	skipped  error // skipped is the first refusal after which the work went on.
	damage   error // damage is about the first copy that cannot be read.

	medium mediumDir
	lost   bool // A copy of medium lacks an object.

	mu     sync.Mutex // mu guards result.Objects.
	result LockResult
}

// lockedCopy is a copy that is to be locked.
type lockedCopy struct {
	storedCopy
	notes []lockNote // The store has these notes about it.
	// reached is the best authentic note that lasts long enough, or nil.
	reached *lockNote
	// unreadable says that not all that the copy needs is known.
	unreadable bool
	// salvaged says that it is unreadable, and that what can be found of it is locked for long enough.
	salvaged bool
	// removed says that its reference has been deleted meanwhile.
	removed bool
}

func (c *lockedCopy) complete() bool { return c.reached != nil && !c.reached.partial }

// lockFamily locks a reference after all that it leads to, and notes that last.
func (l *locker) lockFamily(ctx context.Context, refs []ref) error {
	l.medium, l.lost = refs[0].id.medium, false
	copies, err := l.choose(ctx, refs)
	if err == nil {
		err = l.checkNotes(ctx, copies)
	}
	labels := l.namesOfMedia(copies)
	if err == nil {
		copies, err = l.withoutSalvaged(ctx, copies)
	}
	if err != nil {
		return err
	}
	pending := slices.DeleteFunc(slices.Clone(copies), (*lockedCopy).complete)
	if len(pending) == 0 { // A label may have been replaced since its copies were locked.
		return l.lockNewest(ctx, labels...)
	}
	if err := l.lockPacks(ctx, pending, lockedNeighbors(copies)); err != nil {
		return err
	}
	if err := l.lockIndexes(ctx, copies); err != nil {
		return err
	}
	if err := l.lockNewest(ctx, labels...); err != nil {
		return err
	}
	if err := forEach(ctx, smallRequests, pending, l.finish); err != nil {
		return err
	}
	for _, c := range pending {
		if !c.unreadable && !c.removed && !c.hidden() {
			l.result.Copies++
		}
	}
	if !l.lost {
		return nil
	}
	l.result.Damaged = true
	return unlessFull(l.noteCopies(ctx, l.medium))
}

// choose returns the selected copies among refs and their origins, in order.
func (l *locker) choose(ctx context.Context, refs []ref) (chosen []*lockedCopy, _ error) {
	stored, err := l.readCopiesDespite(ctx, refs, isUnusable)
	if err != nil {
		return nil, err
	}
	origins := map[string]bool{}
	var unreadable []copyID
	for _, c := range slices.Backward(stored) { // A reference sorts after its origin.
		if c.record == nil {
			unreadable = append(unreadable, c.id)
			if !isDamage(c.err) { // The reference may be genuine, and then its copy stays unlocked.
				l.damage = cmp.Or(l.damage, fmt.Errorf("copy %v is not locked: %w", c.id, c.err))
			}
		} else if !c.hidden() && l.selects(c.describe(nil)) || origins[c.id.String()] {
			chosen, origins[c.record.Origin] = append(chosen, &lockedCopy{storedCopy: c}), true
		}
	}
	if len(chosen)+len(unreadable) == 0 {
		return nil, nil
	}
	slices.Reverse(chosen)
	notes, err := l.listLockNotes(ctx, l.medium.under(locksPrefix))
	if err != nil {
		return nil, err
	}
	for _, id := range unreadable {
		if len(notes[id]) > 0 { // It has been selected before.
			l.result.Damaged = true
			l.damage = cmp.Or(l.damage, fmt.Errorf("the reference of the locked copy %v cannot be read: %w", id, atoll.ErrCorrupt))
		}
	}
	return chosen, forEach(ctx, smallRequests, chosen, func(ctx context.Context, c *lockedCopy) error {
		c.notes = notes[c.id]
		return l.findReached(ctx, c)
	})
}

// findReached sets c.reached and c.salvaged. A note without the key's signature must not keep a lock from being
// extended, nor one that was stored ahead of its time.
func (l *locker) findReached(ctx context.Context, c *lockedCopy) error {
	for _, n := range c.notes {
		if n.until > l.latest {
			l.discardNotes(ctx, n)
			continue
		}
		if n.until < l.until.Unix() || c.reached != nil && !n.exceeds(*c.reached) {
			continue
		}
		switch _, err := l.get(ctx, kindMarker, n.name(), 0); {
		case err == nil && n.salvaged:
			c.salvaged = true
		case err == nil:
			c.reached = &n
		case !isUnusable(err):
			return err
		}
	}
	return nil
}

// withoutSalvaged leaves out the copies that are locked as far as they can be read, unless they can be read again.
func (l *locker) withoutSalvaged(ctx context.Context, copies []*lockedCopy) (rest []*lockedCopy, _ error) {
	for _, c := range copies {
		var err error
		if c.salvaged && !c.complete() {
			err = l.readData(ctx, l.medium, c.record.Runs).each(func(extent) error { return nil })
		}
		switch {
		case err == nil:
			rest = append(rest, c)
		case !unreadableIndex(err):
			return nil, err
		case !c.hidden():
			l.damage = cmp.Or(l.damage, fmt.Errorf("copy %v: %w", c.id, err))
		}
	}
	return rest, nil
}

// lockedNeighbors returns the locked copies that probably share the most with the others. Reading the indexes of
// all locked copies would save few requests.
func lockedNeighbors(copies []*lockedCopy) (neighbors []*lockedCopy) {
	origins := map[string]bool{}
	for _, c := range copies {
		origins[c.record.Origin] = origins[c.record.Origin] || !c.complete()
	}
	for i, c := range copies {
		besidePending := i > 0 && !copies[i-1].complete() || i+1 < len(copies) && !copies[i+1].complete()
		if c.complete() && (besidePending || origins[c.id.String()]) {
			neighbors = append(neighbors, c)
		}
	}
	return neighbors
}

// lockPacks locks the packs of the pending copies in batches, and notes its progress after each.
func (l *locker) lockPacks(ctx context.Context, pending, locked []*lockedCopy) error {
	for after := resumeAfter(pending); ; {
		b, stored, err := l.listPackHistories(ctx, after)
		if err != nil {
			return err
		}
		needed, err := l.unlockedPacks(ctx, b, slices.Concat(pending, locked))
		if err != nil {
			return err
		}
		var objects []objstore.History
		for _, id := range needed {
			current := slices.DeleteFunc(slices.Clone(stored[id]), func(h objstore.History) bool { return h.Deleted })
			if len(current) == 0 { // Somebody has deleted the pack, and what is left of it is the only way back.
				l.lost, current = true, stored[id]
			}
			objects = append(objects, current...)
		}
		if err := l.lockObjects(ctx, objects); err != nil || b.final {
			return err
		}
		err = forEach(ctx, smallRequests, pending, func(ctx context.Context, c *lockedCopy) error {
			if c.reached != nil && c.reached.covers(b.last) {
				return nil
			}
			return l.note(ctx, c, lockNote{partial: true, through: b.last})
		})
		if err != nil {
			return err
		}
		after = new(b.last)
	}
}

// resumeAfter returns the last pack up to which all of the copies are locked, or nil.
func resumeAfter(pending []*lockedCopy) (after *packID) {
	for _, c := range pending {
		if c.reached == nil {
			return nil
		}
		if after == nil || c.reached.through.compare(*after) < 0 {
			after = new(c.reached.through)
		}
	}
	return after
}

// listPackHistories is listPacks with the generations that are deleted. The batch has only the range.
func (l *locker) listPackHistories(ctx context.Context, after *packID) (*packBatch, map[packID][]objstore.History, error) {
	b, stored := &packBatch{after: after, final: true}, map[packID][]objstore.History{}
	var afterName string
	if after != nil {
		afterName = l.medium.packName(*after) + afterAll
	}
	err := objstore.ListHistories(ctx, l.bucket, l.medium.under(packsPrefix), afterName, time.Time{}, func(h objstore.History) bool {
		g, ok := l.medium.parseGeneration(objstore.Object{Name: h.Name})
		if !ok {
			return true
		}
		b.final = len(stored) < l.batchPacks || g.id == b.last
		if b.final && len(stored[g.id]) < packPages {
			stored[g.id], b.last = append(stored[g.id], h), g.id
		}
		return b.final
	})
	return b, stored, err
}

// unlockedPacks returns the packs in a batch's range that one of the copies needs, and that no note of one covers.
// A generation that was locked for one copy has the pages of all (rules 2 and 4).
func (l *locker) unlockedPacks(ctx context.Context, b *packBatch, copies []*lockedCopy) ([]packID, error) {
	cached := *l.Remote
	cached.blocks = &blockCache{free: l.workers * workerMemory / 2, runs: map[runID][][]byte{}}
	locked := map[packID]bool{}
	for _, c := range copies {
		cached.blocks.keepOnly(c.record.Runs)
		add := func(e extent) error {
			if id := e.pack.packID; !e.unsent() && b.covers(id) {
				locked[id] = locked[id] || c.reached != nil && c.reached.covers(id)
			}
			return nil
		}
		err := cached.readData(ctx, l.medium, c.record.Runs).each(add)
		if unreadableIndex(err) {
			err = l.giveUp(ctx, c, err)
		}
		if err == nil && c.unreadable && !c.removed {
			err = cached.eachSalvageable(ctx, c.storedCopy, add)
		}
		if err != nil {
			return nil, err
		}
	}
	maps.DeleteFunc(locked, func(_ packID, is bool) bool { return is })
	return slices.SortedFunc(maps.Keys(locked), packID.compare), nil
}

// eachSalvageable calls fn for the extents that Salvage would find, also after a damaged block.
func (r *Remote) eachSalvageable(ctx context.Context, c storedCopy, fn func(extent) error) error {
	s := &salvager{Remote: r, from: c, lostBlocks: map[string]bool{}, found: markers{}}
	if err := s.index(ctx).each(fn); !errors.Is(err, atoll.ErrCorrupt) && !errors.Is(err, objstore.ErrArchived) {
		return err
	}
	return nil
}

// giveUp keeps a copy whose index cannot be read from counting as locked. That is an error unless it is gone.
func (l *locker) giveUp(ctx context.Context, c *lockedCopy, cause error) error {
	if c.unreadable || c.complete() {
		return nil
	}
	c.unreadable = true
	there, err := l.exists(ctx, c.id.name(stageCopy))
	if c.removed = !there; there && !c.hidden() { // No copy needs its origin.
		l.lost, l.damage = true, cmp.Or(l.damage, fmt.Errorf("copy %v: %w", c.id, cause))
	}
	return err
}

// lockIndexes locks the runs that no completely locked copy has.
func (l *locker) lockIndexes(ctx context.Context, copies []*lockedCopy) error {
	locked := map[runID]bool{}
	for _, c := range copies {
		for _, of := range c.record.Runs {
			locked[of.runID] = locked[of.runID] || c.complete()
		}
	}
	for after, more := "", true; more; {
		var blocks []objstore.History
		err := objstore.ListHistories(ctx, l.bucket, l.medium.under(indexPrefix), after, time.Time{}, func(h objstore.History) bool {
			id, ok := l.medium.parseBlock(h.Name)
			if done, needed := locked[id]; ok && needed && !done {
				blocks, after = append(blocks, h), h.Name
			}
			return len(blocks) < l.batchPacks
		})
		if err == nil {
			err = l.lockObjects(ctx, blocks)
		}
		if err != nil {
			return err
		}
		more = len(blocks) == l.batchPacks
	}
	return nil
}

// namesOfMedia returns the labels of the copies' media, and the markers that lead to the clones among them.
func (l *locker) namesOfMedia(copies []*lockedCopy) (names []string) {
	for _, c := range copies {
		place, own := c.id.member(), l.sealer.mediumDir(c.record.Medium)
		if names = append(names, place.labelName(own)); place.number > 0 {
			names = append(names, own.under(clonesPrefix)+place.String())
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// finish locks the reference of a copy. Once the store confirms that, it notes that the copy is locked.
func (l *locker) finish(ctx context.Context, c *lockedCopy) error {
	h, found, err := l.currentHistory(ctx, l.bucket, c.id.name(stageCopy))
	if !found {
		c.removed = err == nil
		return err
	}
	if err = l.lockObjects(ctx, []objstore.History{h}); err == nil {
		err = l.confirm(ctx, h.Newest)
	}
	if err != nil {
		return err
	}
	if err := l.note(ctx, c, lockNote{salvaged: c.unreadable}); err != nil {
		return err
	}
	there, err := l.exists(ctx, c.id.name(stageCopy))
	if err == nil && !there { // Forget has missed the note, which would pass for a loss.
		l.discardNotes(ctx, c.notes...)
	}
	return err
}

// note stores a note about a copy, and deletes those that it supersedes. A full store must not stop the locking.
func (l *locker) note(ctx context.Context, c *lockedCopy, n lockNote) error {
	if c.unreadable && !n.salvaged {
		return nil
	}
	n.id, n.until = c.id, l.until.Unix()
	if err := l.mark(ctx, n.name()); err != nil {
		return unlessFull(err)
	}
	kept := []lockNote{n}
	for _, old := range c.notes {
		if !n.whole() && old.whole() {
			kept = append(kept, old)
		} else if old != n {
			_ = l.store.Delete(ctx, old.name()) // A leftover note is still true, and goes with its copy.
		}
	}
	c.notes = kept
	return nil
}

// lockNewest locks the current version of objects that are replaced as a whole, if they exist.
func (l *locker) lockNewest(ctx context.Context, names ...string) error {
	return forEach(ctx, smallRequests, names, func(ctx context.Context, name string) error {
		h, err := objstore.FindHistory(ctx, l.bucket, name, time.Time{})
		if errors.Is(err, atoll.ErrNotExist) || h.Deleted {
			return nil
		}
		if err != nil {
			return err
		}
		return l.lockVersion(ctx, h.Newest)
	})
}

// lockObjects locks objects that never change. If one has several versions, either a request was repeated or
// somebody has overwritten it. Any of them may be the authentic one, so all are locked.
func (l *locker) lockObjects(ctx context.Context, objects []objstore.History) error {
	var versions []objstore.Version
	for _, h := range objects {
		all, err := h.Versions(ctx, l.bucket, time.Time{})
		if err != nil {
			return err
		}
		if versions = append(versions, all...); len(versions) >= l.batchPacks {
			if err := forEach(ctx, lockRequests, versions, l.lockVersion); err != nil {
				return err
			}
			versions = nil
		}
	}
	return forEach(ctx, lockRequests, versions, l.lockVersion)
}

func (l *locker) lockVersion(ctx context.Context, v objstore.Version) error {
	err := l.bucket.Lock(ctx, v, l.until)
	if errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("a version of %s was removed before it could be locked: %w", v.Name, atoll.ErrConflict)
	}
	if err != nil {
		return err
	}
	l.progress.add(Progress{Done: v.Size, Total: v.Size})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.result.Objects++
	return nil
}
