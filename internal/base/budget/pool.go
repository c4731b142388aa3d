package budget

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// balanceEvery is how often caches are resized, and balanceSoon how often while they or
	// other shares grow quickly.
	balanceEvery = time.Second
	balanceSoon  = 50 * time.Millisecond
	// minCache is the lowest limit that the pool gives a cache.
	minCache = 1 << 20
	// exhaustedAfter is how long memory must be used up before Admit fails: a measurement may
	// still count a large request that has ended.
	exhaustedAfter = 2 * time.Second
)

// Pool is the memory of a server. Its methods may be called concurrently.
type Pool struct {
	memory, usable int64
	shares         []*Share // The shares are in the order of the table.
	grew           chan struct{}

	other     atomic.Int64 // other is the number of bytes that no share counts.
	helpers   atomic.Int64 // helpers is the number of bytes that helper processes use.
	exhausted atomic.Bool
	injected  atomic.Bool
	refusals  atomic.Int64

	// Only Run's goroutine uses the fields below.
	nextCycle uint64 // nextCycle is the first GC cycle that reflects the current cache sizes.
	cached    int64
	overSince time.Time // overSince is when memory for caches and requests ran out, or zero.
}

// New divides memory bytes among the shares. Caches have their upper bounds until Run resizes them.
func New(memory int64) *Pool {
	p := &Pool{memory: memory, usable: usable(memory), grew: make(chan struct{}, 1)}
	for _, row := range table() {
		of := p.usable
		if row.kind != cache {
			of = usable(max(memory, MinMemory))
		} else if memory < MinMemory {
			of = min(of, memory*5/8)
		}
		s := NewShare(row.name, of/100*row.percent)
		s.kind, s.grew = row.kind, p.grew
		p.shares = append(p.shares, s)
	}
	return p
}

// Share returns the named share, or nil if p is nil.
func (p *Pool) Share(name Name) *Share {
	if p == nil {
		return nil
	}
	i := slices.IndexFunc(p.shares, func(s *Share) bool { return s.name == name })
	atoll.Assert(i >= 0, "memory share %q is not in the table", name)
	return p.shares[i]
}

// Admit is asked before a medium is opened or a connection accepted. It fails with
// atoll.ErrUnavailable while those that are open leave no memory for caches and requests.
func (p *Pool) Admit() error {
	if p == nil || !p.exhausted.Load() && !p.injected.Load() {
		return nil
	}
	p.refusals.Add(1)
	return fmt.Errorf("open media and connections use all of the server's %d MiB of memory; close some, or raise --memory: %w", p.memory>>20, atoll.ErrUnavailable)
}

// CountHelper takes memory of a helper process or of the kernel from the budget, until the returned function is called.
func (p *Pool) CountHelper(bytes int64) (release func()) {
	if p == nil {
		return func() {}
	}
	p.helpers.Add(bytes)
	return func() { p.helpers.Add(-bytes) }
}

// InjectExhaustion makes Admit fail regardless of memory use while on is true. It is for fault tests.
func (p *Pool) InjectExhaustion(on bool) { p.injected.Store(on) }

// Run keeps the process within the budget until ctx ends: it sets the limit of the garbage
// collector and resizes the caches.
func (p *Pool) Run(ctx context.Context) {
	proc := newProcess(p.memory)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-p.grew:
		}
		if !p.overSince.IsZero() {
			proc.collect() // An idle process would not notice for minutes that memory was freed.
		}
		timer.Reset(p.balance(proc.measure(p.helpers.Load())))
	}
}

// usage is a measurement of the process's memory.
type usage struct {
	live    int64  // live is the size of the heap and stacks, as of the last collection.
	cycle   uint64 // cycle is the number of that collection.
	offHeap int64  // offHeap is the memory resident beside the heap and the huge pages, and in helper processes.
}

// balance resizes the caches, and returns when to do so again.
func (p *Pool) balance(u usage) time.Duration {
	var caches []*Share
	var used []int64
	var cached, drawn int64
	for _, s := range p.shares {
		n := s.Used()
		switch {
		case s.kind == cache:
			caches, used, cached = append(caches, s), append(used, n), cached+n
		case s.name == Memtables: // Memtables are allocated only as they fill, so they are measured.
		default:
			drawn += n
			s.mark.Store(n + p.usable/32)
		}
	}
	if u.cycle >= p.nextCycle {
		p.nextCycle = u.cycle + 1
		p.other.Store(max(u.live+u.offHeap-cached-drawn, 0))
		if p.memory < MinMemory || u.live+p.helpers.Load()-cached-drawn <= p.usable || p.oversized() {
			p.overSince = time.Time{}
		} else if p.overSince.IsZero() {
			p.overSince = time.Now()
		}
		p.exhausted.Store(!p.overSince.IsZero() && time.Since(p.overSince) >= exhaustedAfter)
	}
	p.squeeze()
	p.limitRemainder(drawn)
	free := max(p.usable-p.other.Load()-drawn, 0)
	after := int64(0)
	for i, s := range caches {
		limit, old := min(max(fairPart(free, used, i), minCache), s.ceiling), s.Limit()
		if limit > old && limit < min(old+p.usable/64, s.ceiling) { // A small increase would only be undone.
			limit = old
		}
		s.Resize(limit)
		after += s.Used()
	}
	if after < cached-p.usable/32 {
		p.nextCycle = u.cycle + 2 // A GC cycle in progress still counts what was dropped.
	}
	growth := after - p.cached
	p.cached = after
	if growth > p.usable/128 {
		return balanceSoon
	}
	return balanceEvery
}

// squeeze lowers the limits of requests and buffers, to no less than a quarter, when memory outside the
// shares leaves less than a quarter of the usable memory. Caches have little left to free by then.
func (p *Pool) squeeze() {
	const steps = 16
	step := min(max((p.usable-p.other.Load())*4*steps/p.usable, steps/4), steps)
	if p.memory < MinMemory || p.oversized() {
		step = steps
	}
	for _, s := range p.shares {
		if limit := s.ceiling * step / steps; s.kind <= buffers && s.name != Memtables && s.limit.Swap(limit) < limit {
			s.mu.Lock()
			s.wake()
			s.mu.Unlock()
		}
	}
}

// limitRemainder lets commands have what is left when the caches are empty, and at least a quarter of their share.
func (p *Pool) limitRemainder(drawn int64) {
	s := p.Share(Commands)
	limit := min(max(p.usable-p.other.Load()-drawn+s.Used(), s.ceiling/4), s.ceiling)
	if p.memory < MinMemory || p.oversized() {
		limit = s.ceiling
	}
	s.limit.Store(limit)
}

// oversized reports whether a request is under way that is far larger than its share. Its
// copies would be taken for memory that stays in use.
func (p *Pool) oversized() bool {
	return slices.ContainsFunc(p.shares, func(s *Share) bool { return s.kind == requests && s.Used() > 2*s.ceiling })
}

// fairPart returns how much of free cache i gets if it wants all and the others keep what they
// use, where none gets more than another that wants more (max-min fairness).
func fairPart(free int64, used []int64, i int) int64 {
	wants := slices.Clone(used)
	wants[i] = math.MaxInt64
	slices.Sort(wants)
	for k, want := range wants {
		if equal := free / int64(len(wants)-k); want >= equal {
			return equal
		}
		free -= want
	}
	return free
}
