// Package resptest runs the event loop of package resp on a network in memory.
package resptest

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// poller is a resp.Poller in which two goroutines for each socket do the kernel's part.
type poller struct {
	net     host.Net
	nextID  func() int64
	changed signal

	mu      sync.Mutex // It guards the fields below, and those of the sockets.
	sockets map[int]*polled
	pending []unix.EpollEvent
}

// socketBuffer is small, so that the event loop meets partial reads and writes.
const socketBuffer = 16 << 10

type halfCloser interface {
	net.Conn
	CloseWrite() error
}

type polled struct {
	conn               halfCloser
	event              *unix.EpollEvent // event is nil while the socket is not watched.
	in, out            bytes.Buffer
	readable, writable signal

	peerDone, broken, shutDown, closed bool
}

// signal wakes one goroutine, now or at its next wait.
type signal chan struct{}

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// NewPoller returns a poller for the connections of a network. nextID numbers its sockets, and never repeats itself.
func NewPoller(network host.Net, nextID func() int64) resp.Poller {
	return &poller{net: network, nextID: nextID, sockets: map[int]*polled{}, changed: make(signal, 1)}
}

func (p *poller) Pair() (a, b net.Conn, err error) {
	addr := fmt.Sprint("unix:/pair", p.nextID())
	l, err := p.net.Listen(addr)
	if err != nil {
		return nil, nil, err
	}
	defer l.Close()
	if a, err = p.net.Dial(context.Background(), addr); err == nil {
		b, err = l.Accept()
	}
	return a, b, err
}

func (p *poller) Take(c net.Conn) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fd := int(p.nextID())
	s := &polled{conn: c.(halfCloser), readable: make(signal, 1), writable: make(signal, 1)}
	p.sockets[fd] = s
	go p.receive(s)
	go p.send(s)
	return fd, nil
}

// unlocked runs a wait without the mutex, which the caller holds.
func (p *poller) unlocked(wait func()) {
	p.mu.Unlock()
	defer p.mu.Lock()
	wait()
}

func (p *poller) receive(s *polled) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for buf := make([]byte, socketBuffer); !s.peerDone && !s.closed; {
		if s.in.Len() >= socketBuffer {
			p.unlocked(func() { <-s.readable })
			continue
		}
		var n int
		var err error
		p.unlocked(func() { n, err = s.conn.Read(buf) })
		s.in.Write(buf[:n])
		s.peerDone = err != nil
		p.report(s)
	}
}

func (p *poller) send(s *polled) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		p.unlocked(func() { <-s.writable })
		for s.out.Len() > 0 {
			piece := bytes.Clone(s.out.Next(socketBuffer))
			var err error
			p.unlocked(func() { _, err = s.conn.Write(piece) })
			s.broken = err != nil
			p.report(s)
		}
		if s.closed {
			_ = s.conn.Close()
			return
		}
		if s.shutDown {
			_ = s.conn.CloseWrite()
		}
	}
}

func (p *poller) report(s *polled) {
	if s.event == nil {
		return
	}
	if s.peerDone {
		s.event.Events |= unix.EPOLLRDHUP
	}
	p.pending = append(p.pending, *s.event)
	p.changed.send()
}

func (p *poller) Read(fd int, buf []byte) (int, syscall.Errno) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.sockets[fd]
	if s.in.Len() == 0 && !s.peerDone {
		return -1, syscall.EAGAIN
	}
	s.readable.send()
	return copy(buf, s.in.Next(len(buf))), 0
}

func (p *poller) Write(fd int, buf []byte) (int, syscall.Errno) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.sockets[fd]
	n := min(len(buf), socketBuffer-s.out.Len())
	switch {
	case s.broken:
		return -1, syscall.EPIPE
	case n == 0:
		return -1, syscall.EAGAIN
	}
	s.out.Write(buf[:n])
	s.writable.send()
	return n, 0
}

func (p *poller) CloseWrite(fd int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sockets[fd].shutDown = true
	p.sockets[fd].writable.send()
}

func (p *poller) CloseSocket(fd int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.sockets[fd]
	delete(p.sockets, fd)
	s.closed, s.event = true, nil
	s.readable.send()
	s.writable.send()
}

func (p *poller) Watch(fd int, tag int32) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sockets[fd].event = &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT, Fd: int32(fd), Pad: tag}
	p.report(p.sockets[fd])
	return nil
}

func (p *poller) Unwatch(fd int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sockets[fd].event = nil
}

func (p *poller) Events(events []unix.EpollEvent, wait bool) (int, error) {
	time.Sleep(time.Microsecond) // The clock must advance while the loop polls.
	p.mu.Lock()
	defer p.mu.Unlock()
	for wait && len(p.pending) == 0 {
		p.unlocked(func() { <-p.changed })
	}
	n := copy(events, p.pending)
	p.pending = p.pending[n:]
	return n, nil
}

func (p *poller) Await(timeout time.Duration) bool {
	time.Sleep(timeout)
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.pending) > 0
}

func (p *poller) Wake() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending = append(p.pending, unix.EpollEvent{Fd: resp.Woken})
	p.changed.send()
}

func (*poller) Duplicate(int) (*os.File, error) { return nil, atoll.ErrUnsupported }
func (*poller) ClearWake()                      {}
func (*poller) Close()                          {}
