package fuse

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A file system is served by the one machine that owns it. On others Relay mounts it:
// the kernel's requests go over a connection to the owner as they are, where Serve
// answers them like those of a mount of its own, and tells of changes by others. The
// messages begin with their length, so they need no frame. Both kernels' machines must
// have the same order of bytes, which all that Atoll runs on have.

const (
	// farWrite is the most that one request reads or writes: a message has to fit the
	// default buffer of a socket.
	farWrite = 128 << 10
	// farMessage is the longest message, and farReaders how many the relay reads at once.
	farMessage = farWrite + 8192
	farReaders = 4
	// farStall is how long the other side may take nothing.
	farStall = 30 * time.Second
)

// pass copies messages from a stream to where each is one write.
func pass(r io.Reader, fn func([]byte) error) error {
	in := bufio.NewReaderSize(r, 64<<10)
	buf := make([]byte, farMessage)
	for {
		head, err := in.Peek(4)
		if err != nil {
			return err
		}
		n := binary.NativeEndian.Uint32(head)
		if n < 16 || n > farMessage {
			return fmt.Errorf("message of %d bytes: %w", n, atoll.ErrCorrupt)
		}
		if _, err := io.ReadFull(in, buf[:n]); err != nil {
			return err
		}
		if err := fn(buf[:n]); err != nil {
			return err
		}
	}
}

// Serve answers the requests that come over a connection, until that ends, ctx does, or
// the mount at its other end. It closes the connection.
func Serve(ctx context.Context, f *fs.FS, conn net.Conn, o Options) error {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return errors.Join(fmt.Errorf("serve a mount: %w", err), conn.Close())
	}
	for _, fd := range fds {
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 2*farMessage); err != nil {
			return errors.Join(fmt.Errorf("serve a mount: %w", err), conn.Close(), unix.Close(fds[0]), unix.Close(fds[1]))
		}
	}
	file := os.NewFile(uintptr(fds[1]), "mount")
	near, err := net.FileConn(file)
	if err = errors.Join(err, file.Close()); err != nil {
		return errors.Join(err, conn.Close(), unix.Close(fds[0]))
	}
	var guard *screen
	if o.Guest != nil {
		guard = newScreen()
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ended := make(chan error, 1)
	wg.Go(func() {
		// Its end is that of the mount, whatever the reason.
		ended <- pass(conn, func(p []byte) error { return deliver(p, conn, near, guard) })
		_, _ = conn.Close(), near.Close()
	})
	wg.Go(func() {
		sendReplies(conn, near, guard)
		_, _ = conn.Close(), near.Close()
	})
	o.far = true
	m, err := New(f, fmt.Sprintf("/dev/fd/%d", fds[0]), o)
	if err != nil {
		return errors.Join(err, conn.Close(), near.Close())
	}
	err = <-ended
	m.cancel() // or a request that waits for a lock would keep the mount
	m.wg.Wait()
	if errors.Is(err, atoll.ErrInvalid) {
		return err
	}
	return nil
}

// deliver gives a request to the library, if guard is nil or admits it.
func deliver(p []byte, conn, library net.Conn, guard *screen) error {
	if guard != nil {
		errno, err := guard.admit(p)
		if err != nil {
			return err
		}
		if errno != 0 {
			return send(conn, replyTo(binary.NativeEndian.Uint64(p[8:]), errno, nil))
		}
	}
	_, err := library.Write(p)
	return err
}

// sendReplies sends what the library writes, until either side ends. guard may be nil.
func sendReplies(conn, library net.Conn, guard *screen) {
	if guard != nil {
		defer close(guard.ended)
	}
	buf := make([]byte, farMessage)
	for {
		n, err := library.Read(buf)
		if err != nil || n == 0 {
			return
		}
		if guard != nil {
			guard.answered(buf[:n])
		}
		if send(conn, buf[:n]) != nil {
			return
		}
	}
}

func send(conn net.Conn, p []byte) error {
	if err := conn.SetWriteDeadline(time.Now().Add(farStall)); err != nil {
		return err
	}
	_, err := conn.Write(p)
	return err
}

// Relay mounts on a directory what Serve serves at the other end of a connection, which
// it takes over; in the place of what was cut there, as Replace.
func Relay(conn net.Conn, dir string, o Options) (*Mount, error) {
	m, err := Replace(dir, o, func(dir string, o Options) (*Mount, error) { return startRelay(conn, dir, o) })
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return m, nil
}

func startRelay(conn net.Conn, dir string, o Options) (*Mount, error) {
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	fail := func(err error) (*Mount, error) {
		return nil, fmt.Errorf("mount %s: %w", dir, err)
	}
	dev, err := mountDevice(dir, o)
	if err != nil {
		return fail(err)
	}
	m := &Mount{dir: dir, log: o.Log.With("mount", cmp.Or(o.meant, dir)), done: make(chan struct{}), lost: make(chan struct{})}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	r := relay{m: m, dev: dev, conn: conn, fence: o.fence}
	r.locks.nodes = map[uint64]bool{}
	if os.Getuid() != 0 {
		r.sent.ids, m.hangUp = map[uint64]bool{}, func() { _ = conn.Close() } // answer tells
	}
	var users sync.WaitGroup // of the device
	for range farReaders {
		users.Go(r.ask)
	}
	users.Go(r.answer)
	m.wg.Go(func() {
		users.Wait()
		if err := unix.Close(dev); err != nil {
			m.log.Warn("device not closed", "err", err)
		}
	})
	asked := make(chan struct{})
	m.wg.Go(func() {
		askOnce(dir)
		close(asked)
	})
	select {
	case <-asked:
	case <-time.After(farStall): // the connection is lost, which others find out
	}
	m.tune()
	return m, nil
}

// askOnce has the kernel hear that there is nothing to poll here, after which it does not
// ask again. Else the first program of this process that uses Go's poller would ask, and
// hold that up meanwhile, which the relay needs. The name is one that the other end's
// library knows.
func askOnce(dir string) {
	fd, err := unix.Open(dir+"/.go-fuse-epoll-hack", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	_ = unix.Close(fd)
}

// Lost is closed when a mount has lost the server of its file system: end it and mount
// again. It is nil for a mount that is served here.
func (m *Mount) Lost() <-chan struct{} { return m.lost }

// relay carries messages between a kernel and a connection.
type relay struct {
	m     *Mount
	dev   int
	conn  net.Conn
	fence *fence
	mu    sync.Mutex // held while a message is sent
	once  sync.Once
	sent  unanswered

	locks struct { // files that were locked from here
		sync.Mutex
		nodes map[uint64]bool
		files uint64 // opened so far
	}
}

// ask sends the kernel's requests.
func (r *relay) ask() {
	buf := make([]byte, farMessage)
	for {
		n, err := unix.Read(r.dev, buf)
		switch {
		case err == nil && r.here(buf[:n]):
		case err == nil && !r.sent.add(buf[:n]):
			r.reply(buf, unix.ENOTCONN, nil)
		case err == nil:
			r.mu.Lock()
			err = send(r.conn, buf[:n])
			r.mu.Unlock()
			if err != nil {
				_ = r.conn.Close() // answer tells
			}
		case errors.Is(err, unix.EINTR), errors.Is(err, unix.EAGAIN), errors.Is(err, unix.ENOENT):
		default: // ENODEV: unmounted
			r.once.Do(func() {
				close(r.m.done)
				r.m.cancel()
			})
			_ = r.conn.Close()
			return
		}
	}
}

// Requests that the relay knows.
const (
	opForget      = 2
	opOpen        = 14
	opRelease     = 18
	opFlush       = 25
	opSetLock     = 32
	opWaitLock    = 33
	opPoll        = 40
	opForgetMany  = 42
	requestHeader = 40
)

// here answers a request that needs nobody else, and tells whether it was one.
//
// A poll asks whether a file can be read or written, which regular ones always can. A
// program of this process that asks holds what the connection needs to go on. The kernel
// does not ask again when it hears ENOSYS. Of files that are opened and closed the owner
// need not know, unless they were locked: then a close gives the locks back.
func (r *relay) here(p []byte) bool {
	if r.fence.stopsRequest(binary.NativeEndian.Uint32(p[4:]), binary.NativeEndian.Uint32(p[32:])) {
		r.reply(p, unix.EIO, nil)
		return true
	}
	node := binary.NativeEndian.Uint64(p[16:])
	r.locks.Lock()
	defer r.locks.Unlock()
	switch op := binary.NativeEndian.Uint32(p[4:]); op {
	case opPoll:
		r.reply(p, unix.ENOSYS, nil)
		return true
	case opOpen:
		var out [16]byte // number, flags
		r.locks.files++
		binary.NativeEndian.PutUint64(out[:], r.locks.files)
		binary.NativeEndian.PutUint32(out[8:], gofuse.FOPEN_KEEP_CACHE)
		r.reply(p, 0, out[:])
		return true
	case opRelease, opFlush:
		if r.locks.nodes[node] {
			return false
		}
		r.reply(p, 0, nil)
		return true
	case opSetLock, opWaitLock:
		r.locks.nodes[node] = true
	case opForget:
		delete(r.locks.nodes, node)
	case opForgetMany:
		for q := p[requestHeader+8:]; len(q) >= 16; q = q[16:] {
			delete(r.locks.nodes, binary.NativeEndian.Uint64(q))
		}
	}
	return false
}

// reply answers a request.
func (r *relay) reply(request []byte, errno unix.Errno, body []byte) {
	if _, err := unix.Write(r.dev, replyTo(binary.NativeEndian.Uint64(request[8:]), errno, body)); err != nil {
		r.m.log.Debug("request not answered", "err", err)
	}
}

// replyTo returns the answer to the request of a number.
func replyTo(id uint64, errno unix.Errno, body []byte) []byte {
	out := make([]byte, 16, 32) // length, error, number of the request
	binary.NativeEndian.PutUint32(out, uint32(len(out)+len(body)))
	binary.NativeEndian.PutUint32(out[4:], uint32(-int32(errno)))
	binary.NativeEndian.PutUint64(out[8:], id)
	return append(out, body...)
}

// farNews is how much news of changes may wait for the kernel.
const farNews = 1024

// answer gives the kernel what comes back. News of changes have a goroutine of their own:
// they wait for pages that are being read, and so for answers that come behind them. When
// there is too much of it some is left out, since the kernel asks before it believes what
// it has.
func (r *relay) answer() {
	news := make(chan []byte, farNews)
	var told sync.WaitGroup
	defer told.Wait()
	defer close(news)
	told.Go(func() {
		for p := range news {
			_, _ = unix.Write(r.dev, p) // as below
		}
	})
	err := pass(r.conn, func(p []byte) error {
		if binary.NativeEndian.Uint64(p[8:]) == 0 { // it answers no request
			select {
			case news <- slices.Clone(p):
			default:
			}
			return nil
		}
		// The kernel refuses answers to requests that were interrupted, and news of what it
		// does not know: neither matters.
		r.sent.remove(binary.NativeEndian.Uint64(p[8:]))
		_, err := unix.Write(r.dev, p)
		if errors.Is(err, unix.ENODEV) {
			return err
		}
		return nil
	})
	_ = r.conn.Close()
	r.sent.fail(r.dev)
	select {
	case <-r.m.done:
	default:
		r.m.log.Warn("connection to the server of a mounted file system lost", "err", err)
		close(r.m.lost)
	}
}
