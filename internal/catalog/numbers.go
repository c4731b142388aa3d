package catalog

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A process reserves numbers in blocks. A block doubles when the one before lasted
// less than blockLife, so a burst of creates seldom touches the shared counter, and a
// quiet cluster keeps its numbers small.
const (
	minNumberBlock = 16
	maxNumberBlock = 4096
	blockLife      = time.Second
)

// numberPool holds the numbers that a process has reserved and not given out.
type numberPool struct {
	lock       chan struct{} // lock has capacity 1 and guards the fields below, also during a refill.
	next, left uint64
	block      uint64
	refilled   time.Time
}

// number allocates a small number that no entry of the tree had before. One caller at a time refills the
// pool; the others wait for it instead of racing for the counter.
func (c *Tree) number(ctx context.Context) (uint64, error) {
	p := &c.numbers
	select {
	case p.lock <- struct{}{}:
		defer func() { <-p.lock }()
	case <-ctx.Done():
		return 0, fmt.Errorf("draw a number: %w: %w", ctx.Err(), atoll.ErrTimeout)
	}
	if p.left == 0 {
		block := uint64(minNumberBlock)
		if time.Since(p.refilled) < blockLife {
			block = min(2*p.block, maxNumberBlock)
		}
		first, err := c.reserveNumbers(ctx, block)
		if err != nil {
			return 0, fmt.Errorf("draw a number: %w", err)
		}
		p.next, p.left, p.block, p.refilled = first, block, block, time.Now()
	}
	p.next, p.left = p.next+1, p.left-1
	return p.next - 1, nil
}

// reserveNumbers advances the shared counter by n and returns the first number of
// the block. It retries until ctx ends: each lost race is another process's success.
func (c *Tree) reserveNumbers(ctx context.Context, n uint64) (uint64, error) {
	got, err := c.read(ctx, keyLastEntry)
	if err != nil {
		return 0, err
	}
	for counter := got[0]; ; {
		var last uint64
		if err := decodeOptional(counter, &last); err != nil {
			return 0, err
		}
		res, err := c.putAt(ctx, keyLastEntry, counter.Mod, last+n)
		if err != errRaced {
			return last + 1, err
		}
		counter = res.Got[0]
	}
}
