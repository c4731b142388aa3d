package mux

import (
	"errors"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/host"
)

// maxQueued is the length of a link's queue from which streams have to wait.
const maxQueued = 512 << 10

// output is the sending side of a link. The link's mutex guards it.
type output struct {
	queue   []byte
	spare   []byte    // spare becomes the queue while that is written.
	waiting []*Stream // These streams have found the queue full.
	busy    bool      // Flush or the sender is writing.
	partial bool      // Flush has left bytes in the connection's buffer.
	wanted  sync.Cond // wanted wakes the sender.
}

// Flush sends what is queued, without waiting. It leaves to the link's goroutine only what the
// socket does not take immediately, which saves a switch of threads.
func (l *Link) Flush() {
	l.mu.Lock()
	o := &l.out
	if len(o.queue) == 0 || o.busy {
		l.mu.Unlock()
		return
	}
	if len(o.queue) > host.TryFlushBytes || len(o.waiting) > 0 || !l.batched.TryHold() {
		o.wanted.Signal()
		l.mu.Unlock()
		return
	}
	p := o.take()
	l.mu.Unlock()
	if _, err := l.conn.Write(p); err != nil {
		l.Close()
	}
	l.wrote(p, !l.batched.TryFlush())
}

// sendSoon queues a frame that needs no Flush. The caller holds the mutex.
func (l *Link) sendSoon(f frame) {
	l.out.queue = f.append(l.out.queue)
	l.out.wanted.Signal()
}

// take empties the queue, and makes the caller the only writer until it calls wrote.
func (o *output) take() (p []byte) {
	p, o.queue, o.spare, o.busy = o.queue, o.spare, nil, true
	for _, s := range o.waiting {
		s.waiting = false
		s.signal()
	}
	o.waiting = nil
	return p
}

func (l *Link) wrote(p []byte, partial bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	o := &l.out
	o.spare, o.busy, o.partial = p[:0], false, partial
	if partial || len(o.queue) > 0 || l.retired {
		o.wanted.Signal()
	}
}

// send writes until the link ends or has retired. Then it closes only its own direction, because a
// reset could destroy bytes that the other side has not read yet.
func (l *Link) send() {
	for p, ok := l.nextBatch(); ok; p, ok = l.nextBatch() {
		l.notify()
		l.batched.Hold()
		_, err := l.conn.Write(p)
		if errors.Join(err, l.batched.Flush()) != nil {
			l.Close()
			return
		}
		l.wrote(p, false)
	}
	if half, ok := l.conn.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		l.Close()
	}
}

// nextBatch waits for something to write. It returns false if nothing more will be written.
func (l *Link) nextBatch() ([]byte, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for o := &l.out; !l.ended; o.wanted.Wait() {
		switch {
		case o.busy:
		case len(o.queue) > 0 || o.partial:
			return o.take(), true
		case l.retired && len(l.streams) == 0:
			o.busy = true // Flush must not write either.
			return nil, false
		}
	}
	return nil, false
}

// checkHangUp reports whether the connection has ended, which Run may not have noticed yet. It asks
// the kernel once for each batch. The caller holds the mutex.
func (l *Link) checkHangUp() bool {
	socket, ok := l.socket.(syscall.Conn)
	if !ok || l.hungUp || len(l.out.queue) > 0 {
		return l.hungUp
	}
	raw, err := socket.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
			l.hungUp = n > 0
		})
	}
	l.hungUp = l.hungUp || err != nil
	return l.hungUp
}
