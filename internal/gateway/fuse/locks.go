package fuse

import (
	"encoding/binary"
	"errors"
	"math"
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// lockOf reads the kernel's words for a lock.
func lockOf(in *gofuse.LkIn) fs.Lock {
	l := fs.Lock{
		Owner: in.Owner, From: int64(min(in.Lk.Start, math.MaxInt64)), To: int64(min(in.Lk.End, math.MaxInt64)),
		File: in.Fh, Flock: in.LkFlags&gofuse.FUSE_LK_FLOCK != 0, PID: in.Lk.Pid,
	}
	switch in.Lk.Typ {
	case unix.F_RDLCK:
		l.Kind = fs.ReadLock
	case unix.F_WRLCK:
		l.Kind = fs.WriteLock
	}
	return l
}

// GetLk answers GETLK.
func (r *raw) GetLk(cancel <-chan struct{}, in *gofuse.LkIn, out *gofuse.LkOut) gofuse.Status {
	r = r.of(&in.NodeId)
	defer r.done()
	l, err := r.c.LockedBy(r.node(in.NodeId), lockOf(in))
	if err != nil {
		return lockStatus(err, cancel)
	}
	out.Lk = gofuse.FileLock{Start: uint64(l.From), End: uint64(l.To), Typ: unix.F_UNLCK, Pid: l.PID}
	switch l.Kind {
	case fs.ReadLock:
		out.Lk.Typ = unix.F_RDLCK
	case fs.WriteLock:
		out.Lk.Typ = unix.F_WRLCK
	}
	return gofuse.OK
}

// SetLk answers SETLK.
func (r *raw) SetLk(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	return r.setLock(cancel, in, nil)
}

// SetLkw answers SETLKW. It waits for as long as the program does.
func (r *raw) SetLkw(cancel <-chan struct{}, in *gofuse.LkIn) gofuse.Status {
	return r.setLock(cancel, in, cancel)
}

// setLock changes a lock, and keeps the file's mappings coherent (pages.go). It can be repeated from any step.
func (r *raw) setLock(cancel <-chan struct{}, in *gofuse.LkIn, wait <-chan struct{}) gofuse.Status {
	node := in.NodeId // The request stays as it is, since it may be postponed.
	r = r.of(&node)
	defer r.done()
	ino, l := r.node(node), lockOf(in)
	if r.pages.active() && r.c.MustPublish(ino, l) {
		if st := r.pages.publish(ino); !st.Ok() {
			return st
		}
	}
	before := r.c.Held(ino, l)
	st := lockStatus(r.c.Lock(r.waits, ino, l, wait), cancel)
	if !st.Ok() || l.Kind == fs.Unlock || !r.pages.active() {
		return st
	}
	st = r.pages.refresh(ino)
	for _, part := range before {
		gained, failed := part.Kind < l.Kind, !st.Ok() && st != postponed
		if gained && failed { // The program believes that it has not got the lock.
			_ = r.c.Lock(r.waits, ino, part, nil) // No other lock can be in the way of a weaker one.
		}
	}
	return st
}

// postponed is the status of a request whose wait a pause has ended. The kernel never sees it.
const postponed = gofuse.Status(unix.ERESTART)

func lockStatus(err error, cancel <-chan struct{}) gofuse.Status {
	if err == fs.ErrInterrupted && !isClosed(cancel) {
		return postponed
	}
	return status(err)
}

// unlock gives back what a program has locked in a file that it closes.
func (r *raw) unlock(node, owner, file uint64) gofuse.Status {
	r = r.of(&node)
	defer r.done()
	defer r.c.NoteClose(r.node(node), file)
	return status(r.c.Lock(r.ctx(), r.node(node), fs.Lock{Owner: owner, To: math.MaxInt64}, nil))
}

// Release answers RELEASE, which only kernels without the lease send. They tell of closes by programs
// (FLUSH), but not of locks that belong to an open file.
func (r *raw) Release(_ <-chan struct{}, in *gofuse.ReleaseIn) {
	r = r.of(&in.NodeId)
	defer r.done()
	r.c.Unlock(r.node(in.NodeId), in.Fh)
}

// mirror takes the locks of a version's other mounts on a mount with the lease, so that its
// kernel keeps their programs and its own apart.
type mirror struct {
	dir   string
	mu    sync.Mutex
	on    bool
	files map[mirrored]int // open files: each has the locks of one holder
}

// mirrored is an inode and a holder of locks.
type mirrored struct {
	Ino, Client, Owner uint64
	Flock              bool
}

func newMirror(dir string) *mirror { return &mirror{dir: dir, files: map[mirrored]int{}} }

// open has the mirror begin, or end and close its files.
func (m *mirror) open(on bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.on = on
	for k, fd := range m.files {
		_ = unix.Close(fd)
		delete(m.files, k)
	}
}

// idle reports whether the mirror, which may be nil, has no locks. If so it takes none any more.
func (m *mirror) idle() bool {
	if m == nil {
		return true
	}
	if !m.mu.TryLock() { // it may wait for a request
		return false
	}
	defer m.mu.Unlock()
	m.on = m.on && len(m.files) > 0
	return len(m.files) == 0
}

// lockFor is fs.ClientOptions.Lock.
func (m *mirror) lockFor(ino uint64, who fs.LockHolder, l fs.Lock) error {
	return m.lock(mirrored{ino, who.Client.ID(), who.Owner, who.Flock}, l)
}

func (m *mirror) lock(k mirrored, l fs.Lock) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	fd, there := m.files[k]
	if !m.on || !there && l.Kind == fs.Unlock {
		return nil
	}
	if !there {
		var err error
		if fd, err = m.file(k.Ino); err != nil {
			return err
		}
		m.files[k] = fd
	}
	if l.Kind == fs.Unlock && l.From == 0 && l.To == math.MaxInt64 {
		delete(m.files, k)
		return errors.Join(setLock(fd, l), unix.Close(fd)) // a child that is being started has the file, too
	}
	err := setLock(fd, l)
	if errors.Is(err, unix.EAGAIN) {
		return fs.ErrLocked
	}
	return err
}

func setLock(fd int, l fs.Lock) error {
	if l.Flock {
		how := map[fs.LockKind]int{fs.Unlock: unix.LOCK_UN, fs.ReadLock: unix.LOCK_SH, fs.WriteLock: unix.LOCK_EX}
		return unix.Flock(fd, how[l.Kind]|unix.LOCK_NB)
	}
	k := unix.Flock_t{Type: unix.F_UNLCK, Start: l.From}
	if l.To < math.MaxInt64 {
		k.Len = l.To - l.From + 1
	}
	switch l.Kind {
	case fs.ReadLock:
		k.Type = unix.F_RDLCK
	case fs.WriteLock:
		k.Type = unix.F_WRLCK
	}
	return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &k)
}

// file opens an inode by its number.
func (m *mirror) file(ino uint64) (int, error) {
	const kernelHandle = 0x81 // FILEID_INO64_GEN: number and generation
	var h [12]byte
	binary.NativeEndian.PutUint32(h[0:], uint32(ino>>32))
	binary.NativeEndian.PutUint32(h[4:], uint32(ino))
	binary.NativeEndian.PutUint32(h[8:], 1)
	at, err := unix.Open(m.dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	fd, err := unix.OpenByHandleAt(at, unix.NewFileHandle(kernelHandle, h[:]), unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK)
	return fd, errors.Join(err, unix.Close(at))
}
