package fuse

import (
	"encoding/binary"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/gateway/fuse/standby"
)

// A notice about a name or about data waits in the kernel, unkillably, for the requests that hold the directory or
// a page. A server that was killed meanwhile could neither answer those nor exit. So its standby holder writes such
// notices.

// noticeProxy is a server's end of the socket to its standby.
type noticeProxy struct {
	socket *os.File
	ended  chan struct{} // ended is closed when no more results come.
	calls  pendingCalls
}

// pendingCalls are the calls to another process that have no result yet.
type pendingCalls struct {
	mu      sync.Mutex
	results map[uint64]chan unix.Errno
	last    uint64
}

// begin returns the number of a new call, and the channel for its result.
func (c *pendingCalls) begin() (uint64, <-chan unix.Errno) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.results == nil {
		c.results = map[uint64]chan unix.Errno{}
	}
	c.last++
	c.results[c.last] = make(chan unix.Errno, 1)
	return c.last, c.results[c.last]
}

// any reports whether a call has no result yet.
func (c *pendingCalls) any() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.results) > 0
}

// end delivers the result of a call, unless that has one.
func (c *pendingCalls) end(call uint64, errno unix.Errno) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if result := c.results[call]; result != nil {
		result <- errno
		delete(c.results, call)
	}
}

// newNoticeProxy returns a proxy, and the standby's socket, which the caller closes.
func newNoticeProxy() (*noticeProxy, int, error) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, -1, err
	}
	p := &noticeProxy{socket: os.NewFile(uintptr(ends[0]), "holder"), ended: make(chan struct{})}
	go func() {
		defer close(p.ended)
		for packet := make([]byte, standby.Header+4); ; {
			if _, err := p.socket.Read(packet); err != nil {
				return
			}
			p.calls.end(binary.NativeEndian.Uint64(packet), unix.Errno(binary.LittleEndian.Uint32(packet[standby.Header:])))
		}
	}()
	return p, ends[1], nil
}

func (p *noticeProxy) close() {
	_ = p.socket.Close() // Nothing is buffered.
	<-p.ended
}

// write has the standby give the kernel a notice. ok is false if the standby has ended.
func (p *noticeProxy) write(notice []byte) (errno unix.Errno, ok bool) {
	call, result := p.calls.begin()
	defer p.calls.end(call, 0)
	if _, err := p.socket.Write(append(binary.NativeEndian.AppendUint64(nil, call), notice...)); err != nil {
		return 0, false
	}
	select {
	case errno := <-result:
		return errno, true
	case <-p.ended:
		return 0, false
	}
}

// notify gives the kernel a notice. A mount with the cache lease needs no proxy, since other clients' changes end its
// chance of a recovery anyway.
func (m *Mount) notify(notice []byte) unix.Errno {
	var proxy *noticeProxy
	if m.mirror == nil && m.journal != nil && !isAttrNotice(notice) {
		proxy = m.journal.proxy.Load()
	}
	if proxy == nil {
		return m.dev.write(notice, nil)
	}
	errno, ok := proxy.write(notice)
	switch {
	case ok:
		return errno
	case isClosed(m.released) || m.journal.proxy.Load() == nil: // The device may be closed.
		return unix.ENODEV
	}
	return m.dev.write(notice, nil)
}
