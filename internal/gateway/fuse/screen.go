package fuse

import (
	"encoding/binary"
	"fmt"
	"sync"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// screen needs these opcodes, besides those of the relay.
const (
	opGetXattr  = 22
	opListXattr = 23
	opInit      = 26
	opRead      = 15
	opReadDir   = 28
	opInterrupt = 36
	opIoctl     = 39
)

// userRequestSize returns the minimum length of a request that a guest may send, with its header, or 0 for any other
// request.
func userRequestSize(op uint32) uintptr {
	switch op {
	case 1, 5, 6, 10, 11, 17, 24, 38: // LOOKUP, READLINK, SYMLINK, UNLINK, RMDIR, STATFS, REMOVEXATTR, DESTROY
		return requestHeader
	case opForget, opForgetMany, opInterrupt, opGetXattr, opListXattr, opOpen, 9, 12, 13, 21, 27: // MKDIR, RENAME, LINK, SETXATTR, OPENDIR
		return requestHeader + 8
	case opInit, 3, 8, 20, 30, 35, 45, 51: // GETATTR, MKNOD, FSYNC, FSYNCDIR, CREATE, RENAME2, TMPFILE
		return requestHeader + 16
	case opRelease, opFlush, 29, 46: // RELEASEDIR, LSEEK
		return requestHeader + 24
	case opIoctl, 43: // FALLOCATE
		return requestHeader + 32
	case opRead, opReadDir, 16: // WRITE
		return unsafe.Sizeof(gofuse.ReadIn{})
	case opSetLock, opWaitLock, 31: // GETLK
		return unsafe.Sizeof(gofuse.LkIn{})
	case 47: // COPY_FILE_RANGE
		return unsafe.Sizeof(gofuse.CopyFileRangeIn{})
	case 4: // SETATTR
		return unsafe.Sizeof(gofuse.SetAttrIn{})
	}
	return 0
}

// onlyReads reports whether a request is known to change no file. As on a local disk, a reader can take locks.
func onlyReads(p []byte) bool {
	switch opcode(p) {
	case opInit, opForget, opForgetMany, opInterrupt, opRead, opReadDir, opGetXattr, opListXattr, opRelease, opFlush, opSetLock, opWaitLock,
		1, 3, 5, 17, 20, 27, 29, 30, 31, 38, 46: // LOOKUP, GETATTR, READLINK, STATFS, FSYNC, OPENDIR, RELEASEDIR, FSYNCDIR, GETLK, DESTROY, LSEEK
		return true
	case opIoctl:
		return len(p) >= int(userRequestSize(opIoctl)) && !setsFlags(binary.NativeEndian.Uint32(p[unsafe.Offsetof(gofuse.IoctlIn{}.Cmd):]))
	case opOpen:
		return len(p) >= int(userRequestSize(opOpen)) && binary.NativeEndian.Uint32(p[requestHeader:])&(unix.O_ACCMODE|unix.O_TRUNC) == unix.O_RDONLY
	}
	return false
}

// replySize returns how large a buffer a request of at least userRequestSize asks for.
func replySize(op uint32, p []byte) uint32 {
	switch op {
	case opRead, opReadDir:
		return binary.NativeEndian.Uint32(p[unsafe.Offsetof(gofuse.ReadIn{}.Size):])
	case opGetXattr, opListXattr:
		return binary.NativeEndian.Uint32(p[unsafe.Offsetof(gofuse.GetXAttrIn{}.Size):])
	case opIoctl:
		return binary.NativeEndian.Uint32(p[unsafe.Offsetof(gofuse.IoctlIn{}.OutSize):])
	}
	return 0
}

func hasExtensions(p []byte) bool {
	return binary.NativeEndian.Uint16(p[unsafe.Offsetof(gofuse.InHeader{}.TotalExtlen):]) != 0
}

// screen validates and limits a guest's requests before they reach the FUSE library, which trusts the kernel: it
// allocates what a request asks for, and starts a goroutine for each.
type screen struct {
	readOnly bool          // readOnly admits only the requests of onlyReads.
	started  bool          // started is set once INIT has arrived. Only admit uses it.
	freed    chan struct{} // freed wakes admit.
	ended    chan struct{} // ended is closed when no more replies come.

	mu      sync.Mutex
	slots   int             // Each pending request, except an interrupt, holds a slot.
	yielded int             // So many of those requests have called yield.
	pending map[uint64]bool // Request IDs are even; an interrupt has its request's ID plus one.
}

func newScreen() *screen {
	return &screen{freed: make(chan struct{}, 1), ended: make(chan struct{}), pending: map[uint64]bool{}}
}

// admit waits until a request may go to the library. If it returns an errno, that is the answer instead. An error is
// for a message that no kernel sends.
func (s *screen) admit(p []byte) (unix.Errno, error) {
	op, id := binary.NativeEndian.Uint32(p[4:]), binary.NativeEndian.Uint64(p[8:])
	bad := func(why string) (unix.Errno, error) {
		return 0, fmt.Errorf("FUSE request %d of %d bytes %s: %w", op, len(p), why, atoll.ErrInvalid)
	}
	minSize, first := userRequestSize(op), !s.started
	s.started = true
	switch {
	case first != (op == opInit):
		return bad("is out of order")
	case minSize == 0:
		return unix.ENOSYS, nil
	case len(p) < int(minSize):
		return bad("is too short")
	case hasExtensions(p):
		return bad("has extensions")
	case replySize(op, p) > farWrite:
		return bad("asks for too much")
	case s.readOnly && !onlyReads(p):
		return unix.EROFS, nil
	case op == opForget, op == opForgetMany: // These have no reply, and the library reads no further while it handles one.
		return 0, nil
	case op == opInterrupt:
		if target := binary.NativeEndian.Uint64(p[requestHeader:]); id != target+1 || id%2 == 0 {
			return bad("has a wrong number")
		} else if !s.add(id) {
			return unix.EAGAIN, nil // The interrupt has overtaken its request. The kernel resends it.
		}
		return 0, nil
	case id == 0 || id%2 != 0 || !s.add(id):
		return bad("has a wrong number")
	}
	for !s.takeSlot() {
		select {
		case <-s.freed:
		case <-s.ended:
			return 0, atoll.ErrClosed
		}
	}
	return 0, nil
}

// yield frees the slot of a request that waits for later messages, which could otherwise not be read. The screen may be nil.
func (s *screen) yield() (retake func()) {
	if s == nil {
		return func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.yielded++
	s.signal()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.yielded--
	}
}

// takeSlot reports whether another request may run.
func (s *screen) takeSlot() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	free := s.slots < maxUserRequests+min(s.yielded, maxUserYielded)
	if free {
		s.slots++
	}
	return free
}

func (s *screen) signal() {
	select {
	case s.freed <- struct{}{}:
	default:
	}
}

// add records a request. It returns false if it is pending already, or interrupts none that is.
func (s *screen) add(id uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending[id] || id%2 != 0 && !s.pending[id-1] {
		return false
	}
	s.pending[id] = true
	return true
}

// answered releases the slot of the request that p answers.
func (s *screen) answered(p []byte) {
	id := binary.NativeEndian.Uint64(p[8:])
	s.mu.Lock()
	defer s.mu.Unlock()
	if id%2 == 0 && s.pending[id] {
		s.slots--
		s.signal()
	}
	delete(s.pending, id)
	delete(s.pending, id|1)
}
