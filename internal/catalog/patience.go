package catalog

import (
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// patience decides how long a request waits for its answer before it is sent again. A store that is merely slow
// would otherwise get every request two or three times, and its first answers would be thrown away.
type patience struct {
	recent atomic.Int64 // It is the longest time that an answer took, and fades with each quicker one.
}

// maxPatience leaves a call the time for one more try.
const maxPatience = atoll.RequestTimeout / 2

// first returns the limit of a request's first try. It is generous, because the answers of a saturated disk vary widely.
func (p *patience) first() time.Duration {
	return min(max(4*time.Duration(p.recent.Load()), tryFirst), maxPatience)
}

// after returns the limit of the try that follows one with the given limit.
func (p *patience) after(limit time.Duration) time.Duration {
	return min(2*limit, max(2*p.first(), tryTimeout), maxPatience)
}

// answered notes how long an answer took. Of two calls at once either may count.
func (p *patience) answered(took time.Duration) {
	p.recent.Store(max(int64(took), p.recent.Load()/8*7))
}
