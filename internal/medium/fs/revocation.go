package fs

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A change first revokes other clients' read leases, with no lock held, so that nobody sees the new state while a cache
// still has the old one. Each wait ends with its lease. Two kernels that block each other's invalidation therefore
// cannot deadlock, and a dead or slow client costs LeaseSpan at most.

// noClient is the author of a change that revokes the leases of all clients.
const noClient = 0

// lateRevocation is a lease that a change has found only after it was made, as when a name has just changed its
// meaning. The client waits for it before its call returns.
type lateRevocation struct {
	by    uint64
	lease *readLease
}

// revokeLeases returns when no other client has a lease on the keys. None gets one for atoll.ReadLeaseQuiet.
func (c *Client) revokeLeases(keys ...LeaseKey) error {
	if t := &c.f.leases; t.used.Load() {
		for !c.repeating() && t.othersInherit(c.id) { // A replayed change has revoked those before the crash.
			<-time.After(recoveryPoll)
		}
		t.revoke(c.id, keys)
		return c.awaitWritesOf(keys) // From here on, nobody else gets a write lease.
	}
	return nil
}

// RevokeAllLeases revokes every lease on an inode's attributes, for a change that the client's own kernel may overlook.
func (c *Client) RevokeAllLeases(ino uint64) {
	if t := &c.f.leases; t.used.Load() {
		t.revoke(noClient, []LeaseKey{{Ino: ino}})
	}
}

// entryKeys returns the keys that change when a name loses its inode. With mustBeEmpty it returns none for a directory
// that has entries: that call fails, and a kernel that drops a name also detaches the mounts below it.
func (c *Client) entryKeys(dir uint64, name string, mustBeEmpty bool) []LeaseKey {
	f, keys := c.f, []LeaseKey{{Ino: dir}}
	if !f.leases.hasOthers(c.id) || f.enter() != nil {
		return keys
	}
	defer f.exit()
	parent, in, _, err := f.lockEntry(dir, name)
	if err != nil { // The change reports the error, if it is one.
		return keys
	}
	defer f.release(parent)
	defer f.release(in)
	if mustBeEmpty && in.isDir() && in.rec.entries > 0 {
		return nil
	}
	return append(keys, LeaseKey{dir, name}, LeaseKey{Ino: in.ino})
}

// revokeForRename is revokeLeases for a rename, unless that is bound to fail.
func (c *Client) revokeForRename(from, to LeaseKey, m *move) error {
	source, target := c.entryKeys(from.Ino, from.Name, m.empty), c.entryKeys(to.Ino, to.Name, !m.exchange)
	nameTaken := m.noReplace && len(target) > 1
	if source == nil || target == nil || nameTaken {
		source, target = nil, nil
	}
	return c.revokeLeases(append(source, target...)...)
}

func (t *leaseTable) hasOthers(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.holders) > 1 || len(t.holders) == 1 && t.holders[id] == nil
}

// othersInherit reports whether another client may have leases from an earlier opening.
func (t *leaseTable) othersInherit(id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for other, h := range t.holders {
		if other != id && now.Before(h.inherited) {
			return true
		}
	}
	return false
}

func (t *leaseTable) revoke(by uint64, keys []LeaseKey) {
	t.mu.Lock()
	pending := t.beginRevocations(by, keys)
	t.mu.Unlock()
	for _, l := range pending {
		<-l.ended
	}
}

// beginRevocations records a change of the keys, and returns the leases that it has to wait for. mu is held.
func (t *leaseTable) beginRevocations(by uint64, keys []LeaseKey) (pending []*readLease) {
	for _, key := range keys {
		t.noteChange(by, key.Ino)
		for id, h := range t.holders {
			if l := h.leases[key]; id != by && l.live() {
				t.beginRevocation(h, l)
				pending = append(pending, l)
			}
		}
	}
	return pending
}

func (t *leaseTable) noteChange(by, ino uint64) {
	last, known := t.changes[ino]
	if !known && int64(len(t.changes)) >= min(maxLeases, t.memory.Limit()/4/changeBytes) {
		t.overflow = time.Now()
		return
	}
	if last.by != by {
		last.by, last.byOthers = by, last.at
	}
	last.at = time.Now()
	t.changes[ino] = last
	t.account()
}

// beginRevocation asks the holder, once, to give up a lease.
func (t *leaseTable) beginRevocation(h *leaseHolder, l *readLease) {
	if l.ended != nil {
		return
	}
	ctx, end := context.WithDeadline(context.Background(), l.expires)
	l.ended, l.end = ctx.Done(), end
	if h.invalidate == nil || l.outdated {
		return
	}
	if time.Until(l.expires) <= atoll.MountCacheMargin { // The notice could arrive after the change; see LeaseAttr for the harm.
		return
	}
	context.AfterFunc(ctx, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if ctx.Err() == context.DeadlineExceeded {
			h.barred = time.Now().Add(leasePenalty)
		}
	})
	h.invalidate(ctx, l.ReadLease, end)
}

// changed begins to revoke the leases that are left after a change. It does not block.
func (t *leaseTable) changed(by uint64, ch Change) {
	if !t.used.Load() {
		return
	}
	keys := []LeaseKey{{Ino: ch.Ino}, {Ino: ch.Child}, {ch.Parent, ch.Name}}
	if ch.Child == 0 { // A name that did not exist has no lease.
		keys = keys[:1]
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.beginRevocations(by, keys) {
		t.late = append(t.late, lateRevocation{by, l})
	}
	contentChanged := ch.Data || ch.Parent != 0
	for id, h := range t.holders {
		if l := h.leases[keys[0]]; l != nil && id != by && contentChanged {
			l.outdated = true
		}
	}
}

// aclChanged has the following call of changed revoke an inode's leases once more. A kernel that has a lease on the
// name may have read the ACL again since the first revocation. If its data are outdated, the change waits for the
// expiry instead; see LeaseAttr for why.
func (t *leaseTable) aclChanged(ino uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range t.holders {
		if l := h.leases[LeaseKey{Ino: ino}]; l != nil && l.ended != nil {
			h.leases[l.LeaseKey] = &readLease{ReadLease: l.ReadLease, expires: l.expires, outdated: l.outdated}
		}
	}
}

// awaitLate waits for a client's late revocations.
func (t *leaseTable) awaitLate(by uint64) {
	if !t.used.Load() {
		return
	}
	var pending []*readLease
	t.mu.Lock()
	for _, r := range t.late {
		if r.by == by {
			pending = append(pending, r.lease)
		}
	}
	t.mu.Unlock()
	for _, l := range pending {
		<-l.ended
	}
}

// AwaitReadLeases returns when the read leases of a closed file system have expired. Call it before replacing the
// contents, since the next opening then knows nothing of the sessions.
func (f *FS) AwaitReadLeases() {
	var left time.Duration
	f.leases.mu.Lock()
	for _, h := range f.leases.holders {
		left = max(left, time.Until(h.expires()))
	}
	f.leases.mu.Unlock()
	<-time.After(left)
}
