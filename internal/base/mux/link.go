package mux

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// maxStreams limits the open streams of a link.
const maxStreams = 1 << 20

// Options are the callbacks of a link. They must not wait.
type Options struct {
	// Accept reports whether it takes a stream that the other side opens. It must not keep the
	// greeting. The dialer leaves it nil.
	Accept func(s *Stream, greeting []byte) bool
	// Notify asks for a call of Dispatch. It may be nil if no stream is watched.
	Notify func(*Link)
}

// Link is a connection that carries streams. Its methods may be called concurrently.
type Link struct {
	o       Options
	conn    net.Conn
	socket  net.Conn      // socket is what lies below TLS. Closing it never waits.
	batched *host.Batched // batched is nil if the connection cannot be written without waiting.

	mu       sync.Mutex
	streams  map[uint64]*Stream
	lastID   uint64
	ready    []*Stream // These streams wait for Dispatch.
	notified bool      // Notify was called for them.
	retired  bool      // The link ends with its last stream.
	hungUp   bool      // The kernel has seen the connection end.
	ended    bool
	out      output
}

// New returns a link that owns conn. The caller must call Run.
func New(conn net.Conn, o Options) *Link {
	l := &Link{o: o, conn: conn, socket: conn, batched: host.BatchedBelow(conn), streams: map[uint64]*Stream{}}
	if secured, ok := conn.(interface{ NetConn() net.Conn }); ok {
		l.socket = secured.NetConn()
	}
	l.out.wanted.L = &l.mu
	return l
}

// Run serves the link until it ends, and returns the cause.
func (l *Link) Run() error {
	var sender sync.WaitGroup
	sender.Go(l.send)
	defer sender.Wait()
	defer l.end()
	r := bufio.NewReaderSize(notifyingReader{l}, 2*maxPayload)
	for {
		f, err := readFrame(r)
		if err == nil && f.kind == kindOpen {
			err = l.accept(f)
		} else if err == nil {
			err = l.receive(f)
		}
		if err != nil {
			return fmt.Errorf("link with %v: %w", l.conn.RemoteAddr(), err)
		}
	}
}

// Open begins a stream, and waits until the other side has accepted it.
func (l *Link) Open(ctx context.Context, greeting []byte) (*Stream, error) {
	if len(greeting) > maxPayload {
		return nil, fmt.Errorf("greeting of %d bytes: %w", len(greeting), atoll.ErrTooLarge)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended || l.retired {
		return nil, fmt.Errorf("open a stream: the link has ended: %w", atoll.ErrUnreachable)
	}
	s := l.newStream(l.lastID + 1)
	s.granted = window
	l.sendSoon(frame{kind: kindOpen, stream: s.id, payload: greeting})
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	for s.credit == 0 && !s.detached {
		s.changed.Wait()
	}
	if !stop() {
		return nil, fmt.Errorf("open a stream: %w", context.Cause(ctx))
	}
	if s.credit == 0 {
		return nil, fmt.Errorf("open a stream: %v did not accept it: %w", l.conn.RemoteAddr(), atoll.ErrUnreachable)
	}
	return s, nil
}

// Dispatch calls the watchers of the streams that have changed since the last call.
func (l *Link) Dispatch() {
	l.mu.Lock()
	watchers := make([]func(), len(l.ready))
	for i, s := range l.ready {
		watchers[i], s.ready = s.watcher, false
	}
	clear(l.ready)
	l.ready, l.notified = l.ready[:0], false
	l.mu.Unlock()
	for _, watcher := range watchers {
		if watcher != nil {
			watcher()
		}
	}
}

// State returns the number of open streams, and whether Open may succeed.
func (l *Link) State() (streams int, usable bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.streams), !l.ended && !l.retired
}

// Retire refuses new streams. The link ends when the others are closed and their bytes have been sent.
func (l *Link) Retire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.retired = true
	l.out.wanted.Signal()
}

// Shutdown is Retire, but ends the link after the given time in any case. It does not wait.
func (l *Link) Shutdown(limit time.Duration) {
	l.Retire()
	if l.conn.SetReadDeadline(time.Now().Add(limit)) != nil {
		l.Close()
	}
}

// Close makes Run return, and drops what has not been sent.
func (l *Link) Close() { _ = l.socket.Close() }

func (l *Link) end() {
	l.Close()
	defer l.notify()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
	for _, s := range l.streams {
		s.detach()
	}
	l.out.wanted.Signal()
}

// newStream adds a stream. The caller holds the mutex.
func (l *Link) newStream(id uint64) *Stream {
	s := &Stream{link: l, id: id}
	s.changed.L = &l.mu
	l.streams[id], l.lastID = s, id
	return s
}

// accept answers an open frame.
func (l *Link) accept(f frame) error {
	l.mu.Lock()
	if l.o.Accept == nil || f.stream <= l.lastID {
		l.mu.Unlock()
		return fmt.Errorf("stream %d cannot be opened: %w", f.stream, atoll.ErrCorrupt)
	}
	s := l.newStream(f.stream)
	s.credit = window
	refused := l.retired || len(l.streams) > maxStreams
	l.mu.Unlock()
	if refused || !l.o.Accept(s, f.payload) {
		return s.Close()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.grant(0)
	return nil
}

// receive gives any other frame to its stream.
func (l *Link) receive(f frame) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.streams[f.stream]
	if s == nil {
		return nil
	}
	switch f.kind {
	case kindData:
		if s.finished || s.in.Len()+len(f.payload) > s.granted {
			return fmt.Errorf("stream %d has data without credit: %w", s.id, atoll.ErrCorrupt)
		}
		s.in.Write(f.payload)
		s.signal()
	case kindCredit:
		if s.credit == 0 {
			s.signal()
		}
		s.credit = min(s.credit+f.credit, maxWindow)
	case kindFinish:
		s.finished = true
		s.signal()
	case kindClose:
		s.detach()
	}
	return nil
}

// notify calls Notify if streams have become ready.
func (l *Link) notify() {
	l.mu.Lock()
	due := len(l.ready) > 0 && !l.notified
	l.notified = l.notified || due
	l.mu.Unlock()
	if due {
		l.o.Notify(l)
	}
}

// notifyingReader notifies before each read, so that frames that arrive together cost one notification.
type notifyingReader struct{ link *Link }

func (r notifyingReader) Read(p []byte) (int, error) {
	r.link.notify()
	return r.link.conn.Read(p)
}
