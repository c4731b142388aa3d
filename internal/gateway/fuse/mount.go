package fuse

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"log"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// Options of New. Zero values get the defaults named.
type Options struct {
	// Name is what df and mount show as the device.
	Name string
	// Root is the directory that is mounted (the file system's root).
	Root uint64
	// ReadOnly is for versions and for who wants it so.
	ReadOnly bool
	// Exclusive gives a new mount the cache lease, and keeps other mounts and writers out. Relay and Serve must agree on it.
	Exclusive bool
	// Flags are more of mount(2), as ParseFlags returns them.
	Flags uintptr
	// AllowOther lets users other than the one who mounts in (always for root).
	AllowOther bool
	// RemoteUser is who mounts with Relay and is served by Serve, if that is not an administrator.
	RemoteUser *RemoteUser
	// Uncovered is the error of an earlier Replace, whose fence the new mount needs; or nil.
	Uncovered *UncoveredError
	// Versions are shown in the directory .versions; nil: there is none.
	Versions *Versions
	// Timeout bounds each request of the kernel (2 minutes).
	Timeout time.Duration
	// Owner and Place are those of fs.SessionOptions.
	Owner, Place string
	// Patient says that the relay waits long for a primary, so Serve need not fail requests while the
	// catalog does not answer.
	Patient bool
	// Leaving, when it is closed, has Serve pause the mount and return.
	Leaving <-chan struct{}
	// Usage reports on the mount to the primary that serves it. It may be nil.
	Usage *Usage
	// Replicas is for Relay, and Locations for Serve. Unless both are set, all data pass through Serve.
	Replicas  *Replicas
	Locations *Locations
	// Memory is the share of the server's journals. Without it, the journal of a new mount has a fixed limit.
	Memory *budget.Share
	// Budget has the shares for the requests that this process answers, and for the kernel's nodes. It may be nil.
	Budget *budget.Pool
	// Kernel is nil except in a simulation.
	Kernel Kernel

	Log *slog.Logger

	far   bool   // the kernel is another machine's
	meant string // the directory that Replace moves it to
	fence *fence // of Replace
}

func (o *Options) defaults(dir string) {
	if o.Timeout <= 0 {
		o.Timeout = 2 * time.Minute
	}
	if o.Root == 0 {
		o.Root = gofuse.FUSE_ROOT_ID
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	o.Log = o.Log.With("mount", cmp.Or(o.meant, dir))
}

// Mount is a mounted file system.
type Mount struct {
	raw     *raw // nil for a far one
	dev     *device
	dir     string
	minor   int          // the number of the connection; see place
	mirror  *mirror      // nil for one without the lease
	relock  func() error // gives the mirror all locks again
	fence   *fence
	journal *journal // nil if it keeps none
	log     *slog.Logger
	wg      sync.WaitGroup
	hangUp  func() // of a far one that is not root's: it answers with errors from then on

	unmounting sync.WaitGroup // unmounting has the calls of umount2(2), which end with the connection.

	replicas *Replicas // This is nil unless a relay may read from replicas.
	flags    uintptr   // The mount began with these Options.Flags.

	done     chan struct{} // see Done
	lost     chan struct{} // see Lost
	pausing  chan struct{} // closed by Pause
	released chan struct{} // closed when the device is, or has gone to paused

	checkpointed    chan struct{} // closed after the first try
	stopCheckpoints func()

	pauseOnce sync.Once
	resumable atomic.Bool // it is set up, and nothing has gone wrong
	giveUp    func()      // ends the requests that run, or the connection to the server
	breakOff  func()      // makes a pause a crash; nil with the lease

	mu     sync.Mutex // held while the device is released
	paused *Paused    // until Pause has returned it
}

func newMount(dir string, dev *device, o Options) *Mount {
	return &Mount{
		dir: dir, dev: dev, fence: o.fence, replicas: o.Replicas, flags: o.Flags, log: o.Log, checkpointed: make(chan struct{}),
		done: make(chan struct{}), lost: make(chan struct{}), pausing: make(chan struct{}), released: make(chan struct{}),
	}
}

// New mounts a file system on a directory and serves it until Unmount or Pause, until
// someone else unmounts it, or until the file system is closed, which pauses it.
func New(f *fs.FS, dir string, o Options) (*Mount, error) {
	o.defaults(dir)
	e, err := mountEndpoint(dir, o, maxTransfer)
	if err != nil {
		return nil, fmt.Errorf("mount %s: %v: %w", dir, err, atoll.ErrUnsupported)
	}
	m := newMount(dir, newDevice(e, maxMessage), o)
	m.mirror = newMirror(dir)
	m.tune()
	s, err := newResponder(f, o, m.link(), nil)
	var answer []byte
	if err == nil {
		answer, err = s.negotiate(withReexportFlags(m.dev.next(make([]byte, maxMessage)), o.Flags))
		if err != nil {
			s.end()
		}
	}
	if err != nil {
		close(m.released)
		defer m.unmounting.Wait()
		return nil, errors.Join(fmt.Errorf("mount %s: %w", dir, err), e.close(), e.unmount(&m.unmounting, dir, unix.MNT_DETACH))
	}
	if s.raw.asks {
		m.mirror = nil
	}
	m.dev.write(answer, nil)
	m.journal = newJournal(o.Memory)
	m.serve(s, &ticket{Lease: !s.raw.asks})
	askOnce(dir)
	m.tune() // INIT has lowered the read-ahead
	if m.mirror != nil {
		m.mirror.open(true)
		if err := m.relock(); err != nil {
			return nil, errors.Join(fmt.Errorf("mount %s: take over locks: %w", dir, err), m.Abort())
		}
	}
	m.resumable.Store(true)
	m.awaitCheckpoint()
	return m, nil
}

// link connects a responder to the device.
func (m *Mount) link() link {
	mirror := cmp.Or(m.mirror, newMirror(m.dir))
	notify := func(message []byte) unix.Errno {
		if dropsPages(message) {
			defer m.dev.hurry()()
		}
		return m.notify(message)
	}
	return link{
		reply:  m.answer,
		notify: notify,
		revoke: func(_ context.Context, message []byte) unix.Errno { return notify(message) },
		drain:  func() { m.dev.drain() },
		lock:   mirror.lockFor,
		pause:  m.pause,
		fail: func() {
			m.resumable.Store(false)
			go m.pause() // which waits for the caller
		},
	}
}

// serve has a responder answer some requests of before a pause, and all that come.
func (m *Mount) serve(s *responder, from *ticket) {
	m.raw, m.relock = s.raw, s.raw.c.Relock
	m.mu.Lock()
	m.giveUp = s.cancel
	if s.raw.asks && canResend(s.init) {
		m.breakOff = func() {
			s.raw.server.abandon()
			s.cancel()
		}
	}
	m.mu.Unlock()
	if !canResend(s.init) {
		s.raw.c.EndsWithPrimary()
	}
	files := newOpenFiles(from)
	handle := func(p []byte) {
		if answer := files.answer(p); answer != nil {
			m.dev.write(answer, nil)
			return
		}
		defer s.raw.pages.arrived(p)()
		m.journal.asked(p)
		s.handle(p)
	}
	for _, p := range from.Waiters {
		m.dev.readers.Go(func() { handle(p) })
	}
	s.acceptLeases()
	m.dev.intake = newIntake(s.memory)
	m.dev.start(handle, 0)
	s.start()
	m.startCheckpoints(s.checkpoint)
	m.wg.Go(func() {
		select {
		case <-m.dev.gone:
			s.cancel()
		case <-m.released:
		}
	})
	m.wg.Go(func() {
		outcome, locks, unmounted := m.done, -1, false
		var t *ticket
		var err error
		select {
		case <-m.dev.gone:
			if unmounted = m.resumable.Load(); unmounted { // It was unmounted, not cut.
				s.raw.c.CacheDropped()
			}
		case <-m.pausing:
			t, locks, err = m.park(s)
			outcome = m.lost
		}
		s.cancel()
		m.dev.stop()
		m.stopCheckpoints()
		if err != nil && locks >= 0 && s.raw.c.Recoverable() {
			t, err = m.fallBackOnJournal(s, err)
		}
		if err != nil {
			m.log.Warn("mount not paused; its open files will return errors", "err", err)
		}
		s.end()
		if unmounted {
			syncAfterUnmount(s.raw.f)
		}
		m.release(t, locks)
		close(outcome)
	})
}

// park pauses a mount that is served here. locks is the mirror's stash, or -1.
func (m *Mount) park(s *responder) (t *ticket, locks int, err error) {
	if !m.resumable.Load() {
		return nil, -1, errors.Join(ErrNotResumable, m.cut())
	}
	s.suspend()
	if locks, err = m.mirror.stash(); err != nil {
		return nil, -1, errors.Join(err, m.cut())
	}
	m.dev.stop()
	t, err = s.park()
	return t, locks, err
}

// release ends the use of the device. With a ticket the mount is paused; else it ends.
func (m *Mount) release(t *ticket, locks int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer close(m.released)
	p := &Paused{minor: m.minor, dev: m.dev.endpoint, locks: locks, ticket: t, since: time.Now(), until: time.Now().Add(fs.MaxPause), fence: m.fence, marker: -1, journal: m.journal}
	if t != nil && m.resumable.Load() {
		if t.Checkpoint == nil {
			m.journal.clear(t)
		}
		m.paused = p
	} else {
		p.Cut()
	}
}

// maxTransfer is the most that one request reads or writes.
const maxTransfer = 1 << 20

// mountOptions say what the library agrees with the kernel.
func mountOptions(o Options, asks bool) *gofuse.MountOptions {
	mo := &gofuse.MountOptions{
		MaxWrite:             maxTransfer,
		MaxReadAhead:         maxTransfer,
		MaxBackground:        maxBackground,
		EnableSymlinkCaching: true,
		EnableAcl:            true,
		ExtraCapabilities: gofuse.CAP_HANDLE_KILLPRIV_V2 | gofuse.CAP_DONT_MASK | gofuse.CAP_ASYNC_DIO |
			gofuse.CAP_NO_OPENDIR_SUPPORT | gofuse.CAP_EXPORT_SUPPORT | gofuse.CAP_SETXATTR_EXT | gofuse.CAP_DIRECT_IO_ALLOW_MMAP | capSyncFS,
		Logger: log.New(io.Discard, "", 0),
	}
	if asks {
		mo.ExtraCapabilities |= gofuse.CAP_READDIRPLUS_AUTO // Each entry's attributes cost two read leases.
		mo.EnableLocks = true
	}
	if asks && o.RemoteUser != nil { // The screen refuses the request.
		mo.DisabledCapabilities = gofuse.CAP_READDIRPLUS
	}
	if o.far { // a long message would hold up those behind it
		mo.MaxWrite, mo.MaxReadAhead = farWrite, farWrite
	}
	return mo
}

// tune finds out the connection's number, and has the kernel read further ahead than
// the protocol lets us ask for. That is a hint; without rights to it reads are a
// little slower.
func (m *Mount) tune() {
	at := find(m.dir)
	if at == nil {
		return
	}
	if m.minor == 0 {
		m.minor = at.minor
	}
	if err := os.WriteFile("/sys/class/bdi/"+backingDeviceName(at.minor)+"/read_ahead_kb", []byte("4096"), 0); err != nil {
		m.log.Debug("read-ahead not raised", "err", err)
	}
}

// place is a mount as the kernel lists it.
type place struct {
	minor             int // of its device number, below the major if it has one; this names the connection
	dir, kind, source string
	words             string // its options
}

// find looks for the topmost mount of a file system of Atoll on a directory, which it
// does not touch: nobody may be there to answer. nil: there is none.
func find(dir string) (at *place) {
	if at = topmost(dir); at == nil {
		at = topmost(resolved(dir))
	}
	if at != nil && !IsType(at.kind) {
		return nil
	}
	return at
}

func topmost(dir string) (at *place) {
	for p := range places() {
		if p.dir == dir {
			at = &p
		}
	}
	return at
}

// places yields all mounts, later ones on top of earlier ones.
func places() iter.Seq[place] {
	return func(yield func(place) bool) {
		mounts, _ := mountinfo.GetMounts(nil) // Without the table, nothing is found.
		for _, m := range mounts {
			if !yield(place{m.Major<<minorBits | m.Minor, m.Mountpoint, m.FSType, m.Source, m.Options + "," + m.VFSOptions}) {
				return
			}
		}
	}
}

// Mounted yields the directories of this machine where file systems of Atoll are mounted,
// and their names.
func Mounted() iter.Seq2[string, string] {
	return func(yield func(dir, name string) bool) {
		for p := range places() {
			if IsType(p.kind) && !yield(p.dir, p.source) {
				return
			}
		}
	}
}

// kernelType is what the kernel calls file systems of Atoll that have no block device.
const kernelType = "fuse.atoll"

// Remount gives what is mounted on a directory other flags.
func Remount(dir string, flags uintptr, readOnly bool) error {
	if readOnly {
		flags |= unix.MS_RDONLY
	}
	err := unix.Mount("none", dir, "", unix.MS_REMOUNT|flags&^ReexportFlags, "")
	switch {
	case errors.Is(err, unix.EBUSY):
		return fmt.Errorf("remount %s to read only: files are open to write: %w", dir, atoll.ErrBusy)
	case err != nil:
		return fmt.Errorf("remount %s: %w", dir, err)
	}
	return nil
}

// Remount gives the mount other flags.
func (m *Mount) Remount(flags uintptr, readOnly bool) error {
	err := Remount(m.dir, flags, readOnly)
	if err == nil && m.raw != nil {
		m.raw.c.KeepAtime(flags&unix.MS_NOATIME != 0)
	}
	return err
}

// Dir returns where it is mounted.
func (m *Mount) Dir() string { return m.dir }

// Done is closed when the mount has ended, other than by a pause.
func (m *Mount) Done() <-chan struct{} { return m.done }

// Sync makes durable all that was written on the mount. It waits until ctx ends at most.
func (m *Mount) Sync(ctx context.Context) error {
	if m.raw == nil {
		return Sync(ctx, m.dir)
	}
	return syncWithin(ctx, m.dir, func() error { return m.raw.f.Sync(ctx) })
}

// Sync is Mount.Sync for the mount on a directory, whoever serves it.
func Sync(ctx context.Context, dir string) error {
	return syncWithin(ctx, dir, func() error {
		fd, err := unix.Open(dir, unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		return errors.Join(unix.Fsync(fd), unix.Close(fd))
	})
}

func syncWithin(ctx context.Context, dir string, sync func() error) (err error) {
	done := make(chan error, 1)
	go func() { done <- sync() }() // stays until the mount ends, if nobody answers
	select {
	case err = <-done:
	case <-ctx.Done():
		err = atoll.ErrTimeout
	}
	if err != nil {
		return fmt.Errorf("make durable what was written on %s: %w", dir, err)
	}
	return nil
}

// Unmount ends the mount. Without force it fails with ErrBusy while files are in
// use; with force it is taken out of the tree at once, and ends with its last user.
func (m *Mount) Unmount(force bool) error {
	flags := 0
	if force {
		flags = unix.MNT_DETACH
	}
	if m.mirror != nil { // its own files are no reason to stay
		m.mirror.open(false)
	}
	err := m.dev.unmount(&m.unmounting, m.dir, flags)
	switch {
	case errors.Is(err, unix.EBUSY):
		if m.mirror != nil {
			m.mirror.open(true)
			err = m.relock()
		} else {
			err = nil
		}
		return errors.Join(fmt.Errorf("unmount %s: files are in use: %w", m.dir, atoll.ErrBusy), err)
	case err != nil && !errors.Is(err, unix.EINVAL): // not mounted: someone else was quicker
		return fmt.Errorf("unmount %s: %w", m.dir, err)
	}
	if !force {
		if !m.ended(10 * time.Second) { // its last user is a mount of it elsewhere
			return m.cut()
		}
		m.wg.Wait()
		m.unmounting.Wait()
	}
	return nil
}

// Abort ends the mount at once: it is gone from the tree, and programs that use it
// still get errors.
func (m *Mount) Abort() error {
	err := m.Unmount(true)
	if !m.ended(time.Second) {
		err = errors.Join(err, m.cut())
	}
	if !m.ended(10 * time.Second) {
		return errors.Join(err, fmt.Errorf("end the mount on %s: programs use it: %w", m.dir, atoll.ErrBusy))
	}
	m.wg.Wait()
	m.unmounting.Wait()
	return err
}

// ended waits for the end of the mount, at most so long.
func (m *Mount) ended(most time.Duration) bool {
	select {
	case <-m.released:
		m.dropPaused()
		return true
	case <-time.After(most):
		return false
	}
}

// control is where the kernel lets connections be ended. Usually it is mounted.
const control = "/sys/fs/fuse/connections"

// cut has the kernel end the connection.
func (m *Mount) cut() error {
	if m.hangUp != nil {
		m.hangUp()
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if isClosed(m.released) {
		return nil
	}
	m.resumable.Store(false)
	return m.dev.abort(m.minor)
}

// Cut ends the mount but leaves it in the tree: programs get errors there, until Clear or
// Replace.
func (m *Mount) Cut() error {
	m.resumable.Store(false)
	if err := m.cut(); err != nil || m.hangUp != nil {
		m.dropPaused()
		return err
	}
	if !m.ended(10 * time.Second) {
		return fmt.Errorf("end the mount on %s: requests are under way: %w", m.dir, atoll.ErrBusy)
	}
	if m.mirror != nil {
		m.mirror.open(false)
	}
	m.wg.Wait()
	return nil
}

// openAbort opens the file that ends a connection; nil if there is none. The file stays that
// connection's when its number goes to another.
func openAbort(minor int) (*os.File, error) {
	name := fmt.Sprintf("%s/%d/abort", control, minor)
	if _, err := os.Stat(name); err != nil {
		if err := unix.Mount("fusectl", control, "fusectl", 0, ""); err != nil && !errors.Is(err, unix.EBUSY) {
			return nil, fmt.Errorf("mount %s: %w", control, err)
		}
	}
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return file, err
}

// abort ends the connection of a number, if that is still the one meant.
func abort(minor int, meant func() bool) error {
	file, err := openAbort(minor)
	if file == nil {
		return err
	}
	if meant() {
		_, err = file.WriteString("1")
	}
	return errors.Join(err, file.Close())
}

// cutDevice ends the connection of a device, which has its number for as long as it is connected.
func cutDevice(dev, minor int) error {
	if disconnected(dev) {
		return nil
	}
	if err := abort(minor, func() bool { return !disconnected(dev) }); err != nil {
		return fmt.Errorf("end a connection of FUSE: %w", err)
	}
	return nil
}

// cut ends the connection of a number, if that is still mounted on a directory.
func cut(dir string, minor int) error {
	if err := abort(minor, func() bool { at := find(dir); return at != nil && at.minor == minor }); err != nil {
		return fmt.Errorf("end the connection of %s: %w", dir, err)
	}
	return nil
}

// Clear ends a mount that its server has left on a directory, and whatever waits for an
// answer there. It asks nobody, so it does not hang; the caller knows that the mount is
// of no use. ErrNotExist if no file system of Atoll is mounted there.
func Clear(dir string) error {
	at := find(dir)
	if at == nil {
		return fmt.Errorf("unmount %s: no file system of Atoll is mounted there: %w", dir, atoll.ErrNotExist)
	}
	err := cut(dir, at.minor)
	if uerr := unmount(dir, unix.MNT_DETACH); uerr != nil {
		return errors.Join(fmt.Errorf("unmount what a former server left on %s: %w", dir, uerr), err)
	}
	return nil
}

// Leave ends a mount of another process, which notices, if nobody uses it and no change would be lost.
func Leave(dir string) error { return leave(dir, func() error { return unmount(dir, 0) }) }

// LeavePaused is Leave for a mount that this process has paused. A goroutine of owner lasts until the caller ends the connection.
func LeavePaused(owner *sync.WaitGroup, dir string) error {
	return leave(dir, func() error { return unmountOwn(owner, dir, 0) })
}

func leave(dir string, unmount func() error) error {
	if err := requireSynced(dir); err != nil {
		return err
	}
	err := unmount()
	if errors.Is(err, unix.EBUSY) {
		return fmt.Errorf("unmount %s: files are in use: %w", dir, atoll.ErrBusy)
	} else if err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

// Found tells which file system of Atoll is mounted on a directory, empty for none, and
// whether anybody who serves it answers within the time.
func Found(dir string, within time.Duration) (name string, served bool) {
	name, err := Probe(dir, within)
	return name, err == nil
}

// Probe is Found that tells why a mount is not served: ErrTimeout if it is slow or paused.
func Probe(dir string, within time.Duration) (name string, err error) {
	at := find(dir)
	if at == nil {
		return "", atoll.ErrNotExist
	}
	answer := make(chan error, 1)
	go func() { // stays until the mount ends, if nobody answers
		var st unix.Statfs_t
		answer <- unix.Statfs(dir, &st)
	}()
	select {
	case err := <-answer:
		return at.source, err
	case <-time.After(within):
		return at.source, atoll.ErrTimeout
	}
}

// raw answers the kernel's requests. An inode's number is its node id, but for the
// root of the mount, which the kernel calls 1.
type raw struct {
	gofuse.RawFileSystem
	server  *notifier
	f       *fs.FS
	c       *fs.Client
	root    uint64
	now     atomic.Pointer[context.Context]
	notices *notices
	asks    bool            // it has no lease: the kernel asks before it believes what it has
	relayed bool            // The kernel is behind a relay.
	leasing atomic.Bool     // The mount takes read leases.
	life    context.Context // of the mount
	waits   context.Context // of requests for locks; a pause ends it
	files   atomic.Uint64   // the number of the last file that was opened

	leasesDirs, leasesWrites atomic.Bool // The relay takes these leases; see newdirs.go and writebehind.go.

	pages      *pageCache // pages is nil with the lease, and where nothing can change.
	pageSize   int        // The kernel's pages have this many bytes.
	directMaps bool       // The kernel can map files that bypass its cache.

	waitingWrites atomic.Int32 // So many direct writes have yet to drop their pages (directwrite.go).

	nfsExport bool // The mount has FlagNFSExport.

	maxLocks int // of the present and of each open version; 0 for no bound

	past *past  // nil if there is no directory of versions
	base uint64 // of node ids, for a version
	slot *slot  // nil but for a version
}

// tend renews the context of requests and closes idle versions, until the mount ends.
func (r *raw) tend(timeout time.Duration) {
	renew, tidy := time.NewTicker(timeout), time.NewTicker(tidyEvery)
	defer renew.Stop()
	defer tidy.Stop()
	for {
		select {
		case <-r.life.Done():
			return
		case <-renew.C:
			r.renew(r.life, timeout)
		case <-tidy.C:
			if r.past != nil {
				r.past.tidy(false)
			}
		}
	}
}

// renew replaces the context of requests by one that ends later: a request has
// between one and two timeouts, and none needs a timer of its own.
func (r *raw) renew(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, 2*timeout)
	context.AfterFunc(ctx, cancel)
	r.now.Store(&ctx)
}

func (r *raw) ctx() context.Context { return *r.now.Load() }

func (r *raw) node(id uint64) uint64 {
	if id == gofuse.FUSE_ROOT_ID {
		return r.root
	}
	return id
}

// kernelID is what the kernel calls an inode of the present.
func (r *raw) kernelID(ino uint64) uint64 {
	if ino == r.root {
		return gofuse.FUSE_ROOT_ID
	}
	return ino
}

// demoted has the kernel ask for a mode again. News of attributes wait for nothing, so
// they may be told from the request.
func (r *raw) demoted(ino uint64) {
	if !r.asks {
		r.server.InodeNotify(r.kernelID(ino), -1, 0)
	}
}
