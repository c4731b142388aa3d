package fs

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// A read lease lets a mount without the cache lease cache one name, or one inode's attributes, for atoll.MountCacheTime at
// most. This file grants read leases, and revocation.go ends them before a change (F12).

const (
	// LeaseSpan is the longest time for which a lease can delay a change.
	LeaseSpan = atoll.MountCacheTime + atoll.MountCacheMargin
	// leasePenalty is how long a client gets no leases after it has let a revocation run into the expiry.
	leasePenalty = 10 * time.Second
	// maxLeases bounds a file system's leases, and also its recently changed inodes. Beyond it no new key is leased.
	maxLeases = 1 << 15
	// leaseBytes and changeBytes estimate the memory of a lease, without its name, and of a recent change.
	leaseBytes  = 224
	changeBytes = 128
)

// LeaseKey is what a read lease covers: a name in the directory Ino, or without a name the attributes of Ino.
type LeaseKey struct {
	Ino  uint64
	Name string
}

// ReadLease describes a lease that is being revoked.
type ReadLease struct {
	LeaseKey
	// Target is the inode that the client must hold in order to use the lease.
	Target uint64
	// Renamed says that the name has its lease from the client's own rename, which may still be running.
	Renamed bool
}

// Invalidator begins to remove what a lease covers from a client's cache, and calls removed if that succeeds. It must
// neither block nor call the file system. ctx ends with the lease.
type Invalidator func(ctx context.Context, l ReadLease, removed func())

// readLease is the record of a lease. It stays for atoll.MountCacheTime after the expiry.
type readLease struct {
	ReadLease
	expires  time.Time
	ended    <-chan struct{} // ended is nil until a revocation begins.
	end      func()          // end closes ended.
	outdated bool            // Another client has changed the data or the listing since the grant.
}

// leaseHolder has the leases of one client, and outlives it until they have expired.
type leaseHolder struct {
	leases     map[LeaseKey]*readLease
	invalidate Invalidator // invalidate is nil while the client cannot be reached.
	inherited  time.Time   // Until then the client may have any lease from an earlier opening.
	barred     time.Time   // Until then the client gets no lease.
	moving     int         // moving counts the client's running renames and removals.
	moved      time.Time   // moved is when the last of these ended.
}

// lastChange says who has changed an inode recently.
type lastChange struct {
	by           uint64
	at, byOthers time.Time
}

// leaseTable has the read leases of a file system.
type leaseTable struct {
	used   atomic.Bool  // used says that holders is not empty.
	memory *budget.Part // Leases may fill three quarters of it, and changes the rest.

	mu       sync.Mutex // mu guards the fields below and all that they point to. It is held for memory work only.
	holders  map[uint64]*leaseHolder
	count    int   // count is the number of leases.
	bytes    int64 // bytes is their memory.
	changes  map[uint64]lastChange
	overflow time.Time // A change at this time is missing from changes.
	late     []lateRevocation
	writes   []*writeLease
	freezes  int // So many snapshots are under way.
}

// holder returns a client's record, which it adds if necessary.
func (t *leaseTable) holder(id uint64) *leaseHolder {
	if t.holders == nil {
		t.holders, t.changes = map[uint64]*leaseHolder{}, map[uint64]lastChange{}
	}
	if t.holders[id] == nil {
		t.holders[id] = &leaseHolder{leases: map[LeaseKey]*readLease{}}
		t.used.Store(true)
	}
	return t.holders[id]
}

// AcceptLeases lets the client get read leases, until it is called with nil. No call of invalidate runs after that.
func (c *Client) AcceptLeases(invalidate Invalidator) {
	if !c.f.opts.ReadLeases || c.f.opts.ReadOnly {
		return
	}
	t := &c.f.leases
	t.mu.Lock()
	defer t.mu.Unlock()
	t.holder(c.id).invalidate = invalidate
}

// EndsWithPrimary says that the client's mount is served by this process and keeps no journal.
func (c *Client) EndsWithPrimary() { c.endsWithPrimary.Store(true) }

// leaseTime returns the length of a lease that begins now. The next opening must find the session in the index, or it
// would not wait for the lease. That does not hold for a mount that a crash of the primary ends.
func (c *Client) leaseTime() time.Duration {
	o := &c.f.opts
	accounted := o.Epoch == 0 || c.Recoverable() || c.endsWithPrimary.Load()
	if !o.ReadLeases || !accounted {
		return 0
	}
	return c.f.cacheTime()
}

// leasable excludes set-ID files, whose mode a client's own write changes unknown to its kernel.
func leasable(a *Attr) bool { return a.IsDir() || a.Mode&SetIDBits == 0 }

// LeaseEntry returns how long the client may cache the name and the attributes from a Lookup that began at since.
func (c *Client) LeaseEntry(dir uint64, name string, a *Attr, since time.Time) (forName, forAttr time.Duration) {
	t, d := &c.f.leases, c.leaseTime()
	if d == 0 || !leasable(a) || name == "." || name == ".." {
		return 0, 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	h, expires := t.eligible(c.id, a.Ino, since), time.Now().Add(d+atoll.MountCacheMargin)
	if h == nil || !t.fits(h, LeaseKey{Ino: a.Ino}) {
		return 0, 0
	}
	t.grant(h, ReadLease{LeaseKey: LeaseKey{Ino: a.Ino}, Target: a.Ino}, expires)
	if t.eligible(c.id, dir, since) == nil || h.moving > 0 || h.moved.After(since) || !t.fits(h, LeaseKey{dir, name}) {
		return 0, d
	}
	t.grant(h, ReadLease{LeaseKey: LeaseKey{dir, name}, Target: a.Ino}, expires)
	return d, d
}

// LeaseAttr returns how long the client may cache the result of an Attr that began at since.
//
// A kernel discards an answer that a revocation overtakes, and reads its cached pages anyway. So an answer that may
// have news of other clients' changes gets no lease; the next one does. Nor does an inode that may have an ACL, which a
// kernel refreshes with a lookup but not with this answer.
func (c *Client) LeaseAttr(a *Attr, since time.Time) time.Duration {
	return c.leaseAttr(a, since, false)
}

// LeaseCreated is LeaseAttr for an inode that the client began to create at since. An inode that gets the lease has no
// extended attributes.
func (c *Client) LeaseCreated(a *Attr, since time.Time) time.Duration {
	return c.leaseAttr(a, since, true)
}

// RenewLease extends the client's lease on a directory's attributes, unless it has been interrupted. It returns how long
// the lease lasts from now on.
func (c *Client) RenewLease(dir uint64) time.Duration {
	t, d := &c.f.leases, c.leaseTime()
	t.mu.Lock()
	defer t.mu.Unlock()
	now, key := time.Now(), LeaseKey{Ino: dir}
	h := t.eligible(c.id, dir, now)
	if d == 0 || h == nil || !h.leases[key].undisputed() || !t.fits(h, key) {
		return 0
	}
	t.grant(h, ReadLease{LeaseKey: key, Target: dir}, now.Add(d+atoll.MountCacheMargin))
	return d
}

func (c *Client) leaseAttr(a *Attr, since time.Time, created bool) time.Duration {
	t, d := &c.f.leases, c.leaseTime()
	if d == 0 || !leasable(a) || c.f.mayHaveACL(a.Ino) {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	h, key, now := t.eligible(c.id, a.Ino, since), LeaseKey{Ino: a.Ino}, time.Now()
	if h == nil || !t.fits(h, key) {
		return 0
	}
	expires := now.Add(d + atoll.MountCacheMargin)
	if l := h.leases[key]; !created && (l == nil || l.obsolete(now)) {
		d, expires = 0, now
	}
	t.grant(h, ReadLease{LeaseKey: key, Target: a.Ino}, expires)
	return d
}

func (f *FS) mayHaveACL(ino uint64) bool {
	in, err := f.enterInode(ino)
	if err != nil {
		return true
	}
	defer f.exitInode(in)
	return in.rec.flags&flagXattrs != 0
}

// eligible returns a client's record if it may lease what it began to read of an inode at since, or else nil.
func (t *leaseTable) eligible(id, ino uint64, since time.Time) *leaseHolder {
	h, last := t.holders[id], t.changes[ino]
	if last.by == id {
		last.at = last.byOthers
	}
	if h == nil || h.invalidate == nil || since.Before(h.barred) {
		return nil
	}
	if l := t.writeLease(ino); l != nil && l.holder.id != id {
		return nil
	}
	if time.Since(since) > atoll.MountCacheTime { // A sweep may have removed a change that followed the read.
		return nil
	}
	if quiet := since.Add(-atoll.ReadLeaseQuiet); last.at.After(quiet) || t.overflow.After(quiet) {
		return nil
	}
	return h
}

// fits reports whether the table can take a lease. A renewal fits unless the memory has shrunk, so that the table then
// shrinks too.
func (t *leaseTable) fits(h *leaseHolder, key LeaseKey) bool {
	free := t.memory.Limit()/4*3 - t.bytes
	if h.leases[key] != nil {
		return free >= 0
	}
	return t.count < maxLeases && free >= key.bytes()
}

// bytes estimates the memory of a lease on the key.
func (k LeaseKey) bytes() int64 { return leaseBytes + int64(len(k.Name)) }

// account reports the table's memory to the budget.
func (t *leaseTable) account() { t.memory.Set(t.bytes + int64(len(t.changes))*changeBytes) }

// grant records a lease, without shortening an earlier one of the same key.
func (t *leaseTable) grant(h *leaseHolder, l ReadLease, expires time.Time) {
	if old := h.leases[l.LeaseKey]; old == nil {
		t.count, t.bytes = t.count+1, t.bytes+l.bytes()
		t.account()
	} else if old.expires.After(expires) {
		expires = old.expires
	}
	h.leases[l.LeaseKey] = &readLease{ReadLease: l, expires: expires}
}

// remove ends a lease that the client no longer uses.
func (t *leaseTable) remove(h *leaseHolder, key LeaseKey) {
	if l := h.leases[key]; l != nil {
		if l.end != nil {
			l.end()
		}
		delete(h.leases, key)
		t.count, t.bytes = t.count-1, t.bytes-key.bytes()
		t.account()
	}
}

// live reports whether the client may still use a lease, which may be nil.
func (l *readLease) live() bool {
	if l == nil {
		return false
	}
	select {
	case <-l.ended:
		return false
	default:
		return time.Now().Before(l.expires)
	}
}

// undisputed reports whether a lease, which may be nil, is live, and no other client has begun to change its inode.
func (l *readLease) undisputed() bool { return l.live() && l.ended == nil && !l.outdated }

func (l *readLease) obsolete(now time.Time) bool { return now.Sub(l.expires) > atoll.MountCacheTime }

// MoveLease runs the client's own rename, or its removal of from if to is zero. A kernel moves a cached name with its
// timeout, so the lease has to follow.
func (c *Client) MoveLease(from, to LeaseKey, exchange bool, change func() error) error {
	t := &c.f.leases
	t.mu.Lock()
	h := t.holders[c.id]
	if h == nil {
		t.mu.Unlock()
		return change()
	}
	h.moving++
	source, target := h.leases[from], h.leases[to]
	if source.live() && to.Name != "" {
		t.grant(h, ReadLease{to, source.Target, true}, source.expires)
	}
	if target.live() && exchange {
		t.grant(h, ReadLease{from, target.Target, true}, target.expires)
	}
	t.mu.Unlock()
	err := change()
	t.mu.Lock()
	defer t.mu.Unlock()
	h.moving, h.moved = h.moving-1, time.Now()
	if err == nil && !exchange {
		t.remove(h, from)
	}
	return err
}

// HasReadLeases reports whether the client may still be using a read lease.
func (c *Client) HasReadLeases() bool {
	t := &c.f.leases
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.holders[c.id]
	return h != nil && time.Now().Before(h.expires())
}

// expires returns when the last of the holder's leases ends.
func (h *leaseHolder) expires() time.Time {
	last := h.inherited
	for _, l := range h.leases {
		if l.expires.After(last) && l.live() {
			last = l.expires
		}
	}
	return last
}

// ReleaseLeases reports that the client uses none of its read leases, so that no change waits for them.
func (c *Client) ReleaseLeases() {
	t := &c.f.leases
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.holders[c.id]; h != nil {
		h.inherited = time.Time{}
		for key := range h.leases {
			t.remove(h, key)
		}
	}
}

// inheritLeases accounts for the leases that a stored session may have got just before this opening.
func (f *FS) inheritLeases(id uint64) {
	if f.opts.ReadLeases {
		f.leases.mu.Lock()
		defer f.leases.mu.Unlock()
		f.leases.holder(id).inherited = f.opened.Add(LeaseSpan)
	}
}

// sweep removes the records that no longer matter.
func (t *leaseTable) sweep() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	changes := len(t.changes)
	maps.DeleteFunc(t.changes, func(_ uint64, c lastChange) bool { return now.Sub(c.at) > atoll.ReadLeaseQuiet })
	t.changes = shrunk(t.changes, changes)
	t.account()
	t.late = slices.DeleteFunc(t.late, func(r lateRevocation) bool { return !r.lease.live() })
	for id, h := range t.holders {
		leases := len(h.leases)
		for key, l := range h.leases {
			if l.obsolete(now) {
				t.remove(h, key)
			}
		}
		h.leases = shrunk(h.leases, leases)
		writing := slices.ContainsFunc(t.writes, func(l *writeLease) bool { return l.holder.id == id }) // Changes must still wait.
		if h.invalidate == nil && len(h.leases) == 0 && !writing && now.After(h.inherited) && now.After(h.barred) {
			delete(t.holders, id)
		}
	}
	t.used.Store(len(t.holders) > 0)
}

// shrunk copies a map that has lost more than half of its entries, because a map never frees their memory.
func shrunk[K comparable, V any](m map[K]V, before int) map[K]V {
	if 2*len(m) >= before {
		return m
	}
	return maps.Collect(maps.All(m))
}
