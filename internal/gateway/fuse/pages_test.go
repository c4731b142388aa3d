package fuse

import (
	"context"
	"encoding/binary"
	"slices"
	"testing"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// lockedFile is a file on one of two mounts, whose kernel answers every notice with errno.
type lockedFile struct {
	*raw
	ino   uint64
	errno unix.Errno
}

func newLockedFile(t *testing.T) *lockedFile {
	p, f, o := newPrimary(t), &lockedFile{}, Options{}
	o.defaults("")
	for range 2 {
		s, err := newResponder(p.f, o, link{revoke: func(context.Context, []byte) unix.Errno { return f.errno }}, nil)
		no(t, err)
		t.Cleanup(s.end)
		f.raw = s.raw
	}
	a, err := f.c.Make(fs.Root, "file", fs.Make{})
	no(t, err)
	f.ino = a.Ino
	return f
}

func (f *lockedFile) lock(kind uint32, from, to uint64) gofuse.Status {
	return f.SetLk(nil, &gofuse.LkIn{InHeader: gofuse.InHeader{NodeId: f.ino}, Lk: gofuse.FileLock{Start: from, End: to, Typ: kind}})
}

// A lock that fails because the kernel keeps its pages leaves the program with the locks that it had.
func TestFailedRefreshGrantsNoLock(t *testing.T) {
	f := newLockedFile(t)
	if !f.lock(unix.F_RDLCK, 1, 1).Ok() || !f.lock(unix.F_WRLCK, 3, 3).Ok() {
		t.Fatal("a lock is refused")
	}
	want := f.c.Held(f.ino, fs.Lock{To: 9})
	f.errno = unix.ETIMEDOUT
	f.pages.changed(f.ino)
	st := f.lock(unix.F_WRLCK, 0, 9)
	if got := f.c.Held(f.ino, fs.Lock{To: 9}); st.Ok() || !slices.Equal(got, want) {
		t.Errorf("the lock returns %v, and the program has %+v; want an error and %+v", st, got, want)
	}
}

// An unlock waits for the mapped pages that the kernel was writing back already.
func TestUnlockAwaitsWriteback(t *testing.T) {
	f := newLockedFile(t)
	if !f.lock(unix.F_WRLCK, 0, 9).Ok() {
		t.Fatal("the lock is refused")
	}
	write := append(message(opWrite, 2), make([]byte, writeHeaders-requestHeader)...)
	binary.NativeEndian.PutUint64(write[16:], f.ino)
	(*gofuse.WriteIn)(unsafe.Pointer(&write[0])).WriteFlags = gofuse.WRITE_CACHE
	answered, unlocked := f.pages.arrived(write), make(chan gofuse.Status, 1)
	go func() { unlocked <- f.lock(unix.F_UNLCK, 0, 9) }()
	time.Sleep(50 * time.Millisecond) // If the unlock is not waiting by then, the test covers less.
	if len(f.c.Locked()) == 0 {
		t.Error("the lock has ended before the write")
	}
	answered()
	if st := <-unlocked; !st.Ok() || len(f.c.Locked()) > 0 {
		t.Errorf("the unlock returns %v, and leaves locks in %v", st, f.c.Locked())
	}
}
