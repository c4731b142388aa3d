package fuse

import (
	"sync"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// A kernel checks a file's attributes before read(2), but not before it uses a mapping, and it writes a changed mapping
// back when it likes. A notice about the file's data makes it write back the changed pages and drop all. So a lock is
// granted, and a write lock released, only after such a notice. As on NFS, the lock must be on the mapped file.

// pageCache controls the pages that a kernel without the cache lease has cached. A nil one does nothing.
type pageCache struct {
	s *responder
	// current has the files that no other client has changed since the invalidation began.
	current recentNodes[*invalidation]
	// uncached has the files of which the kernel has cached nothing since the invalidation began.
	uncached recentNodes[*invalidation]
	// sharedLogs has the files at whose end an append of this mount has found another client's change.
	sharedLogs recentNodes[bool]
	// writebacks maps an *invalidation for each running write of mapped pages to its node.
	writebacks sync.Map
}

// invalidation is a notice about a file's pages from an offset on, or a write that such a notice may have to wait for.
type invalidation struct {
	from   int64
	done   chan struct{}
	status gofuse.Status // status is valid once done is closed.
}

// covers reports whether the invalidation, which may be nil, stands for one from the given offset on.
func (i *invalidation) covers(from int64) bool {
	inRange := i != nil && i.from <= from
	return inRange && (!isClosed(i.done) || i.status.Ok())
}

// active reports whether notices can be sent. A recovery invalidates all pages when it ends.
func (p *pageCache) active() bool { return p != nil && !p.s.raw.c.Recovering() }

// changed records another client's change of a file.
func (p *pageCache) changed(node uint64) {
	if p != nil {
		p.current.delete(node)
	}
}

// cached records that the kernel is caching pages of a file.
func (p *pageCache) cached(node uint64) {
	if p != nil {
		p.uncached.delete(node)
	}
}

// arrived is called with each request, in the kernel's order, and the function that it returns after the answer.
func (p *pageCache) arrived(request []byte) (answered func()) {
	if p == nil || !isWriteback(request) {
		return func() {}
	}
	write := &invalidation{done: make(chan struct{})}
	p.writebacks.Store(write, nodeID(request))
	return func() {
		p.writebacks.Delete(write)
		close(write.done)
	}
}

// publish returns when the kernel has written back its changes of a file. In Linux 6.12, a notice does not wait for
// the pages that were on their way already, as after munmap(2).
func (p *pageCache) publish(node uint64) gofuse.Status {
	status := p.await(p.begin(node, 0))
	if drain := p.s.link.drain; drain != nil && status.Ok() {
		drain()
	}
	for write, written := range p.writebacks.Range {
		if written == node && status.Ok() {
			status = p.await(write.(*invalidation))
		}
	}
	return status
}

// refresh returns when the kernel has no pages of a file from before other clients' changes.
func (p *pageCache) refresh(node uint64) gofuse.Status {
	if r := p.s.raw; !r.c.Diverged() && isClosed(r.notices.caughtUp) {
		return gofuse.OK
	}
	return p.invalidate(&p.current, node, 0)
}

// dropFrom returns when the kernel has no pages of a file, from an offset on, that it has read before the call.
func (p *pageCache) dropFrom(node uint64, from int64) gofuse.Status {
	return p.invalidate(&p.uncached, node, from)
}

// invalidate waits for a file's invalidation in a table, which it begins if necessary.
func (p *pageCache) invalidate(table *recentNodes[*invalidation], node uint64, from int64) gofuse.Status {
	return p.await(table.update(node, func(last *invalidation) *invalidation {
		if last.covers(from) {
			return last
		}
		return p.begin(node, from)
	}))
}

// begin sends a notice. That waits for reads and writes of the kernel, so a pause lets it finish first.
func (p *pageCache) begin(node uint64, from int64) *invalidation {
	s, i := p.s, &invalidation{from: from, done: make(chan struct{})}
	s.revoker.mu.Lock()
	defer s.revoker.mu.Unlock()
	if s.revoker.stopped || s.raw.server.muted.Load() {
		i.status = postponed
		close(i.done)
		return i
	}
	s.revoker.running.Go(func() {
		defer close(i.done)
		kernel := &notifier{send: func(notice []byte) unix.Errno { return s.link.revoke(s.raw.ctx(), notice) }}
		switch kernel.InodeNotify(node, from, 0) {
		case gofuse.OK, gofuse.ENOENT:
		default:
			i.status = gofuse.EIO
		}
	})
	return i
}

// await returns the status of an invalidation, or postponed if the mount pauses first.
func (p *pageCache) await(i *invalidation) gofuse.Status {
	r, yield := p.s.raw, p.s.link.yieldSlot
	if yield != nil && !isClosed(i.done) {
		defer yield()()
	}
	status := gofuse.Status(unix.ETIMEDOUT)
	select {
	case <-i.done:
		status = i.status
	case <-r.waits.Done():
	case <-r.ctx().Done():
	}
	if !status.Ok() && r.waits.Err() != nil {
		return postponed
	}
	return status
}
