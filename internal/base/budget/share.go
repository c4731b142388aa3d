package budget

import (
	"math"
	"sync"
	"sync/atomic"
)

// Share is the memory for one purpose. Its methods may be called concurrently.
type Share struct {
	name    Name
	kind    kind
	ceiling int64
	limit   atomic.Int64 // limit is the ceiling, or less while memory is short.
	used    atomic.Int64 // used counts the bytes held by claims and parts.
	users   atomic.Int64 // users counts the parts.

	// The share signals the pool on grew when used exceeds mark.
	mark atomic.Int64
	grew chan<- struct{}

	waits, refusals atomic.Int64

	mu struct {
		sync.Mutex        // The lock is never held across I/O.
		overdraft  *Claim // Only this claim may exceed the limit (B1).
		waiters    []*waiter
		parts      map[*Part]struct{}
		cache      Cache
		evict      []func()
	}
}

// Cache is a cache that counts its own memory.
type Cache interface {
	// Used returns how many bytes it holds.
	Used() int64
	// Resize sets how many it may hold, and drops the excess. It is called every second or so.
	Resize(bytes int64)
}

// NewShare returns a share of a fixed size that belongs to no pool.
func NewShare(name Name, bytes int64) *Share {
	s := &Share{name: name, ceiling: bytes}
	s.limit.Store(bytes)
	s.mark.Store(math.MaxInt64)
	s.mu.parts = map[*Part]struct{}{}
	return s
}

// NewCacheShare is NewShare for a cache, whose owner may Resize it.
func NewCacheShare(name Name, bytes int64) *Share {
	s := NewShare(name, bytes)
	s.kind = cache
	return s
}

// Limit returns how many bytes may be used now.
func (s *Share) Limit() int64 {
	if s == nil {
		return math.MaxInt64 / 4
	}
	return s.limit.Load()
}

// Ceiling returns the upper bound of Limit.
func (s *Share) Ceiling() int64 { return s.ceiling }

// Used returns how many bytes are used.
func (s *Share) Used() int64 {
	if s == nil {
		return 0
	}
	if s.kind == cache {
		if c := s.cache(); c != nil {
			return c.Used()
		}
	}
	return s.used.Load()
}

// Users returns how many parts the share has.
func (s *Share) Users() int64 { return s.users.Load() }

// SetCache gives a cache's share to c, which the pool resizes from then on.
func (s *Share) SetCache(c Cache) {
	s.mu.Lock()
	s.mu.cache = c
	s.mu.Unlock()
	c.Resize(s.Limit())
}

func (s *Share) cache() Cache {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.cache
}

// Resize sets the limit of a cache's share, and has its users drop the excess.
func (s *Share) Resize(bytes int64) {
	s.limit.Store(bytes)
	if c := s.cache(); c != nil {
		c.Resize(bytes)
		return
	}
	if s.used.Load() <= bytes {
		return
	}
	var over []*Part
	s.mu.Lock()
	for p := range s.mu.parts {
		if p.trim != nil && p.Used() > p.Limit() {
			over = append(over, p)
		}
	}
	s.mu.Unlock()
	for _, p := range over {
		p.trim()
	}
}

func (s *Share) add(n int64) {
	if s.used.Add(n) > s.mark.Load() && n > 0 {
		s.mark.Store(math.MaxInt64)
		select {
		case s.grew <- struct{}{}:
		default:
		}
	}
}

// Part is what one user, such as a medium, has of a share. It never waits: the user keeps to
// Limit by dropping or writing out what it holds. Its methods may be called concurrently.
type Part struct {
	share *Share
	own   atomic.Int64
	trim  func()
}

// Join adds a user. trim, which may be nil, is called when the user holds more than its limit
// of a cache's share, possibly just after Leave.
func (s *Share) Join(trim func()) *Part {
	p := &Part{share: s, trim: trim}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.parts[p] = struct{}{}
	s.users.Store(int64(len(s.mu.parts)))
	return p
}

// left is the value of Part.own after Leave. It is far from any real count, so late changes are ignored.
const left = math.MinInt64 / 2

// Leave removes the part from its share and releases its memory. It is idempotent.
func (p *Part) Leave() {
	s := p.share
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.mu.parts[p]; ok {
		delete(s.mu.parts, p)
		s.users.Store(int64(len(s.mu.parts)))
		s.add(-p.own.Swap(left))
	}
}

// Add notes that n more bytes are held, or fewer if n is negative.
func (p *Part) Add(n int64) {
	if p.own.Add(n) > left/2 {
		p.share.add(n)
	}
}

// Set notes that n bytes are held. Unlike Add, one goroutine at a time may call it.
func (p *Part) Set(n int64) {
	if old := p.own.Load(); old != n && old > left/2 {
		p.Add(n - old)
	}
}

// Used returns how many bytes are held.
func (p *Part) Used() int64 { return max(p.own.Load(), 0) }

// Limit returns how many bytes the part may hold now: what the other parts leave, but at least an equal part.
// Buffers cannot be dropped when new users join, so only half of a buffer share is lent in this way.
func (p *Part) Limit() int64 {
	s := p.share
	limit := s.limit.Load()
	lent := limit
	if s.kind != cache {
		lent /= 2
	}
	return max(lent-(s.used.Load()-p.Used()), limit/max(s.users.Load(), 1))
}
