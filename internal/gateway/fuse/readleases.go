package fuse

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A mount without the cache lease gets read leases with the answers to LOOKUP, GETATTR and READDIRPLUS, which the kernel orders
// against notices. Absent names get none, so creating a file never waits for another kernel's directory lock. Data and
// listings need none: the kernel checks the attributes before it uses them. A relay also gets leases of its own
// (newfiles.go, newdirs.go, writebehind.go).

// revoker tracks the running revocations of a mount.
type revoker struct {
	mu      sync.Mutex
	stopped bool
	running sync.WaitGroup
}

// acceptLeases lets a mount without the cache lease get read leases.
func (s *responder) acceptLeases() {
	s.revoker.mu.Lock()
	defer s.revoker.mu.Unlock()
	if s.raw.asks && !s.revoker.stopped {
		s.raw.c.AcceptLeases(s.beginRevocation)
		s.raw.leasing.Store(true)
	}
}

// refuseLeases ends grants, and waits for the running revocations. The remaining leases expire.
func (s *responder) refuseLeases() {
	s.revoker.mu.Lock()
	if !s.revoker.stopped && s.raw.leasing.Load() {
		s.raw.c.AcceptLeases(nil)
	}
	s.revoker.stopped = true
	s.revoker.mu.Unlock()
	s.revoker.running.Wait()
}

// beginRevocation is the mount's fs.Invalidator.
func (s *responder) beginRevocation(ctx context.Context, l fs.ReadLease, removed func()) {
	s.revoker.running.Go(func() {
		if s.invalidateLease(ctx, l) {
			removed()
		}
	})
}

// invalidateLease reports whether the kernel has dropped what a lease covers. The kernel also says ENOENT while it has
// yet to cache an answer, so that is retried for as long as it holds the inode.
func (s *responder) invalidateLease(ctx context.Context, l fs.ReadLease) bool {
	r := s.raw
	kernel := &notifier{send: func(p []byte) unix.Errno { return s.link.revoke(ctx, p) }}
	notify := func() gofuse.Status {
		if ctx.Err() != nil { // The change no longer waits, and a notice could overtake the answer that reports it.
			return gofuse.Status(unix.ETIMEDOUT)
		}
		if l.Name == "" {
			return kernel.InodeNotify(r.kernelID(l.Ino), -1, 0)
		}
		return kernel.EntryNotify(r.kernelID(l.Ino), l.Name)
	}
	for backoff := retry.NewBackoff(100*time.Microsecond, 50*time.Millisecond); !r.server.muted.Load(); {
		st := notify()
		if st.Ok() && l.Renamed { // The first notice may have hit the name that the rename has replaced.
			st = notify()
			return st.Ok() || st == gofuse.ENOENT
		}
		if st != gofuse.ENOENT {
			return st.Ok()
		}
		if l.Target != r.root && !r.c.Holding(l.Target) {
			return true
		}
		if retry.Sleep(ctx, backoff.Next()) != nil {
			break
		}
	}
	return false
}

// leaseClock returns the time at which a read begins, or zero if its answer cannot get a read lease.
func (r *raw) leaseClock() time.Time {
	if !r.leasing.Load() || !isClosed(r.notices.caughtUp) {
		return time.Time{}
	}
	return time.Now()
}

// leaseListed gives an entry of a listing its attributes, but only with leases. Attributes that no revocation follows
// could make the kernel discard a newer answer to GETATTR.
func (r *raw) leaseListed(dir uint64, name string, a *fs.Attr, begun time.Time, out *gofuse.EntryOut) {
	forName, forAttr := r.c.LeaseEntry(dir, name, a, begun)
	if forAttr == 0 { // Otherwise the kernel must get the attributes, because fs.LeaseAttr takes it to know them.
		r.c.Forget(a.Ino, 1)
		return
	}
	r.entry(a, out)
	out.SetEntryTimeout(forName)
	out.SetAttrTimeout(forAttr)
}

// removeName runs the removal of a name, which ends its read lease.
func (r *raw) removeName(dir uint64, name string, remove func(uint64, string) error) gofuse.Status {
	r.notices.names.take(dir, name)
	return status(r.c.MoveLease(fs.LeaseKey{Ino: dir, Name: name}, fs.LeaseKey{}, false, func() error { return remove(dir, name) }))
}

// revoke has the relay give its kernel a notice. Unlike call, it leaves a slow relay its connection.
func (c *remote) revoke(ctx context.Context, notice []byte) unix.Errno {
	id, result := c.calls.begin()
	_ = c.send(controlMessage{Kind: kindRevoke, Call: id, Notice: notice}.reply(), nil) // A failed send closes the connection.
	select {
	case errno := <-result:
		return errno
	case <-c.ended:
	case <-ctx.Done():
	}
	c.calls.end(id, unix.ETIMEDOUT)
	return unix.ETIMEDOUT
}

// revoke gives the kernel a notice. One about a name may wait for answers that come behind it. One about attributes
// takes no page or directory lock, and must reach the kernel before those answers.
func (r *relay) revoke(c controlMessage) {
	if r.fresh.revoke(c.Notice); isAttrNotice(c.Notice) {
		r.dirs.drop(binary.NativeEndian.Uint64(c.Notice[replyHeader:]))
	}
	write := sync.OnceValue(func() unix.Errno { return r.m.notify(c.Notice) })
	if isAttrNotice(c.Notice) && !isClosed(r.ended) {
		_ = write() // The helper sends the result.
	}
	r.news.Add(1)
	r.helpers.Go(func() {
		defer r.news.Done()
		if !isClosed(r.ended) {
			errno := write()
			_ = r.send(controlMessage{Kind: kindResult, Call: c.Call, Errno: errno}.request()) // A failed send closes the connection.
		}
	})
}

// isAttrNotice reports whether a notice drops an inode's attributes and none of its data.
func isAttrNotice(p []byte) bool {
	const offsetAt = replyHeader + 8
	return len(p) >= offsetAt+8 && binary.NativeEndian.Uint32(p[4:]) == noticeInode && int64(binary.NativeEndian.Uint64(p[offsetAt:])) < 0
}

// currentTicket returns the ticket, which says whether the mount has outwaited its read leases.
func (p *Paused) currentTicket() *ticket {
	t := *p.ticket
	t.Uncached = t.Uncached || time.Since(p.since) > fs.LeaseSpan
	return &t
}
