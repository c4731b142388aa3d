package fuse

import (
	"context"
	"encoding/binary"
	"sync"
	"time"
	"unsafe"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A server that is stopped or dead cannot invalidate anything, so the kernel's cache has to expire
// by itself. Names and attributes carry a timeout, and the kernel checks a file's attributes
// before it reads cached data or a cached listing.

// immutableTimeout is how long a kernel caches answers that cannot change.
const immutableTimeout = time.Hour

const opGetAttr = 3

// cacheTimeout returns how long the kernel may cache an answer that is sent now.
func (r *raw) cacheTimeout() time.Duration {
	switch {
	case r.base != 0, !r.asks && r.f.ReadOnly():
		return immutableTimeout
	case r.asks, r.notices.telling.Err() != nil, !isClosed(r.notices.pagesDropped):
		return 0
	}
	timeout := r.c.GrantCache()
	if r.notices.telling.Err() != nil { // A change that waits for the expiry may have missed this grant.
		return 0
	}
	return timeout
}

// dropMissedPages invalidates the data that others have changed during a pause. Unlike the
// invalidation of a name, that needs no lock which the sender of a GETATTR can hold.
func (r *raw) dropMissedPages(ctx context.Context) {
	defer close(r.notices.pagesDropped)
	if r.asks {
		return
	}
	for _, ch := range r.notices.backlog {
		if ctx.Err() == nil && (ch.Data || ch.Parent != 0) {
			r.server.InodeNotify(r.kernelID(ch.Ino), 0, 0)
		}
	}
}

// awaitMissedPages holds back a GETATTR, whose answer lets the kernel read cached data again.
func (r *raw) awaitMissedPages() {
	if r.asks || isClosed(r.notices.pagesDropped) {
		return
	}
	select {
	case <-r.notices.pagesDropped:
	case <-r.waits.Done():
	case <-time.After(atoll.RecallWait):
	}
}

// shortenTimeouts subtracts an answer's age from the timeouts in it.
func shortenTimeouts(op uint32, answer []byte, age time.Duration) {
	shorten := func(p []byte, secondsAt, nanosAt uintptr) {
		seconds, nanos := binary.NativeEndian.Uint64(p[secondsAt:]), binary.NativeEndian.Uint32(p[nanosAt:])
		seconds, nanos = split(max(join(seconds, nanos)-int64(age), 0))
		binary.NativeEndian.PutUint64(p[secondsAt:], seconds)
		binary.NativeEndian.PutUint32(p[nanosAt:], nanos)
	}
	var attr gofuse.AttrOut
	if returnsAttr(op) && len(answer) >= replyHeader+int(unsafe.Sizeof(attr)) {
		shorten(answer[replyHeader:], unsafe.Offsetof(attr.AttrValid), unsafe.Offsetof(attr.AttrValidNsec))
	}
	var entry gofuse.EntryOut
	for p := range entriesOf(op, answer) {
		shorten(p, unsafe.Offsetof(entry.EntryValid), unsafe.Offsetof(entry.EntryValidNsec))
		shorten(p, unsafe.Offsetof(entry.AttrValid), unsafe.Offsetof(entry.AttrValidNsec))
	}
}

func returnsAttr(op uint32) bool { return op == opGetAttr || op == opSetAttr }

// roundTrips makes timeouts count from when a relay sent the request. Otherwise an answer that the
// network has delayed would be cached beyond the lease.
type roundTrips struct {
	open sync.Map // It maps the ID of a request to its roundTrip.
}

type roundTrip struct {
	op   uint32
	node uint64
	sent time.Time
}

func (t *roundTrips) begin(request []byte) {
	if op := opcode(request); returnsNode(op) || returnsAttr(op) || op == opReadDirPlus {
		t.open.Store(requestID(request), roundTrip{op, nodeID(request), time.Now()})
	}
}

// end describes the request, unless its answer can have no timeout.
func (t *roundTrips) end(answer []byte) roundTrip {
	v, ok := t.open.LoadAndDelete(requestID(answer))
	if !ok {
		return roundTrip{}
	}
	trip := v.(roundTrip)
	shortenTimeouts(trip.op, answer, time.Since(trip.sent))
	return trip
}
