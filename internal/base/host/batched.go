package host

import (
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// batchBytes is the size of a Batched's buffers, and so of its largest batch.
const batchBytes = 256 << 10

// TryFlushBytes is how much may be written between Hold and TryFlush, leaving space for TLS's framing.
const TryFlushBytes = batchBytes - 8<<10

// batch is a buffer of a Batched. Unlike a Buffer, it is simply garbage-collected if it is never released.
type batch [batchBytes]byte

var batches = sync.Pool{New: func() any { return new(batch) }}

// Batched is a TCP connection below TLS, which by itself makes a system call for each record of
// 16 KiB. It has buffers only while they hold bytes. One goroutine at a time may read, and one may
// write. Hold and Flush do nothing on nil.
type Batched struct {
	net.Conn
	tcp    *net.TCPConn
	raw    syscall.RawConn
	closed atomic.Bool

	// Only the reading goroutine uses the next three fields.
	in     *batch
	unread []byte // unread is the part of in that is not consumed yet.
	stream bool   // The last read probably left more data behind.

	mu struct {
		sync.Mutex // The lock is held while writing.
		holding    bool
		out        *batch
		from, to   int // out[from:to] is still to be sent.
	}
	try func(fd uintptr) bool // try holds writeOnce, so that it is allocated only once.
}

// Batch returns a TCP connection as a *Batched, and others as they are.
func Batch(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	b := &Batched{Conn: c, tcp: tcp, raw: raw}
	b.try = b.writeOnce
	return b
}

// BatchedBelow returns the Batched that a connection writes to, or nil.
func BatchedBelow(c net.Conn) *Batched {
	for {
		switch t := c.(type) {
		case *Batched:
			return t
		case interface{ NetConn() net.Conn }:
			c = t.NetConn()
		default:
			return nil
		}
	}
}

// SyscallConn implements syscall.Conn.
func (b *Batched) SyscallConn() (syscall.RawConn, error) { return b.raw, nil }

// SetLinger calls SetLinger on the underlying TCP connection.
func (b *Batched) SetLinger(seconds int) error { return b.tcp.SetLinger(seconds) }

// Close implements net.Conn. What was read ahead is not delivered any more.
func (b *Batched) Close() error {
	b.closed.Store(true)
	return b.Conn.Close()
}

// Read reads ahead once a read has filled all of its buffer.
func (b *Batched) Read(p []byte) (n int, err error) {
	if len(b.unread) == 0 && b.stream {
		b.readAhead()
	}
	if len(b.unread) == 0 || b.closed.Load() {
		n, err = b.Conn.Read(p)
		b.stream = n == len(p)
		return n, err
	}
	n = copy(p, b.unread)
	b.unread = b.unread[n:]
	if len(b.unread) == 0 {
		batches.Put(b.in)
		b.in, b.unread = nil, nil
	}
	return n, nil
}

// readAhead takes what the socket has, without waiting. The next plain read gets any error.
func (b *Batched) readAhead() {
	buf, n := batches.Get().(*batch), 0
	_ = b.raw.Read(func(fd uintptr) bool {
		n = readNow(fd, buf[:])
		return true
	})
	b.stream = n == batchBytes
	if n == 0 {
		batches.Put(buf)
		return
	}
	b.in, b.unread = buf, buf[:n]
}

// Hold buffers all writes until Flush or TryFlush.
func (b *Batched) Hold() {
	if b != nil {
		b.mu.Lock()
		b.mu.holding = true
		b.mu.Unlock()
	}
}

// TryHold is Hold for TryFlush. It reports false if bytes are waiting to be sent.
func (b *Batched) TryHold() bool {
	if b == nil || !b.mu.TryLock() {
		return false
	}
	defer b.mu.Unlock()
	b.mu.holding = b.mu.holding || b.mu.out == nil
	return b.mu.out == nil
}

// Write implements net.Conn.
func (b *Batched) Write(p []byte) (int, error) {
	m := &b.mu
	if !m.TryLock() { // The write is TLS's close alert, and Close must not wait for a blocked Flush.
		return 0, net.ErrClosed
	}
	defer m.Unlock()
	collect := m.holding && len(p) <= batchBytes
	if !collect || m.to+len(p) > batchBytes {
		if err := b.flush(); err != nil {
			return 0, err
		}
	}
	if !collect {
		return b.Conn.Write(p)
	}
	if m.out == nil {
		m.out = batches.Get().(*batch)
	}
	m.to += copy(m.out[m.to:], p)
	return len(p), nil
}

// Flush sends what was collected, and ends Hold.
func (b *Batched) Flush() error {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.holding = false
	return b.flush()
}

func (b *Batched) flush() (err error) {
	if m := &b.mu; m.out != nil {
		_, err = b.Conn.Write(m.out[m.from:m.to])
		b.drop()
	}
	return err
}

func (b *Batched) drop() {
	batches.Put(b.mu.out)
	b.mu.out, b.mu.from, b.mu.to = nil, 0, 0
}

// TryFlush is like Flush but does not wait for the peer. If it returns false, the caller must call Flush,
// which sends the rest and reports any error.
func (b *Batched) TryFlush() bool {
	m := &b.mu
	m.Lock()
	defer m.Unlock()
	m.holding = false
	if m.out == nil {
		return true
	}
	noteLoneRequest()
	_ = b.raw.Write(b.try)
	if m.from < m.to {
		return false
	}
	b.drop()
	return true
}

func (b *Batched) writeOnce(fd uintptr) bool {
	m := &b.mu
	m.from += writeNow(fd, m.out[m.from:m.to])
	return true
}
