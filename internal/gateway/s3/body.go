package s3

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
)

const (
	// smallBuffer needs no budget. A body up to that size is kept for retries.
	smallBuffer = 32 << 10
	largeBuffer = 1 << 20
)

// body is a request's body as it comes. What was read ahead can be read by every try, and the rest by one.
type body struct {
	w        http.ResponseWriter
	r        *http.Request
	head     []byte
	complete bool // head is all of the body.
	tail     *tail
	received atomic.Int64
}

func (b *body) init(w http.ResponseWriter, r *http.Request) {
	b.w, b.r, b.complete = w, r, r.ContentLength == 0
	if !b.complete {
		b.extendDeadline() // Package http reads the rest of a body that was refused.
	}
}

func (b *body) extendDeadline() {
	_ = http.NewResponseController(b.w).SetReadDeadline(time.Now().Add(idle)) // The read reports a dead connection.
}

func (b *body) readAheadIfSmall() error {
	if b.r.ContentLength < 0 || b.r.ContentLength > smallBuffer {
		return nil
	}
	return b.readAhead()
}

// readAhead reads the first smallBuffer bytes, once.
func (b *body) readAhead() error {
	if b.complete || b.head != nil {
		return nil
	}
	size := int64(smallBuffer)
	if b.r.ContentLength >= 0 && b.r.ContentLength <= size {
		size = b.r.ContentLength + 1 // The extra byte finds the end.
	}
	b.head = make([]byte, size)
	n, err := fill(&tail{body: b}, b.head)
	b.head, b.complete = b.head[:n], err == io.EOF
	if b.complete {
		return nil
	}
	return err
}

// open returns the whole body for one try.
func (b *body) open() io.Reader {
	if b.complete {
		return bytes.NewReader(b.head)
	}
	b.tail = &tail{body: b}
	return io.MultiReader(bytes.NewReader(b.head), b.tail)
}

// rewind ends a try, and reports whether the next could read the whole body.
func (b *body) rewind() bool {
	if b.tail == nil {
		return true
	}
	b.tail.mu.Lock()
	defer b.tail.mu.Unlock()
	b.tail.closed = true
	return !b.tail.touched
}

// passedOn ends a try, and reports whether that has read the whole body. Until then only a form can take effect (OB1).
func (b *body) passedOn() bool {
	if b.rewind() {
		return b.complete
	}
	b.tail.mu.Lock()
	defer b.tail.mu.Unlock()
	return b.tail.ended
}

// tail reads from the client. An HTTP transport may still call it after its try has ended.
type tail struct {
	body                   *body
	mu                     sync.Mutex
	touched, closed, ended bool
}

// Read implements io.Reader. Its errors are S3's, except for io.EOF.
func (t *tail) Read(p []byte) (int, error) {
	t.mu.Lock()
	closed, ended := t.closed, t.ended
	if !closed && !ended { // A deadline after the end would cancel the request.
		t.touched = true
		t.body.extendDeadline()
	}
	t.mu.Unlock()
	if closed {
		return 0, errIncompleteBody
	}
	if ended {
		return 0, io.EOF
	}
	n, err := t.body.r.Body.Read(p)
	t.body.received.Add(int64(n))
	switch {
	case err == io.EOF:
		t.mu.Lock()
		t.ended = true
		t.mu.Unlock()
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = refuse(400, "RequestTimeout", "The client sent nothing for %v.", idle)
	case err != nil:
		err = errIncompleteBody
	}
	return n, err
}

// fill reads until p is full. Unlike io.ReadFull it returns io.EOF with the last bytes.
func fill(r io.Reader, p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		var k int
		k, err = r.Read(p[n:])
		n += k
	}
	return n, err
}

// buffer returns memory through which size bytes pass, or any number if size is negative. It is small unless
// memory is spare, because a transfer may last for hours and so must neither wait nor make others wait.
func (q *request) buffer(size int64) (p []byte, release func()) {
	if size < 0 || size > largeBuffer {
		size = largeBuffer
	}
	held := q.claim.Held()
	if size > smallBuffer && !q.claim.TrySpare(held+size) {
		size = smallBuffer
	}
	b := host.Alloc(int(max(size, 1)))
	return b.Bytes(), func() {
		b.Release()
		q.claim.Set(held)
	}
}

// reserve waits for memory that the request holds until it ends.
func (q *request) reserve(size int64) error {
	if size <= smallBuffer {
		return nil
	}
	return q.claim.Wait(q.ctx, size)
}

// interrupt makes the present read fail.
func (b *body) interrupt() {
	_ = http.NewResponseController(b.w).SetReadDeadline(time.Now()) // The read reports a dead connection.
}
