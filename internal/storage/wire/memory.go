package wire

import (
	"math"

	"github.com/atollstore/atoll/internal/base/budget"
)

// defaultMemory is what a server without a budget may hold of parts.
const defaultMemory = 80 << 20

// stripeMemory is what a stripe holds in its reader and in TLS. Its pieces count with their requests.
const stripeMemory = readBuffer + 128<<10

// allowance is a fraction of a share of the server's memory. Nothing waits for it, so servers that forward to each other
// cannot deadlock (L8). Its methods may be called concurrently.
type allowance struct {
	share   *budget.Share
	part    *budget.Part
	percent int64
}

// divideMemory keeps the parts without an EXPECT, which may be useless, from displacing those to forward.
func divideMemory(share *budget.Share) (forwarding, unexpected *allowance) {
	return &allowance{share, share.Join(nil), 80}, &allowance{share, share.Join(nil), 20}
}

// stripeAllowance returns half of a share, for the stripes that a server dials or for those that it accepts. Without a
// share, they have no limit.
func stripeAllowance(share *budget.Share) *allowance {
	if share == nil {
		share = budget.NewShare(budget.Stripes, math.MaxInt64/100)
	}
	return &allowance{share, share.Join(nil), 50}
}

// take counts bytes if they fit, and reports whether they do.
func (a *allowance) take(bytes int) bool {
	a.part.Add(int64(bytes))
	fits := a.part.Used() <= a.share.Limit()*a.percent/100
	if !fits {
		a.release(bytes)
	}
	return fits
}

func (a *allowance) release(bytes int) { a.part.Add(-int64(bytes)) }
