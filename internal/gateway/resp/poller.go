package resp

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Woken is the descriptor in the event that Poller.Wake causes.
const Woken = -1

// Poller is what the event loop needs of the kernel: sockets that never block, and edge-triggered epoll.
// Any goroutine may call Pair, Take and CloseSocket, also after Close, and Wake before it. The loop's threads call
// Read and Write too. Only the loop calls the rest.
type Poller interface {
	// Pair returns the two ends of a connection. Both have the method CloseWrite.
	Pair() (a, b net.Conn, err error)
	// Take turns a connection into a socket. The caller no longer uses or closes it, even after an error.
	Take(net.Conn) (fd int, err error)
	// Duplicate returns a file whose writes to the socket block.
	Duplicate(fd int) (*os.File, error)
	Read(fd int, p []byte) (int, syscall.Errno)
	Write(fd int, p []byte) (int, syscall.Errno)
	CloseWrite(fd int)
	CloseSocket(fd int)

	// Watch reports each change of a socket as an event, with tag in its Pad.
	Watch(fd int, tag int32) error
	Unwatch(fd int)
	// Events returns the pending events. If wait is set, it waits for the first.
	Events(events []unix.EpollEvent, wait bool) (int, error)
	// Await reports whether an event is pending within the timeout.
	Await(timeout time.Duration) bool
	// Wake keeps an event for Woken pending until ClearWake.
	Wake()
	ClearWake()
	Close()
}

// epoll is the real Poller. It ignores errors that only a wrong descriptor or an ended connection can cause.
type epoll struct{ fd, wake int }

func newPoller(o Options) (Poller, error) {
	if o.NewPoller != nil {
		return o.NewPoller(), nil
	}
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("epoll: %w", err)
	}
	wake, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("eventfd: %w", err), unix.Close(fd))
	}
	e := &epoll{fd, wake}
	if err := unix.EpollCtl(fd, unix.EPOLL_CTL_ADD, wake, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: Woken}); err != nil {
		e.Close()
		return nil, fmt.Errorf("eventfd: %w", err)
	}
	return e, nil
}

func (*epoll) Pair() (a, b net.Conn, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	if a, err = fileConn(fds[0]); err != nil {
		return nil, nil, errors.Join(err, unix.Close(fds[1]))
	}
	if b, err = fileConn(fds[1]); err != nil {
		return nil, nil, errors.Join(err, a.Close())
	}
	return a, b, nil
}

func fileConn(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "resp")
	defer f.Close()
	return net.FileConn(f)
}

// Take returns a descriptor that the runtime does not know.
func (*epoll) Take(nc net.Conn) (int, error) {
	defer nc.Close()
	sc, ok := nc.(interface{ File() (*os.File, error) })
	if !ok {
		return 0, fmt.Errorf("serve a %T: %w", nc, atoll.ErrUnsupported)
	}
	f, err := sc.File()
	if err != nil {
		return 0, fmt.Errorf("take a socket: %w", err)
	}
	defer f.Close()
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err == nil {
		err = unix.SetNonblock(fd, true)
	}
	if err != nil {
		return 0, fmt.Errorf("take a socket: %w", err)
	}
	return fd, nil
}

func (*epoll) Duplicate(fd int) (*os.File, error) {
	fd, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "resp"), nil
}

// Read never blocks, so it need not tell the scheduler. Nor does Write.
func (*epoll) Read(fd int, p []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(syscall.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)))
	return int(n), errno
}

func (*epoll) Write(fd int, p []byte) (int, syscall.Errno) {
	n, _, errno := syscall.RawSyscall(syscall.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)))
	return int(n), errno
}

func (*epoll) CloseWrite(fd int)  { _ = unix.Shutdown(fd, unix.SHUT_WR) }
func (*epoll) CloseSocket(fd int) { _ = unix.Close(fd) }

func (e *epoll) Watch(fd int, tag int32) error {
	event := &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT | unix.EPOLLRDHUP | unix.EPOLLET, Fd: int32(fd), Pad: tag}
	return unix.EpollCtl(e.fd, unix.EPOLL_CTL_ADD, fd, event)
}

func (e *epoll) Unwatch(fd int) { _ = unix.EpollCtl(e.fd, unix.EPOLL_CTL_DEL, fd, nil) }

func (e *epoll) Events(events []unix.EpollEvent, wait bool) (int, error) {
	if wait {
		return unix.EpollWait(e.fd, events, -1)
	}
	return unix.EpollWait(e.fd, events, 0)
}

func (e *epoll) Await(timeout time.Duration) bool {
	limit := unix.NsecToTimespec(int64(timeout))
	n, _ := unix.Ppoll([]unix.PollFd{{Fd: int32(e.fd), Events: unix.POLLIN}}, &limit, nil)
	return n > 0
}

func (e *epoll) Wake() {
	var one [8]byte
	binary.NativeEndian.PutUint64(one[:], 1)
	_, _ = unix.Write(e.wake, one[:])
}

func (e *epoll) ClearWake() {
	var count [8]byte
	_, _ = unix.Read(e.wake, count[:])
}

func (e *epoll) Close() { _, _ = unix.Close(e.wake), unix.Close(e.fd) }
