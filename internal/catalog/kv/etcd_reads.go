package kv

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	readsInFlight = 4 // Small reads have at most this many requests in flight.
	smallRead     = 8 // A read of up to this many keys and scans may be merged with others.
)

// readQueue merges concurrent small reads into one request, which costs etcd little
// more than one of them. A read that finds a free slot is sent immediately. Reads stay
// linearizable: a request is sent after all of its reads began.
//
// The queue has no goroutine. Whoever leaves a slot hands it to the newest caller, who
// sends the oldest reads along with its own. Under overload these are about to time out,
// and a request under one of their deadlines would be wasted.
type readQueue struct {
	mu      sync.Mutex // mu guards the fields below and those of queued reads.
	running int
	waiting []*queuedRead
}

type queuedRead struct {
	txn  Txn
	wake chan struct{} // wake receives once, when batch or the outcome is set.

	gone  bool          // The caller's context ended.
	batch []*queuedRead // The caller has a slot and sends these.

	res   TxnResult
	err   error
	retry bool // The context of the batch's sender ended.
}

// mergeable reports whether t is a small read of the present revision.
func mergeable(t Txn) bool {
	return len(t.If)+len(t.Then) == 0 && len(t.Read)+len(t.Scan) <= smallRead &&
		!slices.ContainsFunc(t.Scan, func(s Scan) bool { return s.Limit != 1 || s.Rev != 0 })
}

type sendFunc func(context.Context, Txn) (TxnResult, error)

// read runs t through send, alone or merged with others.
func (q *readQueue) read(ctx context.Context, t Txn, send sendFunc) (TxnResult, error) {
	for {
		r := &queuedRead{txn: t}
		if err := q.wait(ctx, r); err != nil {
			return TxnResult{}, err
		}
		if r.batch != nil {
			q.send(ctx, r, send)
			return r.res, r.err
		}
		if !r.retry {
			return r.res, r.err
		}
	}
}

// wait returns when r has a batch to send or an outcome.
func (q *readQueue) wait(ctx context.Context, r *queuedRead) error {
	q.mu.Lock()
	if q.running < readsInFlight {
		q.running++
		q.mu.Unlock()
		r.batch = []*queuedRead{r}
		return nil
	}
	r.wake = make(chan struct{}, 1)
	q.waiting = append(q.waiting, r)
	q.mu.Unlock()
	select {
	case <-r.wake:
		return nil
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if r.batch != nil { // The read was given a slot, which it must pass on.
		return nil
	}
	r.gone = true
	return fmt.Errorf("wait for a turn to read from etcd: %w: %w", ctx.Err(), atoll.ErrTimeout)
}

// send sends the batch of sender, passes the slot on and gives each read its outcome.
func (q *readQueue) send(ctx context.Context, sender *queuedRead, send sendFunc) {
	if len(sender.batch) == 1 {
		sender.res, sender.err = send(ctx, sender.txn)
		q.release()
		return
	}
	var all Txn
	keys := make(map[string]int, MaxTxnOps)
	for _, r := range sender.batch {
		for _, key := range r.txn.Read {
			if _, have := keys[key]; !have {
				keys[key] = len(all.Read)
				all.Read = append(all.Read, key)
			}
		}
		all.Scan = append(all.Scan, r.txn.Scan...)
	}
	res, err := send(ctx, all)
	q.release()
	for _, r := range sender.batch {
		r.err, r.retry = err, err != nil && ctx.Err() != nil
		if err == nil {
			n := len(r.txn.Scan)
			r.res = TxnResult{OK: true, Rev: res.Rev, Got: make([]KeyValue, len(r.txn.Read)), Scanned: res.Scanned[:n:n]}
			res.Scanned = res.Scanned[n:]
			for i, key := range r.txn.Read {
				r.res.Got[i] = res.Got[keys[key]]
			}
		}
		if r != sender {
			r.wake <- struct{}{}
		}
	}
}

// release hands a slot to the next batch, or frees it.
func (q *readQueue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	var sender *queuedRead
	for n := len(q.waiting); n > 0 && sender == nil; n-- {
		if r := q.waiting[n-1]; !r.gone {
			sender = r
		}
		q.waiting[n-1], q.waiting = nil, q.waiting[:n-1]
	}
	if sender == nil {
		q.running--
		return
	}
	sender.batch = []*queuedRead{sender}
	for ops := smallRead; len(q.waiting) > 0 && ops+smallRead <= MaxTxnOps; {
		r := q.waiting[0]
		q.waiting[0], q.waiting = nil, q.waiting[1:]
		if !r.gone {
			sender.batch, ops = append(sender.batch, r), ops+len(r.txn.Read)+len(r.txn.Scan)
		}
	}
	sender.wake <- struct{}{}
}
