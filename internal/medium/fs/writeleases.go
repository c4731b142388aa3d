package fs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A write lease lets a remote mount report changes of a file that it has just created as done while they are still on
// their way here. Their space is set aside with the lease. The mount returns the lease unasked, a moment later, and
// other clients wait for that before they read or change the file (F19).
//
// Time does not end a write lease, because it does not deliver the changes. If the mount stays silent for its grace
// period, a client that needs the file takes away its right to replay them. A snapshot fails instead.

const (
	// WriteLeaseBytes is how much a mount may write under a write lease.
	WriteLeaseBytes = 512 << 10
	// A client may have maxClientWriteLeases at a time, and a file system maxWriteLeases.
	maxClientWriteLeases = 16
	maxWriteLeases       = 64
	// writeLeasePoll is how often a waiting client checks whether a write lease is overdue.
	writeLeasePoll = 250 * time.Millisecond
)

// errChangesAway says why a snapshot cannot be complete.
var errChangesAway = fmt.Errorf("a mount that is cut off may have unsent writes; retry when it is back or has been given up: %w", atoll.ErrUnavailable)

// errChangesLeft says that only the next opening can answer a call.
var errChangesLeft = fmt.Errorf("wait for the writes of another mount: %w", atoll.ErrClosed)

// writeLease is the record of a write lease. leaseTable.mu guards left and returned.
type writeLease struct {
	holder   *Client
	dir, ino uint64
	granted  time.Time
	left     int64 // left is the space that the holder has not used yet.
	returned bool  // All changes have arrived, but some may still be running.
	ended    chan struct{}
}

// LeaseWrites reports whether the client gets a write lease on a file that it has just created in a directory, and on
// which it has a lease from LeaseCreated. There are none with quotas, where space or memory is short, while writes
// wait for replicas, or beside a client with the cache lease, whose kernel would not wait for them.
func (c *Client) LeaseWrites(dir, ino uint64) bool {
	const margin = maxWriteLeases * WriteLeaseBytes
	f, t, key := c.f, &c.f.leases, LeaseKey{Ino: ino}
	hasSpace := !f.quotas.any.Load() && !f.dirty.stuck() && f.purse.has(margin) && f.vol.HasSpace(margin)
	hasMemory := f.dirty.bytes.Used()+f.purse.leased.Load()+WriteLeaseBytes <= f.dirty.most()
	if !hasSpace || !hasMemory || f.vol.BelowMinimum() || !c.Recoverable() || f.clients.lessee.Load() != nil {
		return false
	}
	defer f.updateClaim()
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.holders[c.id]; h == nil || !h.leases[key].undisputed() || len(t.writes) == maxWriteLeases || t.freezes > 0 {
		return false
	}
	for id, h := range t.holders {
		if id != c.id && h.leases[key].live() {
			return false
		}
	}
	own := 0
	for _, l := range t.writes {
		if l.holder.id == c.id {
			own++
		}
	}
	if own == maxClientWriteLeases {
		return false
	}
	t.writes = append(t.writes, &writeLease{holder: c, dir: dir, ino: ino, granted: time.Now(), left: WriteLeaseBytes, ended: make(chan struct{})})
	f.purse.leased.Add(WriteLeaseBytes)
	return true
}

// writeLease returns the write lease on an inode, or nil. mu is held.
func (t *leaseTable) writeLease(ino uint64) *writeLease {
	if i := slices.IndexFunc(t.writes, func(l *writeLease) bool { return l.ino == ino }); i >= 0 {
		return t.writes[i]
	}
	return nil
}

// ReturnWriteLease records that all changes under the client's write lease have arrived. The caller calls end when they
// have run. If one has failed, the lease stays until the mount has replayed it.
func (c *Client) ReturnWriteLease(ino uint64) (end func(succeeded bool)) {
	t := &c.f.leases
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.writeLease(ino)
	if l == nil || l.holder.id != c.id {
		return func(bool) {}
	}
	l.returned = true
	return func(succeeded bool) {
		if succeeded {
			c.f.endWriteLeases(func(o *writeLease) bool { return o == l })
			return
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		l.returned = false
	}
}

// EndWriteLeases ends all of the client's write leases. Call it when none of its changes is on its way any more.
func (c *Client) EndWriteLeases() {
	c.f.endWriteLeases(func(l *writeLease) bool { return l.holder.id == c.id })
}

func (f *FS) endWriteLeases(due func(*writeLease) bool) {
	t := &f.leases
	t.mu.Lock()
	defer t.mu.Unlock()
	t.writes = slices.DeleteFunc(t.writes, func(l *writeLease) bool {
		if !due(l) {
			return false
		}
		f.purse.leased.Add(-WriteLeaseBytes)
		close(l.ended)
		return true
	})
}

// admitWrite is admit for a write, which also waits for memory. It reports whether the client's write lease has set
// the space aside. Such a write must not be refused, and must not wait for memory, since its whole mount waits for it.
func (c *Client) admitWrite(ctx context.Context, ino uint64, n int64) (prepaid bool, err error) {
	f := c.f
	if prepaid = c.spendLeased(ino, n); !prepaid {
		err = f.awaitMemory(ctx)
	}
	if err == nil && (!prepaid || f.vol.HasSpace(n)) {
		err = f.admit(ctx, n)
	}
	if prepaid && errors.Is(err, ErrNoSpace) {
		err = nil
	}
	return prepaid, err
}

func (c *Client) spendLeased(ino uint64, n int64) bool {
	t := &c.f.leases
	if c.f.purse.leased.Load() == 0 {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.writeLease(ino)
	if l == nil || l.holder.id != c.id || l.left < n {
		return false
	}
	l.left -= n
	return true
}

// awaitWrites returns when a file has all changes that another mount has reported as done, or when that mount has lost
// them. The caller holds no lock. It fails if the changes can only reach the next opening.
func (c *Client) awaitWrites(ino uint64) error {
	return c.awaitWriteLeases(func(l *writeLease) bool { return l.ino == ino })
}

// awaitWritesIn is awaitWrites for all files of a directory.
func (c *Client) awaitWritesIn(dir uint64) error {
	return c.awaitWriteLeases(func(l *writeLease) bool { return l.dir == dir })
}

// awaitWritesTo is awaitWrites for the file that a name means.
func (c *Client) awaitWritesTo(dir uint64, name string) error {
	if c.f.purse.leased.Load() == 0 {
		return nil
	}
	return c.awaitWritesOf(c.entryKeys(dir, name, false))
}

// awaitWritesOf is awaitWrites for the inodes of some keys.
func (c *Client) awaitWritesOf(keys []LeaseKey) error {
	for _, key := range keys {
		if err := c.awaitWrites(key.Ino); err != nil {
			return err
		}
	}
	return nil
}

// awaitOthersWrites waits for the write leases of all other mounts. One that is cut off keeps its right to replay.
func (c *Client) awaitOthersWrites(ctx context.Context) error {
	for _, l := range c.f.writeLeases(func(l *writeLease) bool { return l.holder.id != c.id }) {
		if err := c.f.awaitReturn(ctx, l); err != nil && err != errChangesAway {
			return err
		}
	}
	return nil
}

func (c *Client) awaitWriteLeases(wanted func(*writeLease) bool) error {
	f := c.f
	if c == f.trash.c || c.Recovering() { // The trash works within the holder's own calls, and a replay holds up the holder's.
		return nil
	}
	for _, l := range f.writeLeases(wanted) {
		if l.holder.id == c.id {
			continue
		}
		if err := f.awaitReturn(context.Background(), l); err == errChangesAway {
			l.holder.dropUnsent()
		} else if err != nil {
			return err
		}
	}
	return nil
}

// suspendWriteLeases waits for the end of all write leases. No new one is granted until resume, which the caller also
// calls after an error. Otherwise a snapshot of several media could have what a program did after a write that it lacks.
func (f *FS) suspendWriteLeases(ctx context.Context) (resume func(), err error) {
	count := func(n int) {
		f.leases.mu.Lock()
		defer f.leases.mu.Unlock()
		f.leases.freezes += n
	}
	count(1)
	for _, l := range f.writeLeases(func(*writeLease) bool { return true }) {
		if err = f.awaitReturn(ctx, l); err != nil {
			break
		}
	}
	return func() { count(-1) }, err
}

func (f *FS) writeLeases(wanted func(*writeLease) bool) (list []*writeLease) {
	if f.purse.leased.Load() == 0 {
		return nil
	}
	f.leases.mu.Lock()
	defer f.leases.mu.Unlock()
	for _, l := range f.leases.writes {
		if wanted(l) {
			list = append(list, l)
		}
	}
	return list
}

// awaitReturn waits until a write lease has ended. It returns errChangesAway if that is overdue. A mount cannot come
// back to an opening that is leaving, so that returns ErrClosed instead, and the mount keeps its token for the next.
func (f *FS) awaitReturn(ctx context.Context, l *writeLease) error {
	for !f.overdue(l) {
		select {
		case <-l.ended:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(writeLeasePoll):
		}
		if f.Ended() || f.Leaving() && l.holder.isAbsent() {
			return errChangesLeft
		}
	}
	if f.Leaving() {
		return errChangesLeft
	}
	return errChangesAway
}

// NoteHeard records that a message of the client's mount has arrived. The return of a write lease may be queued behind it.
func (c *Client) NoteHeard(at time.Time) { c.session.heard.Store(at.UnixNano()) }

// overdue counts only time in which the mount could have reached this primary.
func (f *FS) overdue(l *writeLease) bool {
	now, limit := time.Now(), atoll.LiveMountGrace
	age := min(now.Sub(l.granted), f.sinceOutage(now))
	f.leases.mu.Lock()
	defer f.leases.mu.Unlock()
	if l.returned || now.Sub(time.Unix(0, l.holder.session.heard.Load())).Abs() <= limit {
		limit = MaxPause
	}
	return age > limit && slices.Contains(f.leases.writes, l)
}

// dropUnsent ensures that the changes under the client's write leases never arrive. If there were any, its mount cannot
// recover.
func (c *Client) dropUnsent() {
	r := &c.f.recoveries
	r.mu.Lock()
	disconnect := c.session.disconnect
	r.mu.Unlock()
	if disconnect != nil {
		disconnect()
	}
	if c.revoke() == nil { // An error means that the file system has failed.
		c.EndWriteLeases()
	}
}
