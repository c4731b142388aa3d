package volume

import (
	"context"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
)

// Who makes one long read after the other, as a download does, leaves the disks idle while
// the bytes are passed on. So the next ones are read meanwhile. They do not go through the
// cache, where they would push out what is in use. A reader with several requests under way
// keeps the disks busy by itself, and is spared the copy.

const (
	stretchLead  = 3               // stretches before one reader
	stretchMost  = 8               // of a volume
	stretchRun   = 16              // pages; shorter runs are left to the reader, who reads them side by side
	stretchDeep  = 32              // long reads without help after two were under way at once
	stretchKept  = time.Second     // for a reader that may never come
	stretchPause = stretchKept / 4 // who takes longer for a stretch would come too late
)

// stretch is up to readChunk pages that are read before a long read asks for them. Like the
// cache it knows blocks by their place in the log, so it can never be out of date.
type stretch struct {
	pageRange
	buf    *host.Buffer
	locs   [readChunk]atoll.Location // of what is in buf, else 0
	ready  chan struct{}             // closed when buf and locs are filled
	passed chan struct{}             // takes a token when the last page was asked for
}

// lead returns the pages to read ahead of a long read that ends where the stream is now.
func (s *aheadStream) lead(r pageRange, end pageNo, room int, now time.Time) pageRange {
	slow := now.Sub(s.last) > stretchPause*time.Duration(min(r.to-r.from, readChunk))/readChunk
	s.last = now
	if s.hits < 2 || slow {
		return pageRange{}
	}
	from := s.upTo
	for ; room > 0 && s.upTo < end && s.upTo+readChunk <= r.to+pageNo(min(s.hits-1, stretchLead))*readChunk; room-- {
		s.upTo = min(s.upTo+readChunk, end)
	}
	return pageRange{from, s.upTo}
}

// startStretches begins to read r. v.ahead.mu is held.
func (v *Volume) startStretches(r pageRange) {
	a := &v.ahead
	for p := r.from; p < r.to; p += readChunk {
		claim := v.opts.Memory.Share(budget.ReadAhead).Claim()
		if !claim.Try(readChunk * atoll.BlockSize) {
			return // the reader reads the rest itself
		}
		s := &stretch{pageRange: pageRange{p, min(p+readChunk, r.to)}, buf: host.Alloc(readChunk * atoll.BlockSize),
			ready: make(chan struct{}), passed: make(chan struct{}, 1)}
		a.stretches = append(a.stretches, s)
		v.wg.Go(func() {
			defer claim.Release()
			v.readStretch(v.ctx, s)
			close(s.ready)
			select {
			case <-s.passed:
			case <-time.After(stretchKept):
			case <-v.ctx.Done():
			}
			a.mu.Lock()
			defer a.mu.Unlock()
			a.stretches = slices.DeleteFunc(a.stretches, func(o *stretch) bool { return o == s })
			s.buf.Release()
		})
	}
}

// readStretch fills s as far as it can. A reader that needs the rest will see the error.
func (v *Volume) readStretch(ctx context.Context, s *stretch) {
	locs := s.locs[:s.to-s.from]
	if v.pages.lookup(ctx, s.from, locs) != nil {
		clear(locs)
		return
	}
	if v.gatherAhead(ctx, s.from, s.buf.Bytes(), locs) {
		return
	}
	for i, j := 0, 0; i < len(locs); i = j {
		for j = i + 1; j < len(locs) && locs[i] != 0 && follows(locs[j-1], locs[j]); {
			j++
		}
		dst := s.buf.Bytes()[i*atoll.BlockSize : j*atoll.BlockSize]
		if j-i < stretchRun || v.cache.has(v.key(locs[i])) || v.readLog(ctx, s.from+pageNo(i), dst, locs[i:j]) != nil {
			clear(locs[i:j])
			continue
		}
		v.stats.ahead.Add(int64(j - i))
	}
}

// copyTo copies what stretches have of the pages from p on, which lie at locs, and adds them
// to done. It waits for those that are being read.
func (a *readAhead) copyTo(ctx context.Context, p pageNo, dst []byte, locs []atoll.Location, done *pageSet) {
	end := p + pageNo(len(locs))
	list := make([]*stretch, 0, stretchMost)
	a.mu.Lock()
	for _, s := range a.stretches {
		if s.from < end && p < s.to {
			s.buf.Retain()
			list = append(list, s)
		}
	}
	a.mu.Unlock()
	for _, s := range list {
		select {
		case <-s.ready:
			s.copyTo(p, dst, locs, done)
		case <-ctx.Done(): // which the read of the log will find too
		}
		s.buf.Release()
	}
}

func (s *stretch) copyTo(p pageNo, dst []byte, locs []atoll.Location, done *pageSet) {
	end := p + pageNo(len(locs))
	for q := max(p, s.from); q < min(end, s.to); q++ {
		i, k := int(q-p), int(q-s.from)
		if !done.has(i) && locs[i] != 0 && locs[i] == s.locs[k] {
			copy(dst[i*atoll.BlockSize:][:atoll.BlockSize], s.buf.Bytes()[k*atoll.BlockSize:])
			done.add(i)
		}
	}
	if end >= s.to {
		select {
		case s.passed <- struct{}{}:
		default:
		}
	}
}
