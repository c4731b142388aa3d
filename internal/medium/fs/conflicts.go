package fs

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// Several sessions without the lease can replay their journals after one crash, in any order, because
// no journal needs a change that another client has built on (F11):
//
//   - While other clients are at work, a session's changes of names are durable before they are answered
//     (sharednames.go).
//   - A client that changes an inode which is in a session's journal first makes it durable, and stores
//     a conflict. The session then writes that inode through, and its replay leaves the inode out.
//   - What a session reads or changes of others' files is durable first.

const (
	// maxConflicts bounds the inodes that a session writes through. Beyond it, it does so with all.
	maxConflicts = 64
	// allInodes stands for every inode in a writer's maps.
	allInodes = 0
	// journalRounds is the number of checkpoints after which a change has left a mount's journal. The first
	// may have begun before the change, and only the start of the third proves that the second has arrived.
	journalRounds = 2
	// severalWriters is the value of inode.writer when several clients have written. No client has this id.
	severalWriters = ^uint64(0)
)

// writer is what a session without the lease may have in its journal.
type writer struct {
	checkpointed atomic.Bool // The session's mount keeps a journal.
	company      atomic.Int32
	loneChanges  atomic.Int32 // The session has changed so many names since another client changed or locked something.
	leaving      sync.Mutex   // Whoever sets company to leaving holds this lock.

	// recoveries.conflicts guards the fields below.
	round     uint64            // round counts the checkpoints so far.
	changed   map[uint64]uint64 // changed maps each inode to the round of its last change.
	conflicts map[uint64]*conflict
	copies    map[uint64]map[uint64]uint64 // copies maps a source and a destination to the round of the last copy.
}

// conflict is an inode that a session writes through.
type conflict struct {
	round   uint64 // This is the round of the last change by another client.
	synced  bool   // The session's earlier changes are durable, so the conflict may be stored.
	durable bool   // The index has the conflict.
}

// sharesJournal reports whether the client's journal stays valid beside other writers.
func (c *Client) sharesJournal() bool {
	return c.session != nil && c.session.journal && !c.f.opts.ReadOnly && !c.HasLease()
}

// beginOn is begin for a change of the data or attributes of some inodes.
func (c *Client) beginOn(inos ...uint64) error {
	err := c.announce()
	if err != nil {
		return err
	}
	for i := 0; i < len(inos) && err == nil; i++ {
		if err = c.revokeLeases(LeaseKey{Ino: inos[i]}); err != nil {
			break
		}
		c.noteChange(inos[i])
		if err = c.resolveChange(inos[i]); err == nil {
			err = c.dependOn(inos[i])
		}
	}
	if err == nil {
		err = c.f.begin()
	}
	if err != nil {
		c.changing.Add(-1)
	}
	return err
}

// noteChange remembers that the client's journal has an inode.
func (c *Client) noteChange(ino uint64) {
	if !c.sharesJournal() {
		return
	}
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	mu.Lock()
	defer mu.Unlock()
	if w.changed == nil || len(w.changed) > (journalRounds+1)*MaxJournal {
		if w.changed != nil {
			ino = allInodes
		}
		w.changed = map[uint64]uint64{}
	}
	w.changed[ino] = w.round
}

// resolveConflicts ensures that no other session would replay a change of the inode. If own is set, that
// includes the client's own session.
func (c *Client) resolveConflicts(ino uint64, own bool) error {
	for _, o := range c.f.clients.all() {
		if o.id == c.id && !own || !o.sharesJournal() {
			continue
		}
		if _, k := o.conflictOn(ino); k == nil {
			continue
		}
		if err := o.excludeCopies(ino); err != nil { // A replay refuses a copy whose source is written through.
			return err
		}
		if err := o.writeThrough(ino); err != nil {
			return err
		}
	}
	return nil
}

// resolveChange ensures that the client's change of an inode spoils no replay.
func (c *Client) resolveChange(ino uint64) error {
	if err := c.protectCopies(ino); err != nil {
		return err
	}
	return c.resolveConflicts(ino, false)
}

// writeThrough stores a conflict on an inode, if the session's journal has that.
func (c *Client) writeThrough(ino uint64) error {
	for key, k := c.conflictOn(ino); k != nil; key, k = c.conflictOn(ino) {
		if err := c.f.storeConflict(c, key, k); err != nil {
			return err
		}
	}
	return nil
}

// conflictOn records that an inode is changed outside of the session's journal. It returns the conflict and
// its key if that has yet to be stored.
func (c *Client) conflictOn(ino uint64) (uint64, *conflict) {
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	mu.Lock()
	defer mu.Unlock()
	_, one := w.changed[ino]
	if _, all := w.changed[allInodes]; !one && !all {
		return 0, nil
	}
	if w.conflicts[ino] == nil && len(w.conflicts) >= maxConflicts {
		ino = allInodes
	}
	k := w.conflicts[ino]
	if k == nil {
		k = new(conflict)
		if w.conflicts == nil {
			w.conflicts = map[uint64]*conflict{}
		}
		w.conflicts[ino] = k
	}
	k.round = w.round
	if k.durable {
		return 0, nil
	}
	return ino, k
}

// storeConflict makes an inode durable, and then a session's conflict on it.
func (f *FS) storeConflict(c *Client, ino uint64, k *conflict) error {
	if err := f.makeDurable(f.ctx, ino); err != nil {
		return err
	}
	r := &f.recoveries
	r.mu.Lock()
	defer r.mu.Unlock()
	r.conflicts.Lock()
	k.synced = true
	r.conflicts.Unlock()
	if slices.ContainsFunc(r.list, func(o *Client) bool { return o.id == c.id }) {
		if err := f.storeRecoveries(nil); err != nil {
			return err
		}
	}
	r.conflicts.Lock()
	defer r.conflicts.Unlock()
	k.durable = true
	return nil
}

// makeDurable syncs an inode, which may have been deleted, or allInodes.
func (f *FS) makeDurable(ctx context.Context, ino uint64) error {
	if ino == allInodes {
		return f.Sync(ctx)
	}
	err := f.store(ctx, ino, f.fsync)
	if err == ErrStale {
		return f.syncNames()
	}
	return err
}

// syncNames makes all changes of names and attributes so far durable.
func (f *FS) syncNames() error {
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	return f.index.sync()
}

// storedConflicts returns the conflicts that the index is to have.
func (c *Client) storedConflicts() (inos []uint64) {
	mu := &c.f.recoveries.conflicts
	mu.Lock()
	defer mu.Unlock()
	for ino, k := range c.session.conflicts {
		if k.synced {
			inos = append(inos, ino)
		}
	}
	slices.Sort(inos)
	return inos
}

// WritesThrough reports whether all answered changes of an inode by this session are durable, and
// must not be replayed.
func (c *Client) WritesThrough(ino uint64) bool {
	if !c.sharesJournal() || !c.session.checkpointed.Load() {
		return false
	}
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	mu.Lock()
	defer mu.Unlock()
	return w.conflicts[ino] != nil || w.conflicts[allInodes] != nil
}

// Exclude keeps the session from replaying its changes of an inode. Call it before committing a change that
// is not idempotent.
func (c *Client) Exclude(ino uint64) error {
	if !c.sharesJournal() {
		return c.revoke()
	}
	c.noteChange(ino)
	return c.resolveConflicts(ino, true)
}

// Commit is called between a mount's change of an inode and its answer. It makes the change durable if the
// journal could not repeat it.
func (c *Client) Commit(ctx context.Context, ino uint64) error {
	// Another session may have changed the inode since beginOn.
	if err := c.resolveChange(ino); err != nil || !c.WritesThrough(ino) {
		return err
	}
	return c.f.makeDurable(ctx, ino)
}

// beginRound forgets what the session's journal no longer has, at the start of a checkpoint.
func (c *Client) beginRound() error {
	w, r := &c.session.writer, &c.f.recoveries
	w.checkpointed.Store(true)
	c.expireCopies(journalRounds)
	r.mu.Lock()
	defer r.mu.Unlock()
	over := func(_ uint64, k *conflict) bool { return k.round+journalRounds <= w.round }
	ended := false
	r.conflicts.Lock()
	maps.DeleteFunc(w.changed, func(_, round uint64) bool { return round+journalRounds <= w.round })
	for ino, k := range w.conflicts {
		if over(ino, k) {
			k.synced, k.durable, ended = false, false, true
		}
	}
	r.conflicts.Unlock()
	if ended && slices.Contains(r.list, c) { // The session writes through until the index says otherwise.
		if err := c.f.storeRecoveries(nil); err != nil {
			return err
		}
	}
	r.conflicts.Lock()
	defer r.conflicts.Unlock()
	maps.DeleteFunc(w.conflicts, over)
	return nil
}

// endRound counts a checkpoint. quiet says that no other client was at work since the previous one.
func (c *Client) endRound(quiet bool) {
	s, mu := c.session, &c.f.recoveries.conflicts
	mu.Lock()
	s.round++
	mu.Unlock()
	if quiet {
		c.leaveAfterQuiet()
	}
}

// repeatRound treats all changes in the session's journal as new, because its mount may have missed the last
// checkpoint.
func (c *Client) repeatRound() {
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	mu.Lock()
	defer mu.Unlock()
	for ino := range w.changed {
		w.changed[ino] = w.round
	}
	for _, k := range w.conflicts {
		k.round = w.round
	}
	for _, destinations := range w.copies {
		for to := range destinations {
			destinations[to] = w.round
		}
	}
}

// forgetJournal drops the changes and conflicts of a session whose journal will not be replayed.
func (c *Client) forgetJournal() {
	w, mu := &c.session.writer, &c.f.recoveries.conflicts
	w.checkpointed.Store(false)
	c.expireCopies(0)
	mu.Lock()
	defer mu.Unlock()
	w.changed, w.conflicts = nil, nil
}

// dependOn is commitRead for an inode that the client's journal is about to need.
func (c *Client) dependOn(ino uint64) error {
	if !c.sharesJournal() || !c.Shared() {
		return nil
	}
	if err := c.f.enter(); err != nil {
		return err
	}
	defer c.f.exit()
	in, err := c.f.get(ino)
	if err != nil {
		return err
	}
	defer c.f.put(in)
	return c.commitRead(c.f.ctx, in)
}

// noteWriter records who has made or written a locked inode.
func (in *inode) noteWriter(c *Client) {
	in.writes++
	if in.writer == 0 {
		in.writer = c.id
	} else if in.writer != c.id {
		in.writer = severalWriters
	}
}

// commitRead makes durable what other clients have written to a pinned inode, if the reader would
// outlive a crash that loses it.
func (c *Client) commitRead(ctx context.Context, in *inode) error {
	if !c.sharesJournal() || !c.session.checkpointed.Load() {
		return nil
	}
	in.mu.Lock()
	others, writes := in.writer != 0 && in.writer != c.id, in.writes
	in.mu.Unlock()
	if !others {
		return nil
	}
	if err := c.f.makeDurable(ctx, in.ino); err != nil {
		return err
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.writes == writes {
		in.writer = 0
	}
	return nil
}
