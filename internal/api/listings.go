package api

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

const (
	// smallListing is the encoded size up to which a listing needs no claim.
	smallListing = 64 << 10
	// listingFactor is how many times its encoded size a listing takes as messages and as JSON.
	listingFactor = 8
	// Of each call, maxBuilding listings are built at a time. One that waits for something else stops counting after buildTime.
	maxBuilding = 4
	buildTime   = time.Second
)

// Listings makes large listings draw on a share of the memory. A listing's size is known only when it has been
// built. One that does not fit then is dropped, waits for its memory, and is built again.
type Listings struct {
	memory   *budget.Share
	building sync.Map // It maps the name of a call to a channel with a token for each listing that is being built.
}

// NewListings returns a limit for listings. memory may be nil.
func NewListings(memory *budget.Share) *Listings { return &Listings{memory: memory} }

// reply is the answer to one HTTP request.
type reply struct {
	listings *Listings
	writer   http.ResponseWriter
	claim    budget.Claim
}

type replyKey struct{}

// Handler lets the requests of next use List, and holds their memory until their answers are written.
func (l *Listings) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer := &reply{listings: l, writer: w, claim: l.memory.Claim()}
		defer answer.claim.Release()
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), replyKey{}, answer)))
	})
}

// List returns the result of build, which also returns its encoded size, and may run twice. It fails with ErrBusy if the
// memory does not become free. Outside a request of Listings.Handler, it only calls build. A forwarded call
// counts but never waits, since the server that has sent it may hold memory meanwhile (budget, B3).
func List[T any](ctx context.Context, call string, build func() (T, int, error)) (none T, _ error) {
	r, limited := ctx.Value(replyKey{}).(*reply)
	for mayWait := !Forwarded(ctx); ; mayWait = false {
		done := func() {}
		if limited && mayWait {
			var err error
			if done, err = r.listings.begin(ctx, call); err != nil {
				return none, err
			}
		}
		list, size, err := build()
		done()
		bytes := int64(size) * listingFactor
		if err != nil || !limited || size <= smallListing {
			return list, err
		}
		if !mayWait || r.claim.Try(bytes) {
			r.claim.Set(bytes)
			// A client that does not read must not keep the memory. Only writers in tests have no deadlines.
			_ = http.NewResponseController(r.writer).SetWriteDeadline(time.Now().Add(budget.StallTime * time.Duration(2+bytes/budget.StallBytes)))
			return list, nil
		}
		if err := r.claim.Wait(ctx, bytes); err != nil {
			return none, err
		}
	}
}

// begin waits until a listing may be built.
func (l *Listings) begin(ctx context.Context, call string) (done func(), _ error) {
	tokens, _ := l.building.LoadOrStore(call, make(chan struct{}, maxBuilding))
	select {
	case tokens.(chan struct{}) <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("wait behind other listings: %w", atoll.ErrTimeout)
	}
	leave := func() { <-tokens.(chan struct{}) }
	slow := time.AfterFunc(buildTime, leave)
	return func() {
		if slow.Stop() {
			leave()
		}
	}, nil
}
