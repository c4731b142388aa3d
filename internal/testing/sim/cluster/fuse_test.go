package cluster

import (
	"slices"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// These are the requests that the model sends, and the notices that it obeys.
const (
	opLookup      = 1
	opForget      = 2
	opGetAttr     = 3
	opSetAttr     = 4
	opMkdir       = 9
	opUnlink      = 10
	opRename      = 12
	opOpen        = 14
	opRead        = 15
	opWrite       = 16
	opStatFS      = 17
	opRelease     = 18
	opFsync       = 20
	opFlush       = 25
	opInit        = 26
	opFsyncDir    = 30
	opCreate      = 35
	opReadDirPlus = 44

	noticeInode  = 2
	noticeEntry  = 3
	noticeResend = 7

	resentBit = 1 << 63
)

// fuseDevice is the kernel's end of a connection of FUSE, with its queues of requests.
type fuseDevice struct {
	w      *world
	notify func(code int32, body []byte) unix.Errno

	unread, unanswered []*fuseRequest
	lastUnique         uint64
	nonblocking, ended bool
	changed            trigger
}

type fuseRequest struct {
	message, answer []byte
	err             error
	done            chan struct{}
}

func (r *fuseRequest) header() *gofuse.InHeader { return structOf[gofuse.InHeader](r.message) }

func bytesOf[T any](v *T) []byte { return unsafe.Slice((*byte)(unsafe.Pointer(v)), unsafe.Sizeof(*v)) }

func structOf[T any](p []byte) (v *T) { return (*T)(unsafe.Pointer(&p[:unsafe.Sizeof(*v)][0])) }

// named returns a request that consists of a header and a name.
func named(name string) []byte { return append(bytesOf(&gofuse.InHeader{}), name+"\x00"...) }

// send queues a request, and fills in the header with which its parts begin.
func (d *fuseDevice) send(op uint32, node uint64, parts ...[]byte) *fuseRequest {
	r := &fuseRequest{message: slices.Concat(parts...), err: unix.ENOTCONN, done: make(chan struct{})}
	d.lastUnique += 2 // Linux keeps the odd numbers for interrupts.
	*r.header() = gofuse.InHeader{Length: uint32(len(r.message)), Opcode: op, Unique: d.lastUnique, NodeId: node}
	if d.ended {
		close(r.done)
		return r
	}
	d.unread = append(d.unread, r)
	d.changed.count()
	return r
}

// call sends a request and returns the body of its answer. A notice may overtake the answer while the caller wakes up.
func (d *fuseDevice) call(op uint32, node uint64, parts ...[]byte) ([]byte, error) {
	r := d.send(op, node, parts...)
	<-r.done
	time.Sleep(d.w.between(5*time.Microsecond, time.Millisecond))
	return r.answer, r.err
}

// read waits for a request, as long as the process lives.
func (d *fuseDevice) read(p *process, buf []byte) (int, error) {
	for len(d.unread) == 0 || p.dead {
		if d.ended || p.dead {
			return 0, unix.ENODEV
		}
		if d.nonblocking {
			return 0, unix.EAGAIN
		}
		wake := make(chan struct{})
		d.changed.waiting = append(d.changed.waiting, wake)
		<-wake
	}
	r := d.unread[0]
	d.unread = d.unread[1:]
	if r.header().Opcode != opForget {
		d.unanswered = append(d.unanswered, r)
	}
	return copy(buf, r.message), nil
}

// write takes an answer or a notice.
func (d *fuseDevice) write(message []byte) unix.Errno {
	h := structOf[gofuse.OutHeader](message)
	body := message[unsafe.Sizeof(*h):]
	switch {
	case int(h.Length) != len(message):
		d.w.failf("a FUSE message of %d bytes claims to have %d", len(message), h.Length)
	case h.Unique == 0 && h.Status == noticeResend:
		d.resend()
		return 0
	case h.Unique == 0:
		return d.notify(h.Status, body)
	}
	i := slices.IndexFunc(d.unanswered, func(r *fuseRequest) bool { return r.header().Unique == h.Unique })
	if i < 0 {
		return unix.ENOENT
	}
	r := d.unanswered[i]
	d.unanswered = slices.Delete(d.unanswered, i, i+1)
	r.answer, r.err = body, nil
	if h.Status != 0 {
		r.err = unix.Errno(-h.Status)
	}
	close(r.done)
	return 0
}

func (d *fuseDevice) resend() {
	for _, r := range d.unanswered {
		r.header().Unique |= resentBit
	}
	d.unread, d.unanswered = slices.Concat(d.unanswered, d.unread), nil
	d.changed.count()
	d.w.covered("mount recovered")
}

// abort ends the connection, and fails its requests.
func (d *fuseDevice) abort() {
	for _, r := range slices.Concat(d.unanswered, d.unread) {
		r.err = unix.ECONNABORTED
		close(r.done)
	}
	d.unread, d.unanswered, d.ended = nil, nil, true
	d.changed.count()
}
