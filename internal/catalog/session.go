package catalog

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/clock"
	"github.com/atollstore/atoll/internal/base/retry"
)

// Session is a process's life in the catalog: a lease, renewed while the
// process runs, on which hang the process's record, the nodes it serves and the
// offices it was elected to. Who owns a medium is decided by its epoch; the
// session says only whether the owner can still be alive.
//
// It is valid for a while after each renewal. When the catalog does not answer in
// time it is suspended, and goes on as if nothing had been when the lease is then
// renewed after all: nobody can have taken anything over. It is lost when the
// catalog says that the lease has ended, and then it never comes back; open another
// one. Its methods may be called concurrently.
type Session struct {
	c       *client
	proc    Process
	lease   LeaseID
	gen     int64                      // gen is the catalog's generation at the opening.
	renewed atomic.Pointer[clock.Mark] // The last renewal that succeeded began then. It is nil after the end.
	heard   atomic.Pointer[clock.Mark] // The catalog last confirmed the process's record then, however late.
	lost    chan struct{}
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	writes  chan struct{} // room for one: whoever changes the process's record
	wake    chan struct{} // wake wakes deleteLeftovers.
	mu      struct {
		sync.Mutex          // held for memory work only
		leftovers  []string // These keys under the lease are yet to be deleted.
		lost       bool
		renewed    chan struct{}               // closed at the next renewal; nil: nobody waits
		proc       Process                     // as recorded last
		serves     map[atoll.NodeID]int64      // revision of the registration
		reports    map[atoll.NodeID]sentReport // last written
	}
}

// OpenSession records the process under a new lease. With a zero ID one is
// drawn: an ID belongs to one session, not to a machine. ErrBusy when the ID is
// in use. ctx bounds the opening only.
func (c *Sessions) OpenSession(ctx context.Context, p Process) (*Session, error) {
	for try := 1; ; try++ {
		s, err := c.openSession(ctx, p)
		// On a stalled disk the lease can expire before the record is written.
		if !errors.Is(err, atoll.ErrNotExist) || try == 3 {
			return s, err
		}
	}
}

func (c *Sessions) openSession(ctx context.Context, p Process) (*Session, error) {
	ctx, done := bound(ctx)
	defer done()
	if p.ID.IsZero() {
		p.ID = c.newUUID()
	}
	if p.PID == 0 {
		p.PID = os.Getpid()
	}
	if p.Started.IsZero() {
		p.Started = now()
	}
	s := &Session{c: c.client, proc: p, lost: make(chan struct{}), writes: make(chan struct{}, 1), wake: make(chan struct{}, 1)}
	s.mu.serves = make(map[atoll.NodeID]int64)
	s.mu.reports = make(map[atoll.NodeID]sentReport)
	s.mu.proc = p
	var err error
	if s.lease, err = s.grant(ctx); err != nil {
		return nil, fmt.Errorf("open session of process %v: %w", p.ID, err)
	}
	w := c.mark()
	res, ok, err := c.commitNow(ctx, w, Txn{
		If:   []Cmp{{Key: processKey(p.ID)}},
		Then: []Op{{Key: processKey(p.ID), Value: encode(w, p), Lease: s.lease}},
		Read: []string{processKey(p.ID), keyGeneration},
	})
	if err == nil && !ok {
		err = fmt.Errorf("the id is in use: %w", atoll.ErrBusy)
	}
	if err == nil {
		err = c.awaitGeneration(ctx, res.Got[1])
	}
	if err == nil && res.Got[1].Mod != 0 {
		err = decode(res.Got[1], &s.gen)
	}
	if err != nil {
		_ = c.kv.Revoke(ctx, s.lease) // it ends by itself otherwise
		return nil, fmt.Errorf("open session of process %v: %w", p.ID, err)
	}
	s.heard.Store(new(c.clock.Mark()))
	running, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.wg.Go(func() { s.renew(running) })
	s.wg.Go(func() { s.deleteLeftovers(running) })
	c.await(ctx, res.Rev)
	return s, nil
}

// grant makes the lease. One whose answer was lost ends by itself.
func (s *Session) grant(ctx context.Context) (LeaseID, error) {
	for backoff := retry.NewBackoff(retryWait, retryMax); ; {
		try, done := context.WithTimeout(ctx, tryTimeout)
		start := s.c.clock.Mark()
		id, err := s.c.kv.Grant(try, atoll.LeaseTTL)
		done()
		if err == nil {
			s.renewed.Store(&start)
			return id, nil
		}
		// A NOSPACE alarm is cleared within seconds.
		if definite(err) && !errors.Is(err, atoll.ErrNoSpace) || backoff.Wait(ctx) != nil {
			return 0, err
		}
	}
}

// ID returns the process's identity, which owns media.
func (s *Session) ID() atoll.UUID { return s.proc.ID }

// Process returns the process's record.
func (s *Session) Process() Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.proc
}

// SetRoles records that the process does something else from now on. ErrFenced
// if the session has ended.
func (s *Session) SetRoles(ctx context.Context, roles []string) error {
	return s.record(ctx, func(p *Process) { p.Roles = roles })
}

// SetDuty records what the process has to do. ErrFenced if the session has ended.
func (s *Session) SetDuty(ctx context.Context, d Duty) error {
	return s.record(ctx, func(p *Process) { p.Duty = d })
}

// record changes the process's record.
func (s *Session) record(ctx context.Context, change func(*Process)) error {
	ctx, done := bound(ctx)
	defer done()
	select {
	case s.writes <- struct{}{}:
		defer func() { <-s.writes }()
	case <-ctx.Done():
		return fmt.Errorf("record process %v: %w", s.proc.ID, atoll.ErrTimeout)
	}
	p := s.Process()
	change(&p)
	w := s.c.mark()
	res, ok, err := s.c.commitNow(ctx, w, Txn{
		If:   []Cmp{s.alive()},
		Then: []Op{{Key: processKey(p.ID), Value: encode(w, p), Lease: s.lease}},
		Read: []string{processKey(p.ID)},
	})
	if err == nil && !ok {
		err = s.gone()
	}
	if err != nil {
		return fmt.Errorf("record process %v: %w", p.ID, err)
	}
	s.mu.Lock()
	s.mu.proc = p
	s.mu.Unlock()
	s.c.await(ctx, res.Rev)
	return nil
}

// Valid reports whether the process may still act as the owner of what it
// acquired: less than atoll.LeaseUse has passed since the start of the last
// renewal that succeeded, by every clock of the machine. A process that was stopped or suspended and
// goes on finds it false at once. It is cheap; ask after a read and before an
// acknowledgement.
func (s *Session) Valid() bool { return s.SinceRenewal() < atoll.LeaseUse }

// SinceRenewal returns the time since the start of the last renewal that succeeded. For a session that has ended, it
// exceeds atoll.LeaseUse.
func (s *Session) SinceRenewal() time.Duration {
	if start := s.renewed.Load(); start != nil {
		return s.c.clock.Since(*start)
	}
	return atoll.LeaseTTL
}

// Await waits until the session is valid. ErrFenced when it is lost; when ctx ends,
// or after atoll.RequestTimeout, ErrUnavailable, and it is not known yet which.
func (s *Session) Await(ctx context.Context) error {
	ctx, done := bound(ctx)
	defer done()
	for !s.Valid() {
		s.mu.Lock()
		if s.mu.renewed == nil {
			s.mu.renewed = make(chan struct{})
		}
		renewed := s.mu.renewed
		s.mu.Unlock()
		if s.Valid() { // renewed since
			return nil
		}
		select {
		case <-renewed:
		case <-s.lost:
			return s.gone()
		case <-ctx.Done():
			return fmt.Errorf("the catalog does not answer whether the lease of process %v still holds: %w", s.proc.ID, atoll.ErrUnavailable)
		}
	}
	return nil
}

// Lost returns a channel that closes when the session has ended: the catalog knows
// its lease no more, or it was closed.
func (s *Session) Lost() <-chan struct{} { return s.lost }

// Ended reports whether Lost is closed.
func (s *Session) Ended() bool {
	select {
	case <-s.lost:
		return true
	default:
		return false
	}
}

// Close ends the session and revokes its lease, so that others need not wait
// for it. When it returns an error the lease ends by itself. The caller has
// stopped acting as an owner before.
func (s *Session) Close(ctx context.Context) error {
	s.cancel()
	s.wg.Wait()
	s.end()
	ctx, done := context.WithTimeout(ctx, atoll.LeaseTTL)
	defer done()
	if err := s.c.kv.Revoke(ctx, s.lease); err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("close session of process %v: %w", s.proc.ID, err)
	}
	return nil
}

// end makes the session lost, for ever.
func (s *Session) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.lost {
		s.mu.lost = true
		s.renewed.Store(nil)
		s.c.ends.add(processKey(s.proc.ID), time.Now(), true)
		close(s.lost)
	}
}

// alive is the condition that the session's lease has not ended.
func (s *Session) alive() Cmp { return Cmp{Key: processKey(s.proc.ID), Kind: IfExists} }

// gone is the error of a session that has ended.
func (s *Session) gone() error {
	return fmt.Errorf("the session of process %v has ended: %w", s.proc.ID, atoll.ErrFenced)
}

// EndSession ends the session of a process that is known to be dead, so that
// nobody need wait for its lease: the caller holds a lock that the process held
// for its whole life. A session that has ended is no error.
func (c *Sessions) EndSession(ctx context.Context, id atoll.UUID) error {
	ctx, done := bound(ctx)
	defer done()
	c.ends.add(processKey(id), time.Now(), true)
	got, err := c.read(ctx, processKey(id))
	if err == nil && got[0].Lease != 0 {
		err = c.revoke(ctx, got[0].Lease)
	}
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("end session of process %v: %w", id, err)
	}
	return nil
}

// revoke ends a lease, asking again while the store does not answer.
func (c *Sessions) revoke(ctx context.Context, id LeaseID) error {
	for backoff := retry.NewBackoff(retryWait, retryMax); ; {
		try, done := context.WithTimeout(ctx, tryTimeout)
		err := c.kv.Revoke(try, id)
		done()
		if err == nil || definite(err) || backoff.Wait(ctx) != nil {
			return err
		}
	}
}
