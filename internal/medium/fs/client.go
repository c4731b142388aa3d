package fs

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Change tells a client that what it may have in a cache is out of date.
type Change struct {
	Ino    uint64 // whose attributes changed, 0 if none
	Data   bool   // its data too: from Off on, Len bytes (0 = to the end)
	Off    int64
	Len    int64
	Parent uint64 // the directory in which Name means something else, 0 if none
	Name   string
	Child  uint64 // the inode whose attributes changed by getting or losing that name
	Gone   uint64 // the inode that Name meant and that has no name any more
	Dated  bool   // Ino was given a time of modification, which may be one that it had before
}

// ClientOptions are what a client of a file system wants.
type ClientOptions struct {
	// Hold keeps every inode that is returned, also when it loses its last name,
	// until Forget was told as often.
	Hold bool
	// Notify is called after others changed something, in their goroutine and
	// before their call returns. It must not call the file system.
	Notify func(Change)
	// Lock tells the client of a lock that another one's program takes or gives back. It
	// returns ErrLocked if a program has one in its way that the client alone knows of. It
	// must not wait.
	Lock func(ino uint64, who LockHolder, l Lock) error
	// Demoted is called before a write returns that took setuid or setgid bits away: the
	// client's kernel does not look for that. It must not call the file system.
	Demoted func(ino uint64)
	// KeepAtime leaves the time of access as it is.
	KeepAtime bool
	// MaxLocks bounds the locks of a client that is not trusted; 0 for no bound.
	MaxLocks int
	// Session, unless nil, lets the client park. It needs Notify and Lock.
	Session *SessionOptions
}

// Client is one user of a file system: a mount, or a gateway. All methods may be
// called concurrently.
type Client struct {
	id      uint64
	session *session // nil if it cannot park

	f      *FS
	o      ClientOptions
	atime  atomic.Bool // whether reads set the time of access
	shared atomic.Bool
	recall func() // see Lease
	holds  *[64]holdShard

	endsWithPrimary atomic.Bool

	changing *atomic.Int32 // calls that run between announce and end
	request  uint64        // see For
}

// holdShard has how often some inodes are held.
type holdShard struct {
	sync.Mutex
	m map[uint64]uint64
}

// clientList is the clients of a file system.
type clientList struct {
	mu     sync.Mutex
	list   atomic.Pointer[[]*Client]
	lessee atomic.Pointer[Client] // who has the lease
}

func (l *clientList) all() []*Client {
	if p := l.list.Load(); p != nil {
		return *p
	}
	return nil
}

// Attach adds a client. Close it before the file system.
func (f *FS) Attach(o ClientOptions) *Client {
	c := &Client{id: rand.Uint64(), f: f, o: o, holds: new([64]holdShard), changing: new(atomic.Int32)}
	if o.Session != nil {
		c.interpose(*o.Session)
	}
	c.KeepAtime(o.KeepAtime)
	for i := range c.holds {
		c.holds[i].m = map[uint64]uint64{}
	}
	l := &f.clients
	l.mu.Lock()
	defer l.mu.Unlock()
	list := append(slices.Clone(l.all()), c)
	if len(list) > 1 {
		list[0].shared.Store(true) // all others came second
		c.shared.Store(true)
	}
	l.list.Store(&list)
	return c
}

// KeepAtime changes that option.
func (c *Client) KeepAtime(keep bool) { c.atime.Store(!keep) }

// Close forgets all that the client holds.
func (c *Client) Close() {
	if c.HasLease() {
		c.f.retireGrants()
	}
	c.unregister()
	c.EndWriteLeases()
	l := &c.f.clients
	l.mu.Lock()
	list := slices.DeleteFunc(slices.Clone(l.all()), func(o *Client) bool { return o == c })
	l.list.Store(&list)
	l.mu.Unlock()
	l.lessee.CompareAndSwap(c, nil)
	c.f.locks.unlockAll(c)
	for i := range c.holds {
		s := &c.holds[i]
		s.Lock()
		m := s.m
		s.m = map[uint64]uint64{}
		s.Unlock()
		for ino := range m {
			c.f.released(ino)
		}
	}
	_ = c.releaseUnknown() // or else the next Open does
}

// hold counts an inode that is returned; it is locked, or its directory is.
func (c *Client) hold(ino uint64) {
	if !c.o.Hold {
		return
	}
	c.Hold(ino)
}

// Hold keeps an inode until Forget, as if it had been returned once more.
func (c *Client) Hold(ino uint64) {
	s := &c.holds[ino%64]
	s.Lock()
	s.m[ino]++
	s.Unlock()
}

// Forget takes back n times that an inode was returned.
func (c *Client) Forget(ino, n uint64) {
	s := &c.holds[ino%64]
	s.Lock()
	left := s.m[ino]
	if left > n {
		s.m[ino] = left - n
	} else {
		delete(s.m, ino)
	}
	s.Unlock()
	if left <= n {
		c.f.released(ino)
	}
}

// Holding tells whether the client holds an inode.
func (c *Client) Holding(ino uint64) bool {
	s := &c.holds[ino%64]
	s.Lock()
	defer s.Unlock()
	return s.m[ino] > 0
}

// held tells whether any client holds an inode, which is locked.
func (f *FS) held(ino uint64) bool {
	return slices.ContainsFunc(f.clients.all(), func(c *Client) bool {
		return c.session != nil && c.session.holdsAll.Load() && (ino < f.first || c.replaying() != nil) || c.Holding(ino) || c.hasCopied(ino)
	})
}

// released deletes an inode that lost its name while it was held.
func (f *FS) released(ino uint64) {
	s := &f.inodes.shards[ino%64]
	s.Lock()
	in := s.m[ino]
	if in != nil {
		in.pins.Add(1)
	}
	s.Unlock()
	if in == nil {
		return // an orphan stays in memory
	}
	in.mu.Lock()
	last := in.orphan && !in.dead && !f.held(ino)
	in.mu.Unlock()
	f.put(in)
	if last {
		f.reaper.add(ino)
	}
}

// tell notifies the other clients.
func (c *Client) tell(ch Change) {
	c.f.leases.changed(c.id, ch)
	for _, o := range c.f.clients.all() {
		if o.id != c.id && o.o.Notify != nil {
			o.o.Notify(ch)
		}
	}
}

// Read fills p with what a file has from off on and returns how many bytes that
// are; fewer than asked only at the file's end. It may use the rest of p.
func (c *Client) Read(ctx context.Context, ino uint64, p []byte, off int64) (int, error) {
	return c.read(ctx, ino, p, off, !c.atime.Load())
}

// Peek is Read that leaves the time of access as it is.
func (c *Client) Peek(ctx context.Context, ino uint64, p []byte, off int64) (int, error) {
	return c.read(ctx, ino, p, off, true)
}

func (c *Client) read(ctx context.Context, ino uint64, p []byte, off int64, keepAtime bool) (int, error) {
	defer c.f.did(opRead, time.Now())
	if err := c.awaitWrites(ino); err != nil {
		return 0, err
	}
	if err := c.f.enter(); err != nil {
		return 0, err
	}
	defer c.f.exit()

	f := c.f
	in, err := f.get(ino)
	if err != nil {
		return 0, err
	}
	defer f.put(in)
	if !in.isReg() {
		return 0, notRegular(in)
	}
	if off < 0 {
		return 0, ErrInvalid
	}
	n, err := f.readAt(ctx, in, p, off, keepAtime)
	if err == nil {
		err = c.commitRead(ctx, in)
	}
	return n, err
}

// notRegular is the error of a data operation on what has no data.
func notRegular(in *inode) error {
	if in.isDir() {
		return ErrIsDir
	}
	return ErrInvalid
}

// Offsets that write at the end of a file.
const (
	Append = -1
	// AppendPart is for what may be the first part of an append: those of other clients wait a
	// moment for the rest.
	AppendPart = -2
)

// Write writes p at off, or behind the end with Append. It is durable after Fsync,
// and not before. With kill, setuid and setgid bits go.
func (c *Client) Write(ctx context.Context, ino uint64, p []byte, off int64, kill bool) error {
	_, err := c.WriteSome(ctx, ino, p, off, kill)
	return err
}

// WriteSome is Write that tells how many bytes were written before an error.
func (c *Client) WriteSome(ctx context.Context, ino uint64, p []byte, off int64, kill bool) (n int, err error) {
	defer c.f.did(opWrite, time.Now())
	defer c.settle()
	if err := c.f.enter(); err != nil {
		return 0, err
	}
	defer c.f.exit()

	f := c.f
	if f.opts.ReadOnly {
		return 0, ErrReadOnly
	}
	prepaid, err := c.admitWrite(ctx, ino, int64(len(p)))
	if err != nil {
		return 0, err
	}
	defer f.updateClaim()
	in, err := c.regular(ino, ino)
	if err != nil {
		return 0, err
	}
	defer f.put(in)
	defer c.end()
	full := f.affordIn(ctx, in, int64(len(p)))
	if full != nil && full != ErrQuota {
		return 0, full
	}
	appends := off == Append || off == AppendPart
	if appends {
		if err := c.lockEnd(ctx, in, off == AppendPart); err != nil {
			return 0, err
		}
		off = in.size
	} else {
		in.mu.Lock()
	}
	in.full, in.prepaid = full, prepaid
	switch {
	case off < 0:
		err = ErrInvalid
	case off > MaxFileSize-int64(len(p)):
		err = ErrTooBig
	case in.dead:
		err = ErrStale
	case len(p) > 0:
		replayed := c.repeating() && c.o.MaxLocks == 0 // An append-only file may have this append already.
		if err = f.forbidIf(in, off == in.size || replayed); err == nil {
			n, err = f.writeAt(ctx, in, p, off)
			in.noteWriter(c)
		}
		if appends && err == nil {
			err = c.markAppend(in)
		}
	}
	demoted := (err == nil || n > 0) && kill && in.killPriv()
	in.full, in.prepaid = nil, false
	in.mu.Unlock()
	if demoted && c.o.Demoted != nil {
		c.o.Demoted(ino)
	}
	if n > 0 || demoted {
		c.tell(Change{Ino: ino, Data: true, Off: off, Len: int64(n)})
	}
	return n, err
}

// regular returns a pinned regular file and lets a change of the inode changed begin.
func (c *Client) regular(ino, changed uint64) (*inode, error) {
	f := c.f
	if err := c.beginOn(changed); err != nil {
		return nil, err
	}
	in, err := f.get(ino)
	if err == nil && !in.isReg() {
		f.put(in)
		err = notRegular(in)
	}
	if err != nil {
		c.end()
		return nil, err
	}
	return in, nil
}

// Fsync makes a file or directory durable, and with it every change of names and
// attributes before the call.
func (c *Client) Fsync(ctx context.Context, ino uint64) error {
	defer c.f.did(opSync, time.Now())
	if err := c.awaitWrites(ino); err != nil {
		return err
	}
	if err := c.announce(); err != nil { // see Sync
		return err
	}
	defer c.changing.Add(-1)
	if err := c.resolveConflicts(ino, false); err != nil {
		return err
	}
	return c.f.store(ctx, ino, c.f.fsync)
}

// Barrier keeps a crash from leaving any later change of names or attributes without what a file
// has now (F1). It does not wait until that is durable.
func (c *Client) Barrier(ctx context.Context, ino uint64) error {
	return c.f.store(ctx, ino, c.f.writeInode)
}

// store has write take an inode from memory, if anything can be there.
func (f *FS) store(ctx context.Context, ino uint64, write func(context.Context, *inode) error) error {
	if f.opts.ReadOnly {
		return nil
	}
	if !f.index.Prepared() { // nothing was changed since it was opened
		return f.index.confirm(nil)
	}
	if err := f.begin(); err != nil {
		return err
	}
	defer f.end()
	in, err := f.get(ino)
	if err != nil {
		return err
	}
	defer f.put(in)
	return write(ctx, in)
}
