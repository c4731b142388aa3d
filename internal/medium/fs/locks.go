package fs

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"
)

// The lock table decides on the locks of all mounts. Only a kernel with the cache lease keeps its
// programs' locks itself. In a version, which has many mounts, its client tells the kernel of the locks
// of all others (ClientOptions.Lock), and the kernel says whether its programs have any in their way.

// Lock is a lock of fcntl(2) on bytes of a file, or one of flock(2) on all of it.
type Lock struct {
	Owner    uint64 // within the client
	File     uint64 // the open file through which it was taken
	From, To int64  // first and last byte; to the end is math.MaxInt64
	Kind     LockKind
	Flock    bool
	PID      uint32
}

// LockKind says what a lock keeps out.
type LockKind uint8

// What locks can be.
const (
	Unlock LockKind = iota
	ReadLock
	WriteLock
)

// LockHolder is a program that locks, among those of all clients.
type LockHolder struct {
	Client *Client
	Owner  uint64
	Flock  bool
}

// heldLock is a lock and who has it.
type heldLock struct {
	LockHolder
	Lock
}

// lockTable is the locks of all files.
type lockTable struct {
	mu      sync.Mutex // also held while clients are told
	files   map[uint64][]heldLock
	changed chan struct{} // closed when a lock went
	waiters map[LockHolder][]*lockWaiter
	closing map[closingFile]time.Time
}

func (h *heldLock) blocks(l *heldLock) bool {
	return h.LockHolder != l.LockHolder && h.LockHolder.Flock == l.LockHolder.Flock && h.From <= l.To && l.From <= h.To &&
		(h.Kind == WriteLock || l.Kind == WriteLock)
}

// Lock takes, changes or gives back a lock. While another one is in its way it waits, or
// with wait nil returns ErrLocked; when wait is closed it returns ErrInterrupted.
// A wait that could never end returns ErrDeadlock.
func (c *Client) Lock(ctx context.Context, ino uint64, l Lock, wait <-chan struct{}) error {
	if l.From < 0 || l.To < l.From {
		return ErrInvalid
	}
	if p := c.replaying(); p != nil {
		if c.o.MaxLocks == 0 || len(c.heldLocks(&p.locks)) <= 2*c.o.MaxLocks { // else checkLocks refuses them
			p.locks.put(ino, heldLock{LockHolder{c, l.Owner, l.Flock}, l})
		}
		return nil
	}
	return c.awaitLock(ctx, ino, l, wait)
}

func (c *Client) attemptLock(ino uint64, l Lock) (changed <-chan struct{}, err error) {
	if l.Kind != Unlock {
		if err := c.awaitCrashed(); err != nil {
			return nil, err
		}
	}
	if err := c.f.enter(); err != nil {
		return nil, err
	}
	defer c.f.exit()
	if changed, err = c.tryLock(ino, l); err != nil || l.Kind == Unlock {
		return changed, err
	}
	c.changing.Add(1) // See join.
	defer c.changing.Add(-1)
	return nil, c.disturbOthers(false) // only now, so that who waits for a lock costs its holder nothing
}

func (c *Client) tryLock(ino uint64, l Lock) (changed <-chan struct{}, err error) {
	t := &c.f.locks
	h := heldLock{LockHolder{c, l.Owner, l.Flock}, l}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.o.MaxLocks > 0 {
		defer t.dropIdle(ino, h)
		if !t.allows(h) {
			return nil, ErrNoLocks
		}
	}
	if l.Kind != Unlock && t.contested(ino, h) {
		return t.changed, ErrLocked
	}
	told := 0
	clients := c.f.clients.all()
	for ; told < len(clients) && err == nil; told++ {
		if o := clients[told]; o != c && o.o.Lock != nil {
			err = o.o.Lock(ino, h.LockHolder, l)
		}
	}
	if err != nil { // what was there before holds again
		for _, o := range clients[:told] {
			if o != c && o.o.Lock != nil {
				c.f.locks.restore(o, ino, h)
			}
		}
		return t.changed, err
	}
	t.put(ino, h)
	return nil, nil
}

// contested reports whether any lock is in the way of h, and notes that in the sessions that hold such locks.
func (t *lockTable) contested(ino uint64, h heldLock) (refused bool) {
	for _, o := range t.files[ino] {
		if !o.blocks(&h) && !t.shareWALIndex(o, h) {
			continue
		}
		refused = true
		if o.Client.session != nil {
			o.Client.session.wanted = true
		}
	}
	return refused
}

// allows reports whether MaxLocks of its client leaves room for a lock. Unlocking a part can
// split a lock in two; that is allowed up to twice the bound.
func (t *lockTable) allows(h heldLock) bool {
	left := h.Client.o.MaxLocks
	if h.Kind == Unlock {
		if h.From == 0 && h.To == math.MaxInt64 {
			return true
		}
		left *= 2
	}
	for _, list := range t.files {
		for _, o := range list {
			if o.Client == h.Client {
				left--
			}
		}
	}
	return left > 0
}

// dropIdle tells the other clients if a holder has no lock in a file. They may keep the file
// open for it until then, which MaxLocks would not bound.
func (t *lockTable) dropIdle(ino uint64, h heldLock) {
	if slices.ContainsFunc(t.files[ino], func(o heldLock) bool { return o.LockHolder == h.LockHolder }) {
		return
	}
	h.From, h.To, h.Kind = 0, math.MaxInt64, Unlock
	for _, o := range h.Client.f.clients.all() {
		if o != h.Client && o.o.Lock != nil {
			_ = o.o.Lock(ino, h.LockHolder, h.Lock) // there was nothing to unlock
		}
	}
}

// put enters a lock in the place of what its holder had there.
func (t *lockTable) put(ino uint64, h heldLock) {
	var list []heldLock
	for _, o := range t.files[ino] {
		if o.LockHolder != h.LockHolder || o.To < h.From || h.To < o.From {
			list = append(list, o)
			continue
		}
		if o.From < h.From {
			part := o
			part.To = h.From - 1
			list = append(list, part)
		}
		if o.To > h.To {
			part := o
			part.From = h.To + 1
			list = append(list, part)
		}
	}
	if h.Kind != Unlock {
		list = append(list, h)
	}
	if len(list) == 0 {
		delete(t.files, ino)
	} else {
		t.files[ino] = list
	}
	if h.Kind != WriteLock {
		close(t.changed)
		t.changed = make(chan struct{})
	}
}

// LockedBy returns a lock that is in the way of another one; Unlock if there is none.
func (c *Client) LockedBy(ino uint64, l Lock) (Lock, error) {
	if err := c.awaitCrashed(); err != nil {
		return Lock{}, err
	}
	t := &c.f.locks
	t.awaitClosing(ino, heldLock{LockHolder{c, l.Owner, l.Flock}, l})
	t.mu.Lock()
	defer t.mu.Unlock()
	return c.lockedBy(ino, l), nil
}

func (c *Client) lockedBy(ino uint64, l Lock) Lock {
	t := &c.f.locks
	h := heldLock{LockHolder{c, l.Owner, l.Flock}, l}
	if c.o.MaxLocks > 0 {
		defer t.dropIdle(ino, h)
	}
	for _, o := range t.files[ino] {
		if o.blocks(&h) {
			if o.Client != c { // The number would name an unrelated process.
				o.PID = 0
			}
			return t.merged(ino, o)
		}
	}
	for _, o := range c.f.clients.all() { // kernels only tell whether
		if o == c || o.o.Lock == nil {
			continue
		}
		if t.refuses(o, ino, h) {
			return Lock{From: l.From, To: l.To, Kind: WriteLock}
		}
	}
	return Lock{Kind: Unlock}
}

// Unlock gives back all locks that were taken through an open file, for it was closed.
func (c *Client) Unlock(ino, file uint64) {
	if p := c.replaying(); p != nil {
		p.unlockFile(ino, file)
		return
	}
	t := &c.f.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unlock(c, ino, func(h *heldLock) bool { return h.File == file })
}

// unlockAll gives back the locks of a client that ends.
func (t *lockTable) unlockAll(c *Client) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino := range t.files {
		t.unlock(c, ino, func(*heldLock) bool { return true })
	}
}

// unlockHolder gives back all that one holder has in a file.
func (t *lockTable) unlockHolder(ino uint64, who LockHolder) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unlock(who.Client, ino, func(h *heldLock) bool { return h.LockHolder == who })
}

// unlock gives back the selected locks of a client, and no others: a kernel may give the owner number of a closed
// file to a new one before it has reported the close.
func (t *lockTable) unlock(c *Client, ino uint64, which func(*heldLock) bool) {
	for _, h := range t.files[ino] {
		if h.Client != c || !which(&h) {
			continue
		}
		h.Kind = Unlock
		t.put(ino, h)
		if !slices.ContainsFunc(t.files[ino], func(o heldLock) bool { return o.LockHolder == h.LockHolder }) {
			h.From, h.To = 0, math.MaxInt64 // This lets a mirror close the holder's file.
		}
		for _, o := range c.f.clients.all() {
			if o != c && o.o.Lock != nil {
				_ = o.o.Lock(ino, h.LockHolder, h.Lock)
			}
		}
	}
}

// Relock tells a new client's kernel of the locks that there are.
func (c *Client) Relock() error {
	t := &c.f.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	for ino, list := range t.files {
		for _, h := range list {
			if h.Client != c && c.o.Lock != nil {
				if err := c.o.Lock(ino, h.LockHolder, h.Lock); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
