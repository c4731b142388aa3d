package fuse

import (
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// The answer to CREATE may bring a relay a write lease on the file. The relay then gives an early answer to each plain
// WRITE and SETATTR of it: it journals and sends the request, and answers without waiting for the primary. The lease
// ends with the first close, with any other change of the file, or after writeLeaseTime. These rules keep that safe:
//
//   - The primary starts no request before the early ones that precede it have succeeded (earlyorder.go). So the order of
//     changes, and what a sync covers, are as without early answers.
//   - A close waits for the primary.
//   - Other clients wait until the lease is returned, and the space is set aside (package fs).
//   - In the journal an early request counts as unanswered until the primary has answered. A recovery completes it, or the
//     mount is given up.

const (
	// writeLeaseTime is how long a relay keeps a write lease, and so how long other clients may wait for it.
	writeLeaseTime = 100 * time.Millisecond
	// maxEarly bounds the early requests that wait for the primary's answer.
	maxEarly = 256

	// flagEarly in the padding of a request's header says that the relay has answered it.
	flagEarly = 1
	// grantsWrites in the backing ID of an answer to CREATE is a write lease.
	grantsWrites = 1
)

func headerOf(p []byte) *gofuse.InHeader { return (*gofuse.InHeader)(unsafe.Pointer(&p[0])) }

func isEarly(p []byte) bool { return headerOf(p).Padding&flagEarly != 0 }

// createOut returns the body of an answer to CREATE, or nil after an error.
func createOut(answer []byte) *gofuse.CreateOut {
	if len(answer) < replyHeader+int(unsafe.Sizeof(gofuse.CreateOut{})) {
		return nil
	}
	return (*gofuse.CreateOut)(unsafe.Pointer(&answer[replyHeader]))
}

// returnMessage returns the write lease on a node. Unless id is 0, the primary answers it like a FLUSH of that number.
func returnMessage(node, id uint64) []byte {
	p := make([]byte, requestHeader)
	*headerOf(p) = gofuse.InHeader{Length: requestHeader, Opcode: opReturn, Unique: id, NodeId: node}
	return p
}

// leasedFile is a file on which a relay has a write lease.
type leasedFile struct {
	attr  gofuse.Attr // The kernel may not cache these, because the primary sets the times.
	left  uint64      // So many bytes may still be written.
	until time.Time
	timer *time.Timer
}

// predict applies a request, and returns the body of its answer. It returns nil if only the primary can tell the outcome.
func (f *leasedFile) predict(p []byte) []byte {
	switch opcode(p) {
	case opWrite:
		return f.write((*gofuse.WriteIn)(unsafe.Pointer(&p[0])))
	case opSetAttr:
		return f.setAttr((*gofuse.SetAttrIn)(unsafe.Pointer(&p[0])))
	}
	return nil
}

// write limits the offset too, because a few scattered bytes take whole pages.
func (f *leasedFile) write(in *gofuse.WriteIn) []byte {
	size := uint64(in.Size)
	plain := in.Flags&(unix.O_APPEND|unix.O_DIRECT) == 0 && in.Fh&directFile == 0 && in.WriteFlags&gofuse.WRITE_CACHE == 0
	if !plain || size > f.left || in.Offset > fs.WriteLeaseBytes-size {
		return nil
	}
	f.left, f.attr.Size = f.left-size, max(f.attr.Size, in.Offset+size)
	return binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, in.Size), 0)
}

// setAttr leaves set-ID bits to the primary, whose rules take them away again.
func (f *leasedFile) setAttr(in *gofuse.SetAttrIn) []byte {
	const predictable = gofuse.FATTR_MODE | gofuse.FATTR_UID | gofuse.FATTR_GID | gofuse.FATTR_FH | gofuse.FATTR_KILL_SUIDGID |
		gofuse.FATTR_ATIME | gofuse.FATTR_MTIME | gofuse.FATTR_CTIME | gofuse.FATTR_ATIME_NOW | gofuse.FATTR_MTIME_NOW
	mode, setsMode := in.GetMode()
	if in.Valid&^predictable != 0 || setsMode && mode&fs.SetIDBits != 0 {
		return nil
	}
	if setsMode {
		f.attr.Mode = unix.S_IFREG | mode
	}
	if uid, ok := in.GetUID(); ok {
		f.attr.Uid = uid
	}
	if gid, ok := in.GetGID(); ok {
		f.attr.Gid = gid
	}
	if in.Valid&(gofuse.FATTR_MTIME|gofuse.FATTR_MTIME_NOW) == gofuse.FATTR_MTIME { // A kernel that knows the time keeps its pages.
		f.attr.Mtime, f.attr.Mtimensec = in.Mtime, in.Mtimensec
	}
	out := &gofuse.AttrOut{Attr: f.attr}
	return unsafe.Slice((*byte)(unsafe.Pointer(out)), unsafe.Sizeof(*out))
}

// writeBehind has the write leases of a relay. The primary bounds their number.
type writeBehind struct {
	send func([]byte) error

	sending sync.Mutex // sending is held from the use or the end of a lease until its message is sent. It comes before mu.

	mu      sync.Mutex
	files   map[uint64]*leasedFile
	pending map[uint64]uint64 // pending maps each early request that the primary has not answered to its node.
	stopped bool
}

func newWriteBehind(send func([]byte) error) *writeBehind {
	return &writeBehind{send: send, files: map[uint64]*leasedFile{}, pending: map[uint64]uint64{}}
}

// created takes the write lease out of an answer to CREATE, if that has one. It does not outlast the read lease.
func (w *writeBehind) created(answer []byte) {
	out := createOut(answer)
	if out == nil || out.BackingID != grantsWrites {
		return
	}
	out.BackingID = 0
	node, span := out.NodeId, min(writeLeaseTime, out.AttrTimeout())
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopped {
		timer := time.AfterFunc(span, func() { w.giveBack(func(n uint64) bool { return n == node }) })
		w.files[node] = &leasedFile{attr: out.Attr, left: fs.WriteLeaseBytes, until: time.Now().Add(span), timer: timer}
	}
}

// forward sends a request early, after record, and returns the body of its answer. If it returns nil instead, it has
// given back the leases whose files the request may change, and the caller sends it.
func (w *writeBehind) forward(p []byte, record func([]byte)) []byte {
	node := nodeID(p)
	switch op := opcode(p); {
	case op == opUnlink, op == opRename, op == opRename2, op == opLink, op == opCopyRange: // Their header names another node.
		w.giveBack(func(uint64) bool { return true })
	case kindOf(op, p) == kindOther, !w.has(node), isForget(op), op == opRelease:
	default:
		if body := w.sendEarly(p, record); body != nil {
			return body
		}
		w.giveBack(func(n uint64) bool { return n == node })
	}
	return nil
}

func (w *writeBehind) has(node uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.files[node] != nil
}

func (w *writeBehind) sendEarly(p []byte, record func([]byte)) (body []byte) {
	w.sending.Lock()
	defer w.sending.Unlock()
	w.mu.Lock()
	if f := w.files[nodeID(p)]; f != nil && len(w.pending) < maxEarly && time.Now().Before(f.until) {
		body = f.predict(p)
	}
	if body != nil {
		w.pending[requestID(p)] = nodeID(p)
	}
	w.mu.Unlock()
	if body != nil {
		headerOf(p).Padding |= flagEarly
		record(p)
		_ = w.send(p) // A failed send closes the connection, and the journal has the request.
	}
	return body
}

// awaitSent returns when the early requests in the journal have been sent, so that a later entry cannot overtake them.
func (w *writeBehind) awaitSent() {
	if !w.idle() {
		w.sending.Lock()
		defer w.sending.Unlock()
	}
}

// giveBack returns the leases on some nodes.
func (w *writeBehind) giveBack(due func(node uint64) bool) {
	w.mu.Lock()
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(w.files)), func(n uint64) bool { return !due(n) })
	w.mu.Unlock()
	for _, node := range nodes {
		w.sending.Lock()
		if had, _ := w.end(node); had {
			_ = w.send(returnMessage(node, 0)) // A failed send closes the connection.
		}
		w.sending.Unlock()
	}
}

// end forgets the lease on a node, and reports whether there was one, and whether early requests wait for answers.
func (w *writeBehind) end(node uint64) (had, pending bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if f := w.files[node]; f != nil {
		f.timer.Stop()
		delete(w.files, node)
		had = true
	}
	for _, n := range w.pending {
		pending = pending || n == node
	}
	return had, pending
}

// flush takes a FLUSH that releases no lock, and reports whether the primary will answer it.
func (w *writeBehind) flush(p []byte) (forwarded bool) {
	if !w.has(nodeID(p)) && w.idle() {
		return false
	}
	w.sending.Lock()
	defer w.sending.Unlock()
	switch had, pending := w.end(nodeID(p)); {
	case pending:
		_ = w.send(returnMessage(nodeID(p), requestID(p))) // A failed send closes the connection.
		return true
	case had:
		_ = w.send(returnMessage(nodeID(p), 0)) // A failed send closes the connection.
	}
	return false
}

// answered is called with each answer of the primary, once the journal has it.
func (w *writeBehind) answered(id uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.pending, id)
}

// idle reports whether the primary has made all changes that had an early answer.
func (w *writeBehind) idle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.pending) == 0
}

// stop drops all leases, and takes no more. Nothing is sent after it has returned.
func (w *writeBehind) stop() {
	w.sending.Lock()
	defer w.sending.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, f := range w.files {
		f.timer.Stop()
	}
	clear(w.files)
	w.stopped = true
}
