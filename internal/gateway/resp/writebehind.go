package resp

import (
	"sync"
	"sync/atomic"
)

// Threads write the replies of a round while the loop goes on. Until the loop has seen the result, those bytes count as
// unsent, just as when a socket is full. So back pressure, the memory budget and a clean stop treat both alike.

// pendingWrite is one attempt to write the beginning of a connection's output, which must not change meanwhile.
type pendingWrite struct {
	batch *writeBatch // This is nil if there is no attempt. Only the loop uses it.

	mu   sync.Mutex // It guards the fields below, and is held during the system call, which never blocks.
	data []byte     // This is nil once the attempt has been made.
	sent int
}

// writeBatch is the connections of a round whose replies threads write.
type writeBatch struct {
	conns   []*conn
	running atomic.Int64 // So many threads have not finished.
}

// mayWriteBehind reports whether the connection has a short output, and nothing to do once that has left.
func (c *conn) mayWriteBehind() bool {
	short := c.sent == 0 && c.older.end == 0 && len(c.out) > 0 && len(c.out) <= uncountedBytes
	idle := !c.more && len(c.parser.rest) == 0 && c.long.going == nil && !c.partlyAnswered() && !c.mem.paused
	redirects := c.tracker != nil && c.tracker.target != nil // An invalidation on another socket would overtake the reply (Q7).
	return short && idle && !redirects && c.muxed == nil && c.write.batch == nil && !c.closed && !c.cut && !c.leaving
}

// flushAll flushes connections whose output is durable, on threads if they are enough.
func (l *loop) flushAll(conns []*conn) {
	var b *writeBatch
	if l.threads.forBatch(len(conns)) > 0 {
		b = &writeBatch{conns: make([]*conn, 0, len(conns))}
	}
	for _, c := range conns {
		if b == nil || !c.mayWriteBehind() {
			c.flush()
			continue
		}
		c.write.mu.Lock()
		c.write.batch, c.write.data = b, c.out
		c.write.mu.Unlock()
		b.conns = append(b.conns, c)
	}
	if b != nil && len(b.conns) > 0 {
		l.writeBehind(b)
	}
}

// writeBehind starts the writes. The first thread starts the others, and the last to finish tells the loop.
func (l *loop) writeBehind(b *writeBatch) {
	n := max(l.threads.forBatch(len(b.conns)), 1)
	b.running.Store(int64(n))
	l.threads.writes += int64(len(b.conns))
	write := func(i int) {
		for _, c := range shareOf(b.conns, i, n) {
			c.attemptWrite()
		}
		if b.running.Add(-1) == 0 {
			l.post(func() { l.endWrites(b) })
		}
	}
	l.onReader(func() {
		for i := 1; i < n; i++ {
			l.wg.Go(func() { write(i) })
		}
		write(0)
	})
}

func (l *loop) endWrites(b *writeBatch) {
	l.threads.wrote = true
	for _, c := range b.conns {
		if c.write.batch == b {
			c.endWrite()
		}
	}
}

// attemptWrite makes the pending write unless that has been done, and returns how much it has sent. An error is left for
// flush to meet again. Any goroutine may call it.
func (c *conn) attemptWrite() int {
	w := &c.write
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.data != nil {
		n, errno := c.writeTransport(w.data)
		if w.data, w.sent = nil, n; errno != 0 {
			w.sent = 0
		}
	}
	return w.sent
}

// awaitWrite counts what the pending write has sent, if there is one. It must precede any other write to the socket, and
// its closing. It waits for one system call at most, because it makes the attempt itself if no thread has begun.
func (c *conn) awaitWrite() {
	if c.write.batch != nil {
		c.sent, c.write.batch = c.sent+c.attemptWrite(), nil
	}
}

// endWrite is awaitWrite, and then continues as when the socket has space again.
func (c *conn) endWrite() {
	if c.write.batch == nil {
		return
	}
	if c.awaitWrite(); !c.in && !c.away {
		c.flush()
	}
}
