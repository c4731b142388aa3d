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
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/atoll"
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
	// Flags are more of mount(2), as ParseFlags returns them.
	Flags uintptr
	// AllowOther lets users other than the one who mounts in (always for root).
	AllowOther bool
	// Guest is who mounts with Relay and is served by Serve, if that is not an administrator.
	Guest *Guest
	// Uncovered is the error of an earlier Replace, whose fence the new mount needs; or nil.
	Uncovered *UncoveredError
	// Versions are shown in the directory .versions; nil: there is none.
	Versions *Versions
	// Timeout bounds each request of the kernel (2 minutes).
	Timeout time.Duration

	Log *slog.Logger

	far   bool   // the kernel is another machine's
	meant string // the directory that Replace moves it to
	fence *fence // of Replace
}

// Mount is a mounted file system.
type Mount struct {
	raw    *raw
	server *gofuse.Server
	dir    string
	minor  int     // of the device number, which names the connection
	mirror *mirror // nil for one without the lease
	log    *slog.Logger
	wg     sync.WaitGroup
	done   chan struct{}
	lost   chan struct{} // of a far one: closed when its server is
	hangUp func()        // of a far one that is not root's: it answers with errors from then on
	ctx    context.Context
	cancel context.CancelFunc
}

// New mounts a file system on a directory and serves it until Unmount, or until
// someone else unmounts it.
func New(f *fs.FS, dir string, o Options) (*Mount, error) {
	if o.Timeout <= 0 {
		o.Timeout = 2 * time.Minute
	}
	if o.Root == 0 {
		o.Root = gofuse.FUSE_ROOT_ID
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	m := &Mount{dir: dir, log: o.Log.With("mount", cmp.Or(o.meant, dir)), done: make(chan struct{})}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	r := m.attach(f, o)
	var answers gofuse.RawFileSystem = fenced{r, o.fence}
	if o.Guest != nil { // its relay has the fence
		answers = &guestFS{raw: r, owner: gofuse.Owner{Uid: o.Guest.UID, Gid: o.Guest.GID}}
	}
	server, err := gofuse.NewServer(answers, dir, mountOptions(o, r.asks))
	if err != nil {
		r.c.Close()
		m.cancel()
		return nil, fmt.Errorf("mount %s: %v: %w", dir, err, atoll.ErrUnsupported)
	}
	m.server, r.server = server, server
	m.wg.Go(func() {
		server.Serve()
		m.cancel()
		r.c.Close()
		if r.past != nil {
			r.past.tidy(true)
		}
		close(m.done)
	})
	m.wg.Go(r.tell)
	m.wg.Go(func() { r.tend(o.Timeout) })
	if err := server.WaitMount(); err != nil {
		return nil, errors.Join(fmt.Errorf("mount %s: %v: %w", dir, err, atoll.ErrUnavailable), m.Unmount(true))
	}
	m.tune()
	if m.mirror != nil {
		m.mirror.open(true)
		if err := r.c.Relock(); err != nil {
			return nil, errors.Join(fmt.Errorf("mount %s: take over locks: %w", dir, err), m.Abort())
		}
	}
	return m, nil
}

// attach makes the mount a client of the file system, with the lease if that can be had.
func (m *Mount) attach(f *fs.FS, o Options) *raw {
	r := &raw{RawFileSystem: gofuse.NewDefaultRawFileSystem(), f: f, root: o.Root, notices: newNotices(m.log), life: m.ctx}
	if o.Versions != nil {
		r.past = newPast(*o.Versions)
	}
	r.renew(m.ctx, o.Timeout)
	mirror := newMirror(m.dir)
	attached := make(chan struct{})
	defer close(attached)
	if o.Guest != nil {
		r.maxLocks = maxGuestLocks
	}
	r.c = f.Attach(fs.ClientOptions{
		Hold: true, KeepAtime: o.Flags&syscall.MS_NOATIME != 0, Lock: mirror.lock, Demoted: r.demoted, MaxLocks: r.maxLocks,
		Notify: func(ch fs.Change) { <-attached; r.notify(ch) },
	})
	if r.asks = o.far || !r.c.Lease(r.recall); !r.asks {
		r.valid, m.mirror = validity, mirror
	}
	m.raw = r
	return r
}

// maxTransfer is the most that one request reads or writes.
const maxTransfer = 1 << 20

func mountOptions(o Options, asks bool) *gofuse.MountOptions {
	mo := &gofuse.MountOptions{
		FsName: o.Name, Name: "atoll",
		Options:       []string{"default_permissions"},
		AllowOther:    o.AllowOther || os.Getuid() == 0,
		MaxWrite:      maxTransfer,
		MaxReadAhead:  maxTransfer,
		MaxBackground: 128,
		// The bytes are in memory, and a pipe holds less than MaxWrite.
		DisableSplice:            true,
		ExplicitDataCacheControl: true,
		EnableSymlinkCaching:     true,
		EnableAcl:                true,
		ExtraCapabilities: gofuse.CAP_HANDLE_KILLPRIV_V2 | gofuse.CAP_DONT_MASK | gofuse.CAP_ASYNC_DIO |
			gofuse.CAP_NO_OPENDIR_SUPPORT | gofuse.CAP_EXPORT_SUPPORT | gofuse.CAP_SETXATTR_EXT,
		Logger: log.New(io.Discard, "", 0),
	}
	if asks {
		mo.ExplicitDataCacheControl = false              // it looks at the time of a file before each read
		mo.DisabledCapabilities = gofuse.CAP_READDIRPLUS // it would not believe the attributes
		mo.EnableLocks = true
	}
	if o.far { // what one message holds is bounded by the socket that they go through
		mo.MaxWrite, mo.MaxReadAhead = farWrite, farWrite
		return mo
	}
	if os.Getuid() == 0 {
		mo.DirectMountStrict = true
		mo.DirectMountFlags = syscall.MS_MGC_VAL | o.Flags // not 0, which means others
		if o.ReadOnly {
			mo.DirectMountFlags |= syscall.MS_RDONLY
		}
	} else if o.ReadOnly {
		mo.Options = append(mo.Options, "ro")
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
	m.minor = at.minor
	if err := os.WriteFile(fmt.Sprintf("/sys/class/bdi/0:%d/read_ahead_kb", at.minor), []byte("4096"), 0); err != nil {
		m.log.Debug("read-ahead not raised", "err", err)
	}
}

// place is a mount as the kernel lists it.
type place struct {
	minor             int // of its device number
	dir, kind, source string
	words             string // its options
}

// find looks for the topmost mount of a file system of Atoll on a directory, which it
// does not touch: nobody may be there to answer. nil: there is none.
func find(dir string) (at *place) {
	if at = topmost(dir); at == nil {
		at = topmost(resolved(dir))
	}
	if at != nil && at.kind != kernelType {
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
		text, err := os.ReadFile("/proc/self/mountinfo")
		if err != nil {
			return
		}
		for line := range strings.Lines(string(text)) {
			front, back, _ := strings.Cut(line, " - ")
			p, q := strings.Fields(front), strings.Fields(back)
			if len(p) < 6 || len(q) < 3 {
				continue
			}
			_, minor, _ := strings.Cut(p[2], ":")
			n, err := strconv.Atoi(minor)
			if err == nil && !yield(place{n, plain(p[4]), q[0], plain(q[1]), p[5] + "," + q[2]}) {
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
			if p.kind == kernelType && !yield(p.dir, p.source) {
				return
			}
		}
	}
}

// kernelType is what the kernel calls file systems of Atoll.
const kernelType = "fuse.atoll"

// plain turns a path back that the kernel wrote in its list of mounts.
func plain(path string) string {
	return strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace(path)
}

// Remount gives what is mounted on a directory other flags.
func Remount(dir string, flags uintptr, readOnly bool) error {
	if readOnly {
		flags |= unix.MS_RDONLY
	}
	err := unix.Mount("none", dir, "", unix.MS_REMOUNT|flags, "")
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

// Done is closed when the mount has ended.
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
	var err error
	if os.Getuid() == 0 || m.server == nil {
		err = unmount(m.dir, flags)
	} else if err = m.server.Unmount(); err != nil {
		err = unix.EBUSY
	}
	switch {
	case errors.Is(err, unix.EBUSY):
		if m.mirror != nil {
			m.mirror.open(true)
			err = m.raw.c.Relock()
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
	return err
}

// ended waits for the end of the mount, at most so long.
func (m *Mount) ended(most time.Duration) bool {
	select {
	case <-m.done:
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
	return cut(m.dir, m.minor)
}

// Cut ends the mount but leaves it in the tree: programs get errors there, until Clear or
// Replace.
func (m *Mount) Cut() error {
	if m.hangUp != nil {
		return m.cut()
	}
	select {
	case <-m.done: // its number may be another's by now
	default:
		if err := m.cut(); err != nil {
			return err
		}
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

func cut(dir string, minor int) error {
	file := fmt.Sprintf("%s/%d/abort", control, minor)
	if _, err := os.Stat(file); err != nil {
		if err := unix.Mount("fusectl", control, "fusectl", 0, ""); err != nil && !errors.Is(err, unix.EBUSY) {
			return fmt.Errorf("mount %s: %w", control, err)
		}
	}
	if err := os.WriteFile(file, []byte("1"), 0); err != nil && !errors.Is(err, os.ErrNotExist) {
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

// Leave ends a mount of another process, which notices, if nobody uses it.
func Leave(dir string) error {
	err := unmount(dir, 0)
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
	at := find(dir)
	if at == nil {
		return "", false
	}
	answer := make(chan error, 1)
	go func() { // stays until the mount ends, if nobody answers
		var st unix.Statfs_t
		answer <- unix.Statfs(dir, &st)
	}()
	select {
	case err := <-answer:
		return at.source, err == nil
	case <-time.After(within):
		return at.source, false
	}
}

// raw answers the kernel's requests. An inode's number is its node id, but for the
// root of the mount, which the kernel calls 1.
type raw struct {
	gofuse.RawFileSystem
	server  *gofuse.Server // nil before it serves
	f       *fs.FS
	c       *fs.Client
	root    uint64
	valid   uint64 // seconds that the kernel may believe what it is told
	now     atomic.Pointer[context.Context]
	notices *notices
	asks    bool            // it has no lease: the kernel asks before it believes what it has
	life    context.Context // of the mount
	files   atomic.Uint64   // opened so far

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
