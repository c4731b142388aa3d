package node

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// minReads is how many requests to read may always be at the disk.
	minReads = 8
	// slowRead is how long a read may take before fewer are let through.
	slowRead = 100 * time.Millisecond
)

// readQueue keeps no more reads at the disk than it serves within slowRead. Whoever else uses the disk, such as the catalog's
// log, waits behind all of those, and hundreds of media that open together would make that seconds. The zero value is ready.
type readQueue struct {
	mu      sync.Mutex
	running int
	extra   int // So many more than minReads may run.
	waiting []chan struct{}
}

// enter waits for a place, in the order of arrival. After a success, the caller passes the time to leave.
func (q *readQueue) enter(ctx context.Context) (began time.Time, err error) {
	q.mu.Lock()
	if q.running < minReads+q.extra {
		q.running++
		q.mu.Unlock()
		return time.Now(), nil
	}
	admitted := make(chan struct{})
	q.waiting = append(q.waiting, admitted)
	q.mu.Unlock()
	select {
	case <-admitted:
		return time.Now(), nil
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.Index(q.waiting, admitted); i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
	} else {
		q.release()
	}
	return began, fmt.Errorf("wait for other reads of the disk: %w", atoll.ErrTimeout)
}

// leave ends a read, and adapts the limit to the time that it took.
func (q *readQueue) leave(began time.Time) {
	took := time.Since(began)
	q.mu.Lock()
	defer q.mu.Unlock()
	if took > slowRead {
		q.extra /= 2
	} else if took < slowRead/2 && len(q.waiting) > 0 {
		q.extra++
	}
	q.release()
}

// release passes a place on. The caller holds mu.
func (q *readQueue) release() {
	for q.running--; len(q.waiting) > 0 && q.running < minReads+q.extra; q.running++ {
		close(q.waiting[0])
		q.waiting = q.waiting[1:]
	}
}

// beginRead is begin for a call that reads the disk. After a success, the caller passes the time to endRead.
func (n *Node) beginRead(ctx context.Context) (began time.Time, err error) {
	if err := n.begin(ctx); err != nil {
		return began, err
	}
	if began, err = n.reads.enter(ctx); err != nil {
		n.calls.end()
	}
	return began, err
}

func (n *Node) endRead(began time.Time) {
	n.reads.leave(began)
	n.calls.end()
}
