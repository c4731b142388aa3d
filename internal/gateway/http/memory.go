package http

import (
	"fmt"
	nethttp "net/http"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

const (
	// defaultMemory is for the buffers of a gateway without a budget.
	defaultMemory = 64 << 20
	// uncountedBytes is the size of a buffer that needs no budget.
	uncountedBytes = 64 << 10
)

// UseMemory has buffers drawn from a pool. It is called before the first request.
func (g *Gateway) UseMemory(p *budget.Pool) { g.memory = p.Share(budget.HTTP) }

// buffer waits for n bytes, which the request holds until it ends.
func (q *request) buffer(n int) ([]byte, error) {
	if n > uncountedBytes {
		if err := q.claim.Wait(q.ctx, q.claim.Held()+int64(n)); err != nil {
			return nil, fmt.Errorf("%v: %w", err, atoll.ErrUnavailable)
		}
	}
	return make([]byte, n), nil
}

// sendBuffer writes a buffer to the client, and gives up one that stalls while others wait for memory.
func (q *request) sendBuffer(buf []byte) error {
	abort := func() { _ = nethttp.NewResponseController(q.w).SetWriteDeadline(time.Now()) } // Write reports any error.
	for piece := range slices.Chunk(buf, budget.StallBytes) {
		stop := q.claim.WatchStall(abort)
		_, err := q.w.Write(piece)
		stop()
		if err != nil {
			return err
		}
	}
	return nil
}

// streamBuffer returns a buffer through which data pass: of n bytes if memory is spare, else a
// small one. A transfer may last for hours, so it neither waits nor makes others wait.
func (q *request) streamBuffer(n int64) []byte {
	if n > uncountedBytes && !q.claim.TrySpare(q.claim.Held()+n) {
		n = uncountedBytes
	}
	return make([]byte, n)
}
