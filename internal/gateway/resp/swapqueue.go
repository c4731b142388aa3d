package resp

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// swapInterval is the minimum time between the starts of two swaps of a user at one server.
	swapInterval = 100 * time.Millisecond
	// maxSwaps is how many swaps of a user may run or wait at one server.
	maxSwaps = 16
)

// errResent refuses what is likely a library's retry after a timeout. It must not read as TRYAGAIN.
var errResent = errors.New("the same SWAPDB of a client that has hung up may yet be done")

// swapRequest is a SWAPDB that has no answer yet.
type swapRequest struct {
	user      string
	addr      string          // This is the client's address.
	low, high string          // These are the numbers of the databases.
	relayed   bool            // Another server has forwarded the request.
	wanted    context.Context // This context ends when the client hangs up.
}

// swapQueue limits the swaps of each user. The zero value is ready for use.
type swapQueue struct {
	mu      sync.Mutex
	pending map[string][]*swapRequest // The key is the user's name.
	next    map[string]time.Time      // next is the earliest start of each user's next swap.
}

// add returns how long a request has to wait. Unless it is refused, remove must follow.
func (q *swapQueue) add(r *swapRequest, now time.Time) (time.Duration, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending == nil {
		q.pending, q.next = make(map[string][]*swapRequest), make(map[string]time.Time)
	}
	others, wait := q.pending[r.user], max(q.next[r.user].Sub(now), 0)
	if slices.ContainsFunc(others, func(o *swapRequest) bool { return o.low == r.low && o.high == r.high && o.wanted.Err() != nil }) {
		return 0, errResent
	}
	if len(others) >= maxSwaps || wait >= maxSwaps*swapInterval {
		return 0, fmt.Errorf("this user has sent too many swaps: %w", atoll.ErrBusy)
	}
	q.pending[r.user], q.next[r.user] = append(others, r), now.Add(wait+swapInterval)
	return wait, nil
}

func (q *swapQueue) remove(r *swapRequest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pending[r.user] = slices.DeleteFunc(q.pending[r.user], func(o *swapRequest) bool { return o == r })
}
