package fuse

import (
	"syscall"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// A kernel drops a file's pages before an O_DIRECT write. If the write is asynchronous (io_submit, io_uring), it keeps
// those that are read meanwhile. The file's new time does not cure that: one reader notices it and begins to drop the
// pages, and a second one then sees no change and reads what is left. So the write is answered after a notice.

const (
	// maxBackground is how many direct requests, reads ahead and writebacks a kernel sends at a time.
	maxBackground = 128
	// maxWaitingWrites is how many direct writes may wait for a notice. A notice waits for the pages that are being
	// read, so the kernel must have free slots to send their READs.
	maxWaitingWrites = maxBackground - 8
)

// isDirectIO reports whether a write has bypassed the cache for O_DIRECT. The flag alone does not say so, because the
// kernel can fall back on its cache, and then keeps a page locked until the answer.
func isDirectIO(in *gofuse.WriteIn) bool {
	return in.Flags&syscall.O_DIRECT != 0 && in.WriteFlags&gofuse.WRITE_LOCKOWNER != 0
}

// needsNotice reports whether a request is a direct write that would now wait for a notice.
func (p *pageCache) needsNotice(request []byte) bool {
	if p == nil || opcode(request) != opWrite || len(request) < writeHeaders {
		return false
	}
	in := (*gofuse.WriteIn)(unsafe.Pointer(&request[0]))
	if !isDirectIO(in) {
		return false
	}
	last := p.uncached.get(in.NodeId)
	return !last.covers(int64(in.Offset)) || !isClosed(last.done)
}

// writeDirectIO answers a direct write to a file that was opened to use the cache.
func (r *raw) writeDirectIO(in *gofuse.WriteIn, data [][]byte) (uint32, gofuse.Status) {
	n, st := r.write(in, data)
	if !st.Ok() {
		return n, st
	}
	// Where no notice succeeds, the file's new time makes the kernel drop the pages a little later.
	mayWait := r.waitingWrites.Add(1) <= maxWaitingWrites
	defer r.waitingWrites.Add(-1)
	switch off := int64(in.Offset); {
	case r.asks && mayWait && r.pages.active():
		_ = r.pages.dropFrom(in.NodeId, off)
	case !r.asks && mayWait:
		r.server.InodeNotify(in.NodeId, off, int64(n))
	case !r.asks:
		r.hint(fs.Change{Ino: in.NodeId, Data: true, Off: off, Len: int64(n)})
	}
	return n, st
}
