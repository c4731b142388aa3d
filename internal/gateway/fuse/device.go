package fuse

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// maxMessage is the longest message of a mount that began at its primary.
	maxMessage = maxTransfer + 8192
	// writeHeaders is what precedes the data of a WRITE.
	writeHeaders = requestHeader + 40
	// smallRequest is the size up to which a request is copied, so that one which waits holds no large buffer.
	smallRequest = 512
	// largeRequest is the size above which a relay's reader lets the next one read while it sends a request.
	// Only such a request keeps the buffer into which it was read.
	largeRequest = 32 << 10
	// minIdle readers may wait for requests without memory of the budget.
	minIdle = 2
)

// device reads the requests of a connection of FUSE. Unlike the library's own loop it can stop
// between two requests, which leaves the others waiting in the kernel.
type device struct {
	endpoint
	handle  func(request []byte) // handle may use the bytes only until it returns.
	reading sync.Mutex           // Of a fixed number of readers, only the one with this lock reads.

	intake  intake      // intake is set before start.
	stalled atomic.Bool // The window has stayed full, and no request has added to it since.
	urgency urgency

	buffers  *sync.Pool
	readers  sync.WaitGroup
	idle     atomic.Int32 // idle counts the readers that wait for a request.
	maxIdle  int32
	stopping atomic.Bool
	markGone func()        // markGone closes gone.
	gone     chan struct{} // gone is closed when the connection is unmounted or aborted.
}

// newDevice reads messages of up to size bytes from an endpoint, which stays the caller's.
func newDevice(e endpoint, size int) *device {
	d := &device{endpoint: e, maxIdle: int32(min(max(runtime.GOMAXPROCS(0), minIdle), 16)), gone: make(chan struct{})}
	d.markGone = sync.OnceFunc(func() { close(d.gone) })
	if d.buffers = commonBuffers; size != maxMessage || e.simulated != nil {
		d.buffers = newBuffers(size, e.simulated == nil)
	}
	return d
}

// commonBuffers is for all mounts with messages of the usual size, so that each does not keep spare buffers of its own.
var commonBuffers = newBuffers(maxMessage, true)

// newBuffers returns a pool of buffers for messages of a size.
func newBuffers(size int, resident bool) *sync.Pool {
	return &sync.Pool{New: func() any {
		const page = 4096
		buf := make([]byte, page+size)[page-writeHeaders:] // Data are copied fastest from the start of a page.
		if resident {
			clear(buf) // A process that is being killed gets no new pages, and the kernel would fail the request that it is reading.
		}
		return &buf
	}}
}

// start begins to call handle for each request, on the given number of goroutines. With 0, it starts as many as needed.
func (d *device) start(handle func([]byte), readers int) {
	d.handle = handle
	if readers == 0 {
		d.readers.Go(d.read)
	}
	for range readers {
		d.readers.Go(d.readSerially)
	}
}

// next waits for a request. It returns nil when no more are to be read.
func (d *device) next(buf []byte) []byte {
	for !d.stopping.Load() {
		n, err := d.readRequest(buf)
		switch {
		case err == nil && n >= requestHeader:
			return asRootSync(buf[:n])
		case errors.Is(err, unix.EINTR), errors.Is(err, unix.EAGAIN), errors.Is(err, unix.ENOENT):
		default: // The error is normally ENODEV.
			d.markGone()
			return nil
		}
	}
	return nil
}

// read handles each request in the goroutine that has read it, which saves waking another. It starts another reader
// when all are busy.
func (d *device) read() {
	small, spare := make([]byte, smallRequest), d.intake.share.Claim()
	defer spare.Release()
	for idle := d.idle.Load(); idle < minIdle || idle <= d.maxIdle && spare.TrySpare(maxMessage); idle = d.idle.Load() {
		d.idle.Add(1)
		d.awaitWindow()
		buf := d.buffers.Get().(*[]byte)
		p := d.next(*buf)
		last := d.idle.Add(-1) == 0
		if p == nil {
			return
		}
		held := d.hold(p, *buf)
		if last && !isForget(opcode(p)) { // FORGETs come in floods and rarely block.
			d.readers.Go(d.read)
		}
		switch {
		case len(p) <= smallRequest:
			p = small[:copy(small, p)]
			d.buffers.Put(buf)
			d.handle(p)
			continue
		case len(p) <= largeRequest:
			own := host.Alloc(len(p))
			copy(own.Bytes(), p)
			d.buffers.Put(buf)
			d.handle(own.Bytes())
			own.Release()
		default:
			d.handle(p)
			d.buffers.Put(buf)
		}
		d.intake.Release(held)
	}
}

// hold counts the memory that a request will have while it runs, and returns that.
func (d *device) hold(request, buf []byte) (bytes int64) {
	switch {
	case len(request) <= smallRequest:
		return 0
	case len(request) <= largeRequest:
		bytes = 2 * int64(len(request)) // Buffers are rounded up to powers of two.
	default:
		bytes = int64(len(buf))
	}
	d.stalled.Store(false)
	d.intake.Add(bytes)
	return bytes
}

// readSerially is read for a relay, whose handler waits for no answer. Passing requests from thread to thread would
// cost more than most of them do. So one reader takes all, and makes way for the next only to send a large one.
func (d *device) readSerially() {
	buf := d.buffers.Get().(*[]byte)
	defer d.buffers.Put(buf)
	d.reading.Lock()
	defer d.reading.Unlock()
	for {
		d.idle.Add(1)
		p := d.next(*buf)
		d.idle.Add(-1)
		switch {
		case p == nil:
			return
		case len(p) <= largeRequest:
			d.handle(p)
		default:
			d.reading.Unlock()
			d.handle(p)
			d.reading.Lock()
		}
	}
}

// stop returns when all requests that were read have been handled, and no more are read.
func (d *device) stop() {
	d.stopping.Store(true)
	d.setNonblock(true)
	stopped := make(chan struct{})
	go func() {
		d.readers.Wait()
		close(stopped)
	}()
	for backoff := retry.NewBackoff(time.Millisecond, 100*time.Millisecond); ; {
		if d.idle.Load() > 0 && d.simulated == nil {
			d.wakeReaders()
		}
		select {
		case <-stopped:
			d.setNonblock(false)
			return
		case <-time.After(backoff.Next()):
		}
	}
}

// wakeReaders makes blocked reads begin again, and so notice O_NONBLOCK. Closing the descriptor
// would not wake them. The Go runtime sends itself SIGURG all the time, so one more does no harm.
func (d *device) wakeReaders() {
	reading := fmt.Sprintf("%d %#x ", unix.SYS_READ, d.fd)
	for _, name := range entries("/proc/self/task") {
		call, err := os.ReadFile("/proc/self/task/" + name + "/syscall")
		if thread, _ := strconv.Atoi(name); err != nil || strings.HasPrefix(string(call), reading) {
			_ = unix.Tgkill(os.Getpid(), thread, unix.SIGURG) // The thread may have exited.
		}
	}
}

// write sends the kernel one message, of one or two parts. The kernel refuses answers to requests
// that were interrupted, and notices about what it does not know.
func (d *device) write(head, data []byte) unix.Errno {
	if d.simulated != nil {
		return d.simulated.Write(slices.Concat(head, data))
	}
	for {
		var err error
		if len(data) == 0 {
			_, err = unix.Write(d.fd, head)
		} else {
			_, err = unix.Writev(d.fd, [][]byte{head, data})
		}
		if errno, _ := err.(unix.Errno); errno != unix.EINTR {
			return errno
		}
	}
}

// disconnected reports whether a device's mount was unmounted or aborted.
func disconnected(fd int) bool {
	for {
		if n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd)}}, 0); err != unix.EINTR {
			return n > 0
		}
	}
}
