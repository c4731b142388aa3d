package fuse

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A file system is served by the one machine that owns it. On others Relay mounts it:
// the kernel's requests go over a connection to the owner as they are, where Serve
// answers them like those of a mount of its own, and tells of changes by others. The
// messages begin with their length, so they need no frame. Both kernels' machines must
// have the same order of bytes, which all that Atoll runs on have.

const (
	// farWrite is the most that one request reads or writes, on a mount that began
	// with a relay. One that reads from replicas reads up to maxTransfer.
	farWrite = 128 << 10
	// farMessage is the longest message, and farReaders how many the relay handles at once.
	farMessage = farWrite + 8192
	farReaders = 4
	// readBuffer is how much is read from a connection at once.
	readBuffer = 64 << 10
	// farStall is how long the other side may take nothing.
	farStall = 30 * time.Second
)

// pass calls fn with each message of a stream, which may have up to limit bytes.
func pass(r io.Reader, limit int, fn func([]byte) error) error {
	in := bufio.NewReaderSize(r, readBuffer) // It is r itself if that is such a reader.
	buf := make([]byte, farMessage)
	for {
		head, err := in.Peek(4)
		if err != nil {
			return err
		}
		n := int(binary.NativeEndian.Uint32(head))
		if n < 16 || n > limit {
			return fmt.Errorf("message of %d bytes: %w", n, atoll.ErrCorrupt)
		}
		if n > len(buf) {
			buf = make([]byte, limit)
		}
		if _, err := io.ReadFull(in, buf[:n]); err != nil {
			return err
		}
		if err := fn(buf[:n]); err != nil {
			return err
		}
	}
}

func send(conn net.Conn, p []byte) error { return sendWithin(conn, p, farStall) }

func sendWithin(conn net.Conn, p []byte, limit time.Duration) error {
	if err := conn.SetWriteDeadline(time.Now().Add(limit)); err != nil {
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
		_ = conn.Close() // The relay may have closed it already.
		return nil, err
	}
	return m, nil
}

func startRelay(conn net.Conn, dir string, o Options) (*Mount, error) {
	o.defaults(dir)
	maxRead := farWrite
	if o.Replicas != nil { // The primary has to agree; see limitRequests.
		maxRead = maxTransfer
	}
	e, err := mountEndpoint(dir, o, maxRead)
	if err != nil {
		return nil, fmt.Errorf("mount %s: %w", dir, err)
	}
	m := newMount(dir, newDevice(e, farMessage), o)
	m.tune()
	m.journal = newJournal(o.Memory)
	if o.Exclusive {
		m.mirror = newMirror(dir)
	}
	r := m.relay(conn, &ticket{Lease: o.Exclusive})
	asked := make(chan struct{})
	m.wg.Go(func() {
		askOnce(dir)
		close(asked)
	})
	err = r.awaitAdmission()
	// Replace has removed the old mount, so even a dead one must stay: programs would write to the directory below.
	coversOutage := o.fence != nil && o.meant == "" && errors.Is(err, atoll.ErrUnreachable)
	if err != nil && !coversOutage {
		return nil, errors.Join(fmt.Errorf("mount %s: %w", cmp.Or(o.meant, dir), err), m.cut(), m.Abort())
	}
	select {
	case <-asked:
	case <-m.lost:
	case <-time.After(farStall): // the connection is lost, which others find out
	}
	m.tune() // INIT has lowered the read-ahead
	m.resumable.Store(true)
	m.awaitCheckpoint()
	return m, nil
}

// awaitAdmission waits for the server's answer to INIT. After an error the connection is closed.
func (r *relay) awaitAdmission() error {
	select {
	case <-r.begun:
	case <-r.ended:
	case <-time.After(farStall):
		_ = r.conn.Close()
		return fmt.Errorf("the server has not answered in %v: %w", farStall, atoll.ErrUnreachable)
	}
	if isClosed(r.begun) {
		return nil
	}
	return cmp.Or(r.refusal, fmt.Errorf("the connection ended before the server answered: %w", atoll.ErrUnreachable))
}

// relay begins to carry the mount's messages. The ticket is empty unless the mount was paused.
func (m *Mount) relay(conn net.Conn, t *ticket) *relay {
	r := &relay{m: m, conn: conn, fence: m.fence, lease: t.Lease, files: newOpenFiles(t), stash: -1}
	r.checkpoints, r.begun, r.ended = make(chan controlMessage, 1), make(chan struct{}), make(chan struct{})
	r.behind = newWriteBehind(r.send)
	r.reads.life, r.reads.cancel = context.WithCancel(context.Background())
	if t.Init != nil {
		close(r.begun)
	}
	if !m.dev.mayAbort() {
		r.sent.ids, m.hangUp = map[uint64]bool{}, func() { _ = conn.Close() } // answer tells
	}
	for _, p := range t.Waiters {
		r.sent.add(p)
		m.journal.asked(p)
	}
	m.relock = func() error { return r.send(controlMessage{Kind: kindRelock}.request()) }
	m.giveUp = func() { _ = conn.Close() }
	if !t.Lease {
		m.breakOff = m.giveUp
	}
	m.dev.start(r.ask, farReaders)
	m.startCheckpoints(r.checkpoint)
	m.wg.Go(r.answer)
	m.wg.Go(func() {
		pausing := m.pausing
		for {
			select {
			case <-pausing:
				if pausing = nil; !r.stopping.Load() { // else the server may not read it, and reset the connection
					_ = r.send(controlMessage{Kind: kindPause}.request()) // answer tells
				}
			case <-m.dev.gone:
				close(m.done)
				r.leave()
				return
			case <-m.released:
				if isClosed(m.dev.gone) {
					close(m.done)
				}
				return
			}
		}
	})
	return r
}

// leave ends the connection of a mount that has ended.
func (r *relay) leave() {
	if r.m.journal.active() {
		defer time.AfterFunc(time.Second, func() { _ = r.conn.Close() }).Stop()
		_ = r.send(controlMessage{Kind: kindBye, Uncached: r.m.resumable.Load()}.request()) // else others wait for the grace period
	}
	_ = r.conn.Close()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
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

// Lost is closed when a mount has paused, or has lost the server of its file system. Pause
// fails if it cannot be resumed: then end it and mount again.
func (m *Mount) Lost() <-chan struct{} { return m.lost }

// relay carries messages between a kernel and a connection.
type relay struct {
	m     *Mount
	conn  net.Conn
	fence *fence
	mu    sync.Mutex // held while a message is sent
	sent  unanswered
	lease bool
	trips roundTrips
	fresh newFiles
	files *openFiles
	reads replicaReads

	dirs   newDirs
	behind *writeBehind

	checkpoints chan controlMessage // the server's answers
	begun       chan struct{}       // begun is closed when the server has accepted INIT or a ticket.
	ended       chan struct{}       // closed when nothing is read from it any more
	refusal     error               // refusal is why the primary has not admitted the mount. It is set before ended is closed.

	news     sync.WaitGroup // notices that the kernel has not taken yet
	helpers  sync.WaitGroup // goroutines for the server's control messages
	stopping atomic.Bool    // the server has said so
	stopMu   sync.Mutex     // held by stop while it uses the device
	stash    int            // of the mirror, once stop has returned; else -1
	ticket   *ticket        // once the server has parked the mount
}

// ask sends a request of the kernel.
func (r *relay) ask(p []byte) {
	switch {
	case r.here(p):
	case !r.sent.add(p):
		r.reply(p, unix.ENOTCONN, nil)
	case opcode(p) == opInit: // in one piece: the mount can pause as soon as it can be used
		_ = r.send(append(withReexportFlags(withPageSize(p), r.m.flags), controlMessage{Kind: kindHello, Leases: true, Creates: true}.request()...))
	default:
		r.fresh.asked(p)
		r.dirs.asked(p)
		if body := r.behind.forward(p, r.m.journal.asked); body != nil {
			r.reply(p, 0, body)
			return
		}
		r.trips.begin(p)
		r.m.journal.asked(p)
		r.behind.awaitSent()
		if !r.startReplicaRead(p) {
			_ = r.send(p) // answer tells
		}
	}
}

// send writes to the server, or ends the connection.
func (r *relay) send(p []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := send(r.conn, p)
	if err != nil {
		_ = r.conn.Close()
	}
	return err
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
// does not ask again when it hears ENOSYS.
func (r *relay) here(p []byte) bool {
	if r.fence.stopsRequest(p) {
		r.reply(p, unix.EIO, nil)
		return true
	}
	if r.lease && opcode(p) != opPoll { // its kernel has the locks, and opens files by itself
		return false
	}
	if errno, body, ok := r.fresh.answer(p); ok {
		r.reply(p, errno, body)
		return true
	}
	if opcode(p) == opPoll {
		r.reply(p, unix.ENOSYS, nil)
		return true
	}
	if r.dirs.lacks(p) {
		r.reply(p, unix.ENOENT, nil)
		return true
	}
	answer := r.files.answer(p)
	if answer != nil && (opcode(p) != opFlush || !r.flush(p)) {
		r.m.dev.write(answer, nil)
	}
	return answer != nil
}

// flush reports whether the answer to a FLUSH has to wait for the primary, because of early requests.
func (r *relay) flush(p []byte) bool {
	if !r.sent.add(p) && !r.behind.idle() {
		r.reply(p, unix.ENOTCONN, nil)
		return true
	}
	if r.behind.flush(p) {
		return true
	}
	r.sent.remove(requestID(p))
	return false
}

// takeLeases removes the relay's own leases from an answer.
func (r *relay) takeLeases(trip roundTrip, answer []byte) {
	switch {
	case r.lease:
	case trip.op == opMkdir:
		r.dirs.made(answer)
	case trip.op == opCreate:
		r.dirs.createdIn(trip.node, answer)
		r.behind.created(answer) // This needs the read lease, which the next call removes.
		r.fresh.created(answer)
	}
}

// reply answers a request.
func (r *relay) reply(request []byte, errno unix.Errno, body []byte) {
	if err := r.m.dev.write(replyTo(binary.NativeEndian.Uint64(request[8:]), errno, body), nil); err != 0 {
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
	r.helpers.Go(func() {
		for p := range news {
			if !isClosed(r.ended) {
				r.m.notify(p) // as below
			}
			r.news.Done()
		}
	})
	err := pass(r.conn, maxMessage, func(p []byte) error {
		switch requestID(p) {
		case controlID:
			return r.control(p)
		case 0: // it answers no request
			if r.stopping.Load() {
				return fmt.Errorf("notice after the last one: %w", atoll.ErrInvalid)
			}
			r.news.Add(1)
			select {
			case news <- slices.Clone(p):
			default:
				r.news.Done()
			}
			return nil
		}
		if !isClosed(r.begun) { // The first answer is that to INIT.
			close(r.begun)
		}
		// The kernel refuses answers to requests that were interrupted, and news of what it
		// does not know: neither matters.
		r.sent.remove(requestID(p))
		r.takeLeases(r.trips.end(p), p)
		if errno := r.m.journal.answer(r.m.dev, p, nil); errno == unix.ENODEV {
			return errno
		}
		r.behind.answered(requestID(p))
		return nil
	})
	if errors.Is(err, unix.ENODEV) {
		r.leave()
	}
	_ = r.conn.Close()
	close(r.ended)
	close(news)
	r.reads.stop()
	r.m.stopCheckpoints()
	r.behind.stop()
	if !errors.Is(err, unix.ENODEV) && r.keepForRecovery() {
		r.m.log.Warn("connection to the server of a mounted file system lost; the mount waits", "err", err)
		close(r.m.lost)
		return
	}
	if r.ticket != nil {
		if r.helpers.Wait(); r.stash >= 0 {
			r.m.release(r.ticket, r.stash)
			close(r.m.lost)
			return
		}
	}
	r.sent.fail(r.m.dev.fd)
	if errors.Is(err, unix.ENODEV) {
		r.m.dev.markGone()
	} else if !isClosed(r.m.dev.gone) {
		r.m.log.Warn("connection to the server of a mounted file system lost", "err", err)
		close(r.m.lost)
	}
	r.helpers.Wait()
	r.m.dev.readers.Wait()
	r.m.release(nil, r.stash)
}

// keepForRecovery pauses a mount that has lost its server, if its journal can be replayed. It does not
// wait for notices, which may wait for requests that have no answer.
func (r *relay) keepForRecovery() bool {
	m := r.m
	if r.ticket != nil || r.lease && r.stopping.Load() { // stop may have taken the mirror's locks
		return false
	}
	if !m.resumable.Load() || isClosed(m.dev.gone) || m.journal.ticket() == nil || !m.mirror.idle() {
		return false
	}
	r.stopMu.Lock()
	defer r.stopMu.Unlock()
	m.dev.stop()
	t := m.journal.replayable()
	if t == nil || m.dev.disconnected() {
		m.dev.stopping.Store(false) // so that it is noticed when the mount has ended
		m.dev.start(r.ask, farReaders)
		return false
	}
	locks, err := (*mirror)(nil).stash()
	if err != nil {
		t = nil
	}
	closeAll([]int{r.stash})
	m.release(t, locks)
	return true
}

// control takes a control message of the server. What it asks for may wait for answers that come
// behind it.
func (r *relay) control(p []byte) error {
	c, err := parseControl(p, replyHeader)
	switch {
	case err != nil:
		return err
	case c.Kind == kindStop && !r.stopping.Swap(true):
		r.helpers.Go(r.stop)
	case c.Kind == kindRevoke && !r.stopping.Load():
		r.revoke(c)
	case c.Kind == kindCheckpoint:
		select {
		case r.checkpoints <- c:
		default: // An answer waits already.
		}
	case c.Kind == kindRefused: // Only an exclusive mount, this or another, makes a primary refuse a new one.
		r.refusal = fs.ErrExclusive
		if r.lease {
			r.refusal = fs.ErrMounted
		}
		return r.refusal
	case c.Kind == kindParked:
		r.ticket = c.Ticket
		return io.EOF
	case c.Kind == kindNotify && r.lease, c.Kind == kindLock && r.lease, c.Kind == kindPing:
		r.helpers.Go(func() {
			_ = r.send(controlMessage{Kind: kindResult, Call: c.Call, Errno: r.run(c)}.request()) // answer tells
		})
	}
	return nil
}

// run does what a server calls for.
func (r *relay) run(c controlMessage) unix.Errno {
	switch c.Kind {
	case kindPing:
		return 0
	case kindNotify:
		return r.m.dev.write(c.Notice, nil)
	}
	l := c.Lock
	err := r.m.mirror.lock(mirrored{l.Ino, l.Client, l.Owner, l.Flock}, fs.Lock{From: l.From, To: l.To, Kind: l.Kind, Flock: l.Flock})
	return fs.Errno(err)
}

// stop is the relay's part of a pause.
func (r *relay) stop() {
	r.reads.stop()
	r.news.Wait()
	r.stopMu.Lock()
	defer r.stopMu.Unlock()
	if isClosed(r.ended) { // the device may be another relay's by now
		return
	}
	stash, err := r.m.mirror.stash()
	if err != nil {
		r.m.log.Warn("mount not paused; its open files will return errors", "err", err)
		_ = r.conn.Close()
		return
	}
	r.stash = stash
	r.m.dev.stop()
	r.behind.stop()
	_ = r.send(controlMessage{Kind: kindStopped}.request()) // answer tells
}
