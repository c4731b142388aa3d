package mux

import (
	"bytes"
	"io"
	"net"
	"sync"
)

// keptBytes is the largest buffer that an idle stream keeps.
const keptBytes = 16 << 10

// Stream is an ordered stream of bytes in each direction. It may have one reader and one writer at
// a time. Closing it or its link ends their waits.
type Stream struct {
	link    *Link
	id      uint64
	changed sync.Cond
	watcher func()

	in      bytes.Buffer
	granted int // granted counts the unread bytes, and those that the other side may still send.
	credit  int // This side may send so many bytes.

	finished    bool // No more data will arrive.
	writeClosed bool // This side has called CloseWrite or Close.
	detached    bool // One side has closed the stream, or the link has ended.
	ready       bool // The stream is in Link.ready.
	waiting     bool // The stream is in output.waiting.
}

// Link returns the link that carries the stream.
func (s *Stream) Link() *Link { return s.link }

// Watch has Dispatch call fn when data has arrived, when the stream has ended, or when a short
// TryWrite can continue. There may be calls without a cause. A nil fn ends the calls.
func (s *Stream) Watch(fn func()) {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	s.watcher = fn
}

// Read implements io.Reader. It lets the other side send enough to fill p.
func (s *Stream) Read(p []byte) (int, error) {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	for s.in.Len() == 0 && !s.finished {
		s.changed.Wait()
	}
	return s.read(p, len(p))
}

// TryRead is like Read, but returns 0 and no error if nothing has arrived. The caller has memory for
// expected bytes that it knows to be coming, and the other side may send up to 1 MiB of them at once.
func (s *Stream) TryRead(p []byte, expected int) (int, error) {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	return s.read(p, expected)
}

// Peek is like TryRead, but leaves the bytes unread.
func (s *Stream) Peek(p []byte) (int, error) {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	if s.in.Len() == 0 && s.finished {
		return 0, io.EOF
	}
	return copy(p, s.in.Bytes()), nil
}

// Discard drops bytes that Peek has returned.
func (s *Stream) Discard(n int) {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	s.consume(n, 0)
}

// Finished reports whether all data has arrived. Some may be unread.
func (s *Stream) Finished() bool {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	return s.finished
}

// Dead reports whether a request that is written now could get no answer.
func (s *Stream) Dead() bool {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	return s.in.Len() == 0 && (s.finished || s.link.checkHangUp())
}

// Write implements io.Writer. If the other side is gone, it drops the bytes without an error: the
// reader learns of the end, after that side's last words.
func (s *Stream) Write(p []byte) (int, error) {
	defer s.link.Flush()
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	for n := 0; ; s.changed.Wait() {
		if s.writeClosed {
			return n, net.ErrClosed
		}
		if s.detached {
			return len(p), nil
		}
		n += s.write(p[n:])
		if n == len(p) {
			return n, nil
		}
		s.link.out.wanted.Signal()
	}
}

// TryWrite queues as much of p as it can without waiting. The caller must flush the link.
func (s *Stream) TryWrite(p []byte) (int, error) {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	if s.writeClosed || s.detached {
		return 0, net.ErrClosed
	}
	return s.write(p), nil
}

// TryRequest queues all of p and sets the watcher, which sees whatever arrives next. It does nothing and
// returns false if p does not fit, if bytes are unread, or if the stream is dead. The caller must flush the link.
func (s *Stream) TryRequest(p []byte, watcher func()) bool {
	l := s.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(p) > s.space() || s.in.Len() > 0 || s.writeClosed || s.finished || l.checkHangUp() {
		return false
	}
	s.watcher = watcher
	s.write(p)
	return true
}

// CloseWrite lets the other side read io.EOF after what was written. It never fails.
func (s *Stream) CloseWrite() error {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	if !s.writeClosed && !s.detached {
		s.link.sendSoon(frame{kind: kindFinish, stream: s.id})
	}
	s.writeClosed = true
	s.changed.Broadcast()
	return nil
}

// Close drops the unread bytes and ends the stream. What was written is still sent. It never fails.
func (s *Stream) Close() error {
	defer s.link.notify()
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	s.in, s.writeClosed = (bytes.Buffer{}), true
	if !s.detached {
		s.link.sendSoon(frame{kind: kindClose, stream: s.id})
		s.detach()
	}
	return nil
}

// The callers of the remaining methods hold the link's mutex.

func (s *Stream) read(p []byte, expected int) (int, error) {
	if s.in.Len() == 0 && s.finished {
		return 0, io.EOF
	}
	n := copy(p, s.in.Bytes())
	s.consume(n, expected-n)
	return n, nil
}

func (s *Stream) consume(n, expected int) {
	s.granted -= len(s.in.Next(n))
	if s.in.Len() == 0 && s.in.Cap() > keptBytes && expected < window {
		s.in = bytes.Buffer{}
	}
	s.grant(expected)
}

// grant renews the other side's credit when half of it is used.
func (s *Stream) grant(expected int) {
	if target := min(max(expected, window), maxWindow); s.granted <= target/2 && !s.finished {
		s.link.sendSoon(frame{kind: kindCredit, stream: s.id, credit: target - s.granted})
		s.granted = target
	}
}

// space returns how many bytes can be queued now.
func (s *Stream) space() int { return max(min(s.credit, maxQueued-len(s.link.out.queue)), 0) }

func (s *Stream) write(p []byte) int {
	s.grant(0) // The credit that accepts a stream must precede its first data.
	o, n := &s.link.out, min(len(p), s.space())
	for from := 0; from < n; from += maxPayload {
		o.queue = frame{kind: kindData, stream: s.id, payload: p[from:min(from+maxPayload, n)]}.append(o.queue)
	}
	s.credit -= n
	if n < len(p) && s.credit > 0 && !s.waiting {
		s.waiting, o.waiting = true, append(o.waiting, s)
	}
	return n
}

func (s *Stream) detach() {
	s.detached, s.finished = true, true
	s.signal()
	delete(s.link.streams, s.id)
	if s.link.retired {
		s.link.out.wanted.Signal()
	}
}

// signal wakes those who wait for the stream. Link.notify must follow, for its watcher.
func (s *Stream) signal() {
	s.changed.Broadcast()
	if s.watcher != nil && !s.ready {
		s.ready, s.link.ready = true, append(s.link.ready, s)
	}
}
