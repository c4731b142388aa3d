package wire

import "github.com/atollstore/atoll/internal/base/budget"

// defaultMemory is what a server without a budget may hold of parts.
const defaultMemory = 80 << 20

// allowance is a fraction of the server's memory for parts. Nothing waits for it, so servers that forward to each other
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
