package resp

import (
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// On a machine with many cores the loop gives the bulk of a busy round to threads, which are goroutines. They read the
// sockets (this file), run the short commands of different databases (parallel.go), and write the replies
// (writebehind.go). The loop does small batches itself, so a lone client never waits for a thread to wake.

const (
	// minThreadProcs is the GOMAXPROCS of a server with four cores. On fewer, threads only take time from the loop.
	minThreadProcs = 8
	maxThreads     = 16
	// minShare is how many reads, commands or writes are worth waking a thread.
	minShare = 4
	// batchReadBytes is how much a thread reads from one socket. The loop reads the rest.
	batchReadBytes = 16 << 10
)

// Threads says how the loop shares its work. With the zero value it does all of it.
type Threads struct {
	// Count is among how many threads a batch of reads, commands or writes is divided.
	Count int
	// Eager treats even a single request as a large batch. It is for tests.
	Eager bool
}

// ThreadsFor returns the threads of a server whose GOMAXPROCS is procs, which is twice its cores.
func ThreadsFor(procs int) Threads {
	if procs < minThreadProcs {
		return Threads{}
	}
	return Threads{Count: min(procs/2, maxThreads)}
}

// threads is the loop's state for them.
type threads struct {
	Threads
	batch   []*conn      // These connections have input, and wait for the end of attend.
	buffers [][]byte     // Each thread that reads has one.
	parts   []*batchPart // The next batch reuses these.
	joined  sync.WaitGroup
	wrote   bool // Threads have reported writes since the loop last waited.

	reads, commands, writes int64 // These count the work that has left the loop's own path.
}

// forBatch returns among how many threads so many items are divided. It is 0 if the loop is to do them.
func (t Threads) forBatch(items int) int {
	if t.Eager {
		return min(t.Count, items)
	}
	return min(t.Count, items/minShare)
}

// worthwhile reports whether there are threads, and at least so many items for them.
func (t Threads) worthwhile(items, minItems int) bool {
	return t.Count > 0 && (items >= minItems || t.Eager && items > 0)
}

// shareOf returns the items of thread i of n.
func shareOf[T any](items []T, i, n int) []T { return items[i*len(items)/n : (i+1)*len(items)/n] }

// fork runs work on a thread. The loop must wait for threads.joined before it touches any connection.
func (l *loop) fork(work func()) {
	l.threads.joined.Add(1)
	l.onReader(func() {
		defer l.threads.joined.Done()
		work()
	})
}

// joinsBatch leaves an event to attendBatch if it only announces a new request, and reports whether it has.
func (c *conn) joinsBatch(events uint32) bool {
	if events&^unix.EPOLLOUT != unix.EPOLLIN {
		return false
	}
	if c.endWrite(); !c.batched && c.awaitsRequest() {
		c.batched, c.l.threads.batch = true, append(c.l.threads.batch, c)
	}
	return c.batched
}

// awaitsRequest reports whether a connection has neither input nor output, and may read without a claim on memory.
func (c *conn) awaitsRequest() bool {
	return !c.stopped() && !c.in && !c.half && len(c.parser.rest) == 0 && c.end() == 0 && c.need(batchReadBytes, 0) == 0 &&
		!c.mem.discard && !c.l.s.yielding
}

// attendBatch reads and runs the requests of the batch. It follows the other events, so that what was posted
// before a request still happens before it.
func (l *loop) attendBatch() {
	batch := l.threads.batch[:0]
	for _, c := range l.threads.batch {
		if c.batched = false; c.awaitsRequest() {
			batch = append(batch, c)
		} else if !c.closed {
			c.ready(unix.EPOLLIN | unix.EPOLLOUT)
			l.overlapFullRound()
		}
	}
	l.readBatch(batch)
	l.runInParallel(batch)
	for _, c := range batch {
		c.goOn()
		l.overlapFullRound()
	}
	clear(l.threads.batch)
	l.threads.batch = batch[:0]
}

// readBatch reads the sockets of a batch, and waits for that.
func (l *loop) readBatch(batch []*conn) {
	t := &l.threads
	n := t.forBatch(len(batch))
	if n == 0 {
		readAhead(batch, l.buf[:batchReadBytes])
		return
	}
	for len(t.buffers) < n {
		t.buffers = append(t.buffers, make([]byte, batchReadBytes))
	}
	for i := range n {
		l.fork(func() { readAhead(shareOf(batch, i, n), t.buffers[i]) })
	}
	t.joined.Wait()
	t.reads += int64(len(batch))
}

// readAhead moves input from the sockets to the parsers. It leaves errors and the end of input for goOn to meet.
func readAhead(conns []*conn, buf []byte) {
	for _, c := range conns {
		if c.closed { // A command of another client has closed it, and its descriptor may have been reused.
			continue
		}
		n, errno := c.readTransport(buf)
		if errno != 0 {
			c.more = errno != syscall.EAGAIN
			continue
		}
		c.parser.rest = append(c.parser.rest, buf[:n]...)
		c.more = n == 0 || n == len(buf)
	}
}
