package volume

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
)

const (
	aheadStreams = 8   // sequential readers followed at once
	aheadMin     = 32  // pages of the first window
	aheadMax     = 512 // pages of the largest window
	aheadBusy    = 4   // windows being read at once
	aheadBig     = 64  // pages of a long read, see stretch.go
	aheadPiece   = 256 // pages read at once
)

// readAhead follows sequential readers and says what they will want next.
type readAhead struct {
	long atomic.Int32 // long reads under way

	mu        sync.Mutex // guards the fields below
	streams   [aheadStreams]aheadStream
	clock     uint64
	busy      int
	deep      int // long reads to come that are taken to have company
	stretches []*stretch
}

// aheadStream is one reader: it was last at next, pages up to upTo were asked
// for ahead of it.
type aheadStream struct {
	next, upTo pageNo
	window     pageNo
	hits       int
	used       uint64
	last       time.Time // of its last long read
}

// follow notes a read and returns its stream.
func (a *readAhead) follow(r pageRange) *aheadStream {
	a.clock++
	oldest := &a.streams[0]
	for i := range a.streams {
		s := &a.streams[i]
		if s.used > 0 && s.next == r.from {
			s.next, s.upTo, s.used = r.to, max(s.upTo, r.to), a.clock
			s.hits++
			return s
		}
		if s.used < oldest.used {
			oldest = s
		}
	}
	*oldest = aheadStream{next: r.to, upTo: r.to, window: aheadMin, used: a.clock}
	return oldest
}

// advance returns the pages to read ahead of a short read, none if empty.
func (s *aheadStream) advance(end pageNo) pageRange {
	if s.hits < 2 || s.upTo > s.next+s.window/2 {
		return pageRange{}
	}
	from, to := s.upTo, min(s.upTo+s.window, end)
	if from >= to {
		return pageRange{}
	}
	s.upTo = to
	s.window = min(2*s.window, aheadMax)
	return pageRange{from, to}
}

// readOn lets the reader of r be helped.
func (v *Volume) readOn(r pageRange) {
	if v.cache == nil {
		return
	}
	a := &v.ahead
	a.mu.Lock()
	defer a.mu.Unlock()
	if v.closed.Load() {
		return
	}
	s, end := a.follow(r), pageNo(v.size.Load()/atoll.BlockSize)
	if r.long() {
		room := 0
		switch {
		case a.long.Load() > 1:
			a.deep = stretchDeep
		case a.deep > 0:
			a.deep--
		default:
			room = stretchMost - len(a.stretches)
		}
		v.startStretches(s.lead(r, end, room, time.Now()))
	} else if next := s.advance(end); next.from < next.to && a.busy < aheadBusy {
		claim := v.opts.Memory.Share(budget.ReadAhead).Claim()
		if !claim.Try(int64(min(next.to-next.from, aheadPiece)) * atoll.BlockSize) {
			return
		}
		a.busy++
		v.wg.Go(func() {
			defer claim.Release()
			_ = v.prefetch(v.ctx, next) // a reader that needs it will see the error
			a.mu.Lock()
			a.busy--
			a.mu.Unlock()
		})
	}
}

// long reports whether a read of r goes past the cache.
func (r pageRange) long() bool { return r.to-r.from >= aheadBig }

// Prefetch reads a range into the cache, no more than a quarter of what the
// cache holds. It is a hint: a block that cannot be read is no error.
func (v *Volume) Prefetch(ctx context.Context, off, n int64) error {
	if err := v.check("prefetch", off, n, false); err != nil {
		return err
	}
	if v.cache == nil || n == 0 {
		return nil
	}
	_ = v.prefetch(ctx, span(off, min(n, v.cache.Bytes()/4)))
	return v.serving(ctx, "prefetch")
}

// prefetch reads the pages of r that are neither holes nor cached.
func (v *Volume) prefetch(ctx context.Context, r pageRange) error {
	var locs [aheadPiece]atoll.Location
	for p := r.from; p < r.to; {
		n := min(int(r.to-p), aheadPiece)
		if err := v.pages.lookup(ctx, p, locs[:n]); err != nil {
			return err
		}
		gathered := v.prefetchGathered(ctx, p, locs[:n])
		for i := 0; i < n && !gathered; {
			j := i
			for j < n && locs[j] != 0 && (j == i || follows(locs[j-1], locs[j])) && !v.cache.has(v.key(locs[j])) {
				j++
			}
			if j == i {
				i++
				continue
			}
			if err := v.prefetchRun(ctx, p+pageNo(i), locs[i:j]); err != nil {
				return err
			}
			i = j
		}
		p += pageNo(n)
	}
	return nil
}

// prefetchGathered reads pages into the cache by gatherAhead, and reports success.
func (v *Volume) prefetchGathered(ctx context.Context, p pageNo, locs []atoll.Location) bool {
	buf := host.Alloc(len(locs) * atoll.BlockSize)
	defer buf.Release()
	if !v.gatherAhead(ctx, p, buf.Bytes(), locs) {
		return false
	}
	for i, loc := range locs {
		if loc != 0 {
			v.cache.add(v.key(loc), buf.Bytes()[i*atoll.BlockSize:][:atoll.BlockSize], true)
		}
	}
	return true
}

func (v *Volume) prefetchRun(ctx context.Context, p pageNo, locs []atoll.Location) error {
	buf := host.Alloc(len(locs) * atoll.BlockSize)
	defer buf.Release()
	mem := buf.Bytes()
	if err := v.readLog(ctx, p, mem, locs); err != nil {
		return err
	}
	for i, loc := range locs {
		v.cache.add(v.key(loc), mem[i*atoll.BlockSize:][:atoll.BlockSize], true)
	}
	v.stats.ahead.Add(int64(len(locs)))
	return nil
}
