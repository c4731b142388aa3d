package fs

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A session is what the file system knows of a mount: the inodes that its kernel holds, its
// locks, and whether it has the lease. A mount can leave its session behind and resume it later,
// also after the file system was closed and opened by another server. The steps are Suspend,
// Park, Resume and CaughtUp.

const (
	// MaxPause is how long a mount usually waits to resume its session.
	MaxPause = atoll.MaxMountPause
	// MaxOutage is how long a session without the lease is kept while the file system cannot serve it.
	MaxOutage = 24 * time.Hour
	// maxMissed bounds the changes that wait for one session.
	maxMissed = 1 << 16
	// maxParked bounds the parked sessions without an owner, and maxOwnerParked those of each owner.
	maxParked      = 256
	maxOwnerParked = 16
)

// ErrNoSession is returned for a session that has expired, was evicted in favour of other clients, or belongs
// to a state of the file system that a crash or a restore has replaced.
var ErrNoSession = fmt.Errorf("the file system no longer has the mount's session: %w", atoll.ErrConflict)

// SessionOptions let a client park.
type SessionOptions struct {
	// Owner is empty for an administrator. It must be the same when the session is resumed.
	Owner string
	// Place, unless empty, names the mount point. A new mount there ends a parked or crashed one
	// immediately.
	Place string
	// Exclusive keeps out other mounts, and other clients' changes once the client has the lease.
	Exclusive bool
	// Pause is called when the file system is about to close. It parks the client if it can, and
	// returns within a few seconds.
	Pause func()
	// Journal says that the mount may keep a journal, for Recover.
	Journal bool
	// Disconnect, if not nil, causes the client to be abandoned soon. It is called when the mount has given up the
	// connection. It is nil for a mount of the primary's own server.
	Disconnect func()
}

// session stands between other clients and the callbacks of a client that can park.
type session struct {
	recoverable
	owner      string
	exclusive  bool
	mountPoint string                 // mountPoint is the mount point at which the session began.
	recall     atomic.Pointer[func()] // recall is nil while the session is suspended.

	mu     sync.RWMutex // mu is held for reading while notify runs.
	notify func(Change) // notify is nil while the session is suspended.

	missedMu sync.Mutex
	missed   map[Change]struct{}
	overflow atomic.Bool // Something is missing from missed.

	// lockTable.mu guards the fields below.
	place  string
	pause  func()
	lock   func(uint64, LockHolder, Lock) error // lock is nil until the session has caught up.
	next   func(uint64, LockHolder, Lock) error // CaughtUp sets lock to next.
	parked time.Time                            // parked is when the session was parked, or zero.
	wanted bool                                 // The session has blocked another client's lock request.
}

// ID returns the client's unique number, which stays the same after a resume.
func (c *Client) ID() uint64 { return c.id }

// interpose puts a session between a new client and the others.
func (c *Client) interpose(o SessionOptions) {
	c.session = &session{owner: o.Owner, exclusive: o.Exclusive, mountPoint: o.Place, place: o.Place, pause: o.Pause, notify: c.o.Notify, lock: c.o.Lock, missed: map[Change]struct{}{}}
	c.session.journal, c.session.disconnect = o.Journal, o.Disconnect
	c.o.Notify, c.o.Lock = c.notifyOrKeep, c.forwardLock
	c.recall = func() {
		if recall := c.session.recall.Load(); recall != nil {
			(*recall)()
		}
	}
}

// HasLease reports whether the client has the lease.
func (c *Client) HasLease() bool {
	l := c.f.clients.lessee.Load()
	return l != nil && l.id == c.id
}

func (c *Client) notifyOrKeep(ch Change) {
	s := c.session
	s.mu.RLock()
	defer s.mu.RUnlock()
	switch {
	case s.notify != nil:
		s.notify(ch)
	case c.HasLease():
		s.keep(ch)
	default:
		if hint, ok := c.Hint(ch); ok {
			s.keep(hint)
		}
	}
}

// Hint returns the part of a change that a client without the lease needs: names whose files it must release,
// and changes that a file's timestamp does not reveal.
func (c *Client) Hint(ch Change) (Change, bool) {
	switch {
	case ch.Gone != 0 && c.Holding(ch.Gone):
		return Change{Parent: ch.Parent, Name: ch.Name}, true
	case ch.Dated && c.Holding(ch.Ino):
		return Change{Ino: ch.Ino, Data: true}, true
	}
	return Change{}, false
}

// keep queues a change for later delivery. All writes to a file merge into one change.
func (s *session) keep(ch Change) {
	ch.Off, ch.Len, ch.Gone, ch.Dated = 0, 0, 0, false
	s.missedMu.Lock()
	defer s.missedMu.Unlock()
	if _, known := s.missed[ch]; !known && len(s.missed) >= maxMissed {
		s.overflow.Store(true)
		return
	}
	s.missed[ch] = struct{}{}
}

// forwardLock passes another client's lock to the kernel, unless that is suspended: Relock makes up for it.
// lockTable.mu is held.
func (c *Client) forwardLock(ino uint64, who LockHolder, l Lock) error {
	if c.session.lock == nil {
		return nil
	}
	return c.session.lock(ino, who, l)
}

// Suspend stops the calls of Notify and Lock; none runs when it returns. Later notifications are queued.
// The client's own calls still work.
func (c *Client) Suspend() {
	s := c.session
	c.f.locks.mu.Lock()
	s.lock, s.next = nil, nil
	c.f.locks.mu.Unlock()
	s.mu.Lock()
	s.notify = nil
	s.mu.Unlock()
	s.recall.Store(nil)
}

// Park hands the session of a suspended, idle client to the file system. unnotified lists the changes that its
// kernel has not received yet. Park returns the number that Resume needs. After an error, close the client.
func (c *Client) Park(unnotified []Change) (id uint64, err error) {
	c.unregister()
	return c.park(unnotified)
}

// ParkRecoverable is Park for a client that has just synced. If it has no lease and keeps a journal, it stays
// recoverable, in case a crash loses the parked session. from is then the checkpoint of its empty journal.
func (c *Client) ParkRecoverable(unnotified []Change) (id uint64, from Checkpoint, err error) {
	locks := c.heldLocks(&c.f.locks)
	if !c.sharesJournal() || !c.Recoverable() || len(locks) > maxCheckpointLocks {
		id, err = c.Park(unnotified)
		return id, Checkpoint{}, err
	}
	id, err = c.park(unnotified)
	return id, Checkpoint{Session: c.id, Token: c.session.token.Load(), Locks: locks}, err
}

func (c *Client) park(unnotified []Change) (id uint64, err error) {
	f, s := c.f, c.session
	f.users.Add(1) // This avoids enter, which may wait for the medium's lease.
	defer f.exit()
	if f.closed.Load() {
		return 0, fmt.Errorf("park a mount: %w", atoll.ErrClosed)
	}
	if f.opts.ReadOnly {
		return c.parkVersion()
	}
	f.locks.mu.Lock()
	defer f.locks.mu.Unlock()
	for _, ch := range unnotified {
		s.keep(ch)
	}
	same := len(slices.DeleteFunc(f.parked(), func(o *Client) bool { return o.session.owner != s.owner }))
	if same >= maxParked || s.owner != "" && same >= maxOwnerParked {
		return 0, fmt.Errorf("%d mounts are paused already: %w", same, atoll.ErrBusy)
	}
	s.parked, s.wanted, s.pause = time.Now(), false, nil
	return c.id, nil
}

// Locked returns the inodes in which the client has locks.
func (c *Client) Locked() (inos []uint64) {
	t := &c.f.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino, list := range t.files {
		if slices.ContainsFunc(list, func(h heldLock) bool { return h.Client == c }) {
			inos = append(inos, ino)
		}
	}
	return inos
}

// parkVersion needs no session, since nothing changes in a version. Its locks cannot be stored.
func (c *Client) parkVersion() (id uint64, err error) {
	t := &c.f.locks
	t.mu.Lock()
	busy := len(t.files) > 0
	t.mu.Unlock()
	if busy {
		return 0, fmt.Errorf("locks in a version cannot be kept: %w", atoll.ErrBusy)
	}
	c.Close()
	return c.f.versionID(), nil
}

// versionID stands for the session of any mount of a version; 0 if the version is not known.
func (f *FS) versionID() uint64 {
	if f.opts.Medium == 0 {
		return 0
	}
	return f.opts.Medium<<32 ^ f.opts.Version
}

// parked returns the parked clients. lockTable.mu is held.
func (f *FS) parked() (list []*Client) {
	for _, c := range f.clients.all() {
		if c.session != nil && !c.session.parked.IsZero() {
			list = append(list, c)
		}
	}
	return list
}

// findParked returns a parked client, or nil. lockTable.mu is held.
func (f *FS) findParked(id uint64, owner string) *Client {
	for _, c := range f.parked() {
		if c.id == id && c.session.owner == owner {
			return c
		}
	}
	return nil
}

// Resume continues a parked session with new callbacks, once. recall is as for Lease. The caller notifies its
// kernel of the changes that were missed, and then calls CaughtUp.
func (f *FS) Resume(id uint64, o ClientOptions, recall func()) (c *Client, missed []Change, err error) {
	if err := f.enter(); err != nil {
		return nil, nil, err
	}
	defer f.exit()
	if f.opts.ReadOnly {
		if id == 0 || id != f.versionID() {
			if missed, err = f.missedInVersion(id, o.Session.Owner); err != nil {
				return nil, nil, err
			}
		}
		return f.Attach(o), missed, nil
	}
	if c, err = f.unpark(id, o); err != nil {
		return nil, nil, err
	}
	s := c.session
	if err := c.journalEmptied(); err != nil {
		c.Close()
		return nil, nil, err
	}
	f.recoveries.mu.Lock()
	s.disconnect = o.Session.Disconnect
	f.recoveries.mu.Unlock()
	if err := c.restoreGrace(); err != nil {
		c.Close()
		return nil, nil, err
	}
	s.recall.Store(&recall)
	s.mu.Lock()
	s.notify = o.Notify
	s.missedMu.Lock()
	missed = slices.Collect(maps.Keys(s.missed))
	s.missed = map[Change]struct{}{}
	s.missedMu.Unlock()
	s.mu.Unlock()
	if s.overflow.Load() {
		c.Close()
		return nil, nil, ErrNoSession
	}
	return c, missed, nil
}

func (f *FS) unpark(id uint64, o ClientOptions) (*Client, error) {
	f.locks.mu.Lock()
	defer f.locks.mu.Unlock()
	if f.closing.Load() { // The session would not be asked to pause again.
		return nil, fmt.Errorf("resume a mount: %w", atoll.ErrClosed)
	}
	c := f.findParked(id, o.Session.Owner)
	if c == nil {
		return nil, ErrNoSession
	}
	s := c.session
	s.parked, s.place, s.pause, s.next = time.Time{}, o.Session.Place, o.Session.Pause, o.Lock
	c.o.Demoted, c.o.MaxLocks = o.Demoted, o.MaxLocks
	c.KeepAtime(o.KeepAtime)
	return c, nil
}

// CaughtUp says that the kernel of a resumed client has been notified of all that it missed.
// Calls of Lock begin again. After an error, close the client.
func (c *Client) CaughtUp() error {
	s, t := c.session, &c.f.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.next == nil { // The session was suspended again.
		return nil
	}
	if s.overflow.Load() {
		return ErrNoSession
	}
	s.lock, s.next = s.next, nil
	return nil
}

// evict ends the parked sessions that are due. Their mounts cannot resume, and so cannot write
// under a lock that another program gets now.
func (f *FS) evict(due func(*Client) bool) {
	f.locks.mu.Lock()
	list := slices.DeleteFunc(f.parked(), func(c *Client) bool { return !due(c) })
	for _, c := range list {
		c.session.parked = time.Time{}
	}
	f.locks.mu.Unlock()
	for _, c := range list {
		f.log.Warn("paused mount given up; its open files will return errors", "place", c.session.place)
		c.Close()
	}
}

// expireSessions ends parked and crashed sessions that are too old, in the way, or too far behind.
// Those without the lease do not age while their mounts could not have come back.
func (f *FS) expireSessions(now time.Time) {
	f.leases.sweep()
	served := f.sinceOutage(now)
	if served == 0 {
		return
	}
	served = min(served, now.Sub(f.opened))
	f.evict(func(c *Client) bool {
		s := c.session
		age := now.Sub(s.parked).Abs()
		if age < MaxOutage && !c.HasLease() {
			age = min(age, served)
		}
		blocksOthers := s.wanted && min(age, served) > atoll.MountLockGrace
		return age > 2*MaxPause || blocksOthers || s.overflow.Load()
	})
	f.dropCrashed(func(c *Client) bool {
		lostAt := c.session.lostAt.Load()
		if lostAt == 0 { // The session has just been recovered.
			return false
		}
		age := min(now.Sub(time.Unix(0, lostAt)).Abs(), served)
		absent := min(age+time.Duration(c.session.silence.Load()), served)
		late := absent > atoll.MountLockGrace && age > atoll.MountGrace
		return age > MaxPause || late && c.locksWanted()
	})
	if served > atoll.MountGrace && slices.ContainsFunc(f.clients.all(), (*Client).isAbsent) {
		f.noteAbsentMounts(now.Add(-atoll.MountGrace))
	}
	if served > atoll.LiveMountGrace {
		f.noteMissingMounts(now.Add(-atoll.LiveMountGrace))
	}
}

// locksWanted reports whether another client may be waiting for a lock of this one.
func (c *Client) locksWanted() bool {
	c.f.locks.mu.Lock()
	defer c.f.locks.mu.Unlock()
	return c.session.wanted
}

// pauseClients lets all clients park before the file system closes.
func (f *FS) pauseClients(ctx context.Context) {
	var wg sync.WaitGroup
	f.locks.mu.Lock()
	f.closing.Store(true)
	for _, c := range f.clients.all() {
		if c.session != nil && c.session.pause != nil && ctx.Err() == nil {
			wg.Go(c.session.pause)
		}
	}
	f.locks.mu.Unlock()
	wg.Wait()
}
