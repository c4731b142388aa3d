package mimei

import (
	"cmp"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/cluster/auth"
)

const (
	// callTimeout bounds a call.
	callTimeout = 2 * time.Minute
	// slowTimeout bounds those that read or write whole media.
	slowTimeout = 6 * time.Hour
	// followPeriod is how often media of other clusters are fetched again.
	followPeriod = time.Hour
	// maxSessions bounds all sessions, maxOwn those of a user and those of all guests
	// together, maxHandles the handles of a session and those of all guests together.
	maxSessions = 100_000
	maxOwn      = 10_000
	maxHandles  = 10_000
)

// Options are what a service is made of.
type Options struct {
	Backend Backend
	Events  Events // Events may be nil.
	// Idle is how long sessions and handles stay without a call; an hour if 0.
	Idle time.Duration
	// Memory bounds the bytes of all requests and replies together; 128 MiB if nil.
	Memory *budget.Share
	// AnonymousMemory is for large requests that show no user's session; Memory if nil.
	AnonymousMemory *budget.Share
	// ListingMemory is for the entries that MFReaddir keeps between calls. If it is nil, they have a fixed limit.
	ListingMemory *budget.Share
	// MaxOpen bounds all sessions, and also all handles. It should be well above what guests may have. 0 is no bound.
	MaxOpen int
	// AnyLocked reports whether Backend.Lock has locked a medium that is open here. If no
	// server has the sessions then, this one takes them to recover the import. It may be nil.
	AnyLocked func() bool
	// OtherHome reports whether another server is known to have the sessions. It may be nil.
	OtherHome func(context.Context) bool
	// Hold is auth.Service.Hold. If it is nil, no session ends with its user's access.
	Hold func(right auth.Right, end func()) (release func())
	// Clock says when unused files may be deleted. Nil stands for the machine's.
	Clock *clock.Clock
	Log   *slog.Logger
}

// Service answers the calls of MiMei. All methods may be called concurrently.
type Service struct {
	backend   Backend
	hold      func(auth.Right, func()) func()
	otherHome func(context.Context) bool
	events    Events
	idle      time.Duration
	clock     *clock.Clock
	log       *slog.Logger
	functions map[string]function
	memory    *budget.Share
	anonymous *budget.Share
	listings  *budget.Part
	maxOpen   int
	seal      cipher.AEAD // of tickets
	system    *seat       // the database with what is known of all media

	// keeping is taken by those who make references, and wholly by who deletes files.
	keeping *semaphore.Weighted
	// dropping is taken by those who delete versions, and wholly by who refers to one.
	dropping *semaphore.Weighted

	calls  sync.WaitGroup // those under way
	quit   chan struct{}
	wg     sync.WaitGroup
	cancel context.CancelFunc // of what runs by itself

	mu struct {
		sync.Mutex
		closed   bool
		guest    *session
		sessions map[string]*session
		byUser   map[string]map[string]*session // the same, by uid; "" has the guests
		handles  map[string]*handle
		ofGuests map[string]*handle   // those of them that may have to make room
		listers  map[*handle]struct{} // These handles keep unread entries.
		records  map[string]*record   // by mid; never changed in place
		spent    map[string]int64     // by uid: bytes written to temporary files that have a bound
		turns    map[string]*turn     // by mid, of those that somebody wants
		seed     []byte               // of the keys of users

		importing map[string]bool // by mid, of those that a running import has locked
	}
}

// Open starts a service. It makes nothing in the cluster before somebody calls.
func Open(o Options) *Service {
	s := &Service{backend: o.Backend, hold: o.Hold, idle: o.Idle, log: o.Log, quit: make(chan struct{}), keeping: semaphore.NewWeighted(allKeepers)}
	s.dropping = semaphore.NewWeighted(allKeepers)
	if s.idle == 0 {
		s.idle = time.Hour
	}
	s.memory = cmp.Or(o.Memory, budget.NewShare(budget.MiMei, defaultMemory))
	s.anonymous = cmp.Or(o.AnonymousMemory, s.memory)
	s.listings = cmp.Or(o.ListingMemory, budget.NewCacheShare(budget.MiMeiListings, defaultMemory)).Join(nil)
	s.maxOpen = cmp.Or(o.MaxOpen, math.MaxInt)
	s.clock = clock.OrMachine(o.Clock)
	s.seal = newSeal()
	s.events, s.otherHome = o.Events, o.OtherHome
	s.functions = functions(calls{s})
	s.system = newSeat(s.openSystem)
	s.mu.guest = &session{guest: true, handles: map[string]*handle{}}
	s.mu.sessions = map[string]*session{}
	s.mu.byUser = map[string]map[string]*session{}
	s.mu.handles = map[string]*handle{}
	s.mu.ofGuests = map[string]*handle{}
	s.mu.listers = map[*handle]struct{}{}
	s.mu.records = map[string]*record{}
	s.mu.spent = map[string]int64{}
	s.mu.turns = map[string]*turn{}
	s.mu.importing = map[string]bool{}
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.wg.Go(func() { s.tidy(ctx) })
	s.wg.Go(func() { s.follow(ctx, followPeriod) })
	s.wg.Go(func() { s.recoverImports(ctx, o.AnyLocked) })
	return s
}

// Close ends all sessions and waits for the calls under way.
func (s *Service) Close() error {
	s.mu.Lock()
	again := s.mu.closed
	s.mu.closed = true
	s.mu.Unlock()
	if again {
		return nil
	}
	close(s.quit)
	s.cancel()
	s.wg.Wait()
	s.calls.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	s.mu.Lock()
	all := make([]*handle, 0, len(s.mu.handles))
	for _, h := range s.mu.handles {
		all = append(all, h)
	}
	s.mu.Unlock()
	for _, h := range all {
		h.close(ctx)
	}
	s.system.leave()
	return nil
}

// enter counts a call, which ends with calls.Done.
func (s *Service) enter() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return convert(fmt.Errorf("the server is stopping: %w", atoll.ErrClosed))
	}
	s.calls.Add(1)
	return nil
}

// tidy ends what nobody has used for long.
func (s *Service) tidy(ctx context.Context) {
	t := time.NewTicker(max(s.idle/20, 10*time.Millisecond))
	defer t.Stop()
	hourly := time.NewTicker(time.Hour)
	defer hourly.Stop()
	origin, jumped := s.clock.Origin(), time.Time{}
	for {
		select {
		case <-s.quit:
			return
		case <-t.C:
			since, was := time.Now().Add(-s.idle), origin
			if origin = s.clock.Origin(); origin.Sub(was).Abs() > clock.MaxSkew {
				jumped = time.Now() // The times of use from before a jump say nothing.
			}
			if jumped.Before(since) {
				s.expire(ctx, since)
			}
		case <-hourly.C:
			if !s.Home() {
				continue // another server has the files
			}
			if _, err := s.clean(ctx, macGrace); err != nil && ctx.Err() == nil {
				s.log.Warn("unused files not deleted; retrying in an hour", "err", err)
			}
		}
	}
}

// expire ends the sessions and handles that were not used since a time.
func (s *Service) expire(ctx context.Context, since time.Time) {
	var old []*session
	var ended []*handle
	s.mu.Lock()
	for _, x := range s.mu.sessions {
		if x.used.Load() < since.UnixNano() {
			old = append(old, x)
		}
	}
	for _, h := range s.mu.handles {
		if h.used.Load() < since.UnixNano() && !h.trusted {
			ended = append(ended, h)
		}
	}
	s.mu.Unlock()
	for _, x := range old {
		s.endSession(ctx, x)
	}
	for _, h := range ended {
		s.endHandle(ctx, h)
	}
}

// newID draws the id of a session or handle: 40 hexadecimal digits.
func newID() string {
	var b [20]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}
