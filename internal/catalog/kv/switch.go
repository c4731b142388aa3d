package kv

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Switch is a KV behind which another one can take the place of the present one
// while it is in use: both lead to the same store, by another way. A server that
// becomes a member of the store, or is none any more, changes its way so.
type Switch struct {
	mu struct {
		sync.Mutex // held for memory work only
		way        *way
		held       chan struct{} // while calls wait for another way; closed with it
	}
}

// way is a KV and who is on it.
type way struct {
	kv    KV
	calls sync.WaitGroup
	left  context.Context // ends when another way is taken
	leave context.CancelFunc
}

func newWay(kv KV) *way {
	w := &way{kv: kv}
	w.left, w.leave = context.WithCancel(context.Background())
	return w
}

var _ KV = (*Switch)(nil)

// NewSwitch returns a Switch that leads to kv.
func NewSwitch(kv KV) *Switch {
	s := &Switch{}
	s.mu.way = newWay(kv)
	return s
}

// Use has every call from now on go to kv, ends the watches of the KV before,
// and waits for its calls, all of which have deadlines. The caller then closes that
// one.
func (s *Switch) Use(kv KV) { s.replace(kv).calls.Wait() }

// Redirect is Use without the wait, for leaving a KV that does not answer.
func (s *Switch) Redirect(kv KV) { s.replace(kv) }

func (s *Switch) replace(kv KV) *way {
	next := newWay(kv)
	s.mu.Lock()
	old, held := s.mu.way, s.mu.held
	s.mu.way, s.mu.held = next, nil
	s.mu.Unlock()
	old.leave()
	if held != nil {
		close(held)
	}
	return old
}

// Hold has calls wait until Use gives them another way, or their contexts end, and
// returns when those before have their answers. Use must follow soon.
func (s *Switch) Hold() {
	s.mu.Lock()
	old := s.mu.way
	if s.mu.held == nil {
		s.mu.held = make(chan struct{})
	}
	s.mu.Unlock()
	old.calls.Wait()
}

// enter returns the way to take; its calls are done when the caller has its
// answer.
func (s *Switch) enter(ctx context.Context) (*way, error) {
	for {
		s.mu.Lock()
		w, held := s.mu.way, s.mu.held
		if held == nil {
			w.calls.Add(1)
		}
		s.mu.Unlock()
		if held == nil {
			return w, nil
		}
		select {
		case <-held:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for a way to the store: %w: %w", ctx.Err(), atoll.ErrUnavailable)
		}
	}
}

// Get implements KV.
func (s *Switch) Get(ctx context.Context, key string) (KeyValue, error) {
	w, err := s.enter(ctx)
	if err != nil {
		return KeyValue{}, err
	}
	defer w.calls.Done()
	return w.kv.Get(ctx, key)
}

// Range implements KV.
func (s *Switch) Range(ctx context.Context, prefix, after string, limit int) ([]KeyValue, int64, error) {
	w, err := s.enter(ctx)
	if err != nil {
		return nil, 0, err
	}
	defer w.calls.Done()
	return w.kv.Range(ctx, prefix, after, limit)
}

// Txn implements KV.
func (s *Switch) Txn(ctx context.Context, t Txn) (TxnResult, error) {
	w, err := s.enter(ctx)
	if err != nil {
		return TxnResult{}, err
	}
	defer w.calls.Done()
	return w.kv.Txn(ctx, t)
}

// Grant implements KV.
func (s *Switch) Grant(ctx context.Context, ttl time.Duration) (LeaseID, error) {
	w, err := s.enter(ctx)
	if err != nil {
		return 0, err
	}
	defer w.calls.Done()
	return w.kv.Grant(ctx, ttl)
}

// KeepAlive implements KV. A renewal that is waiting when the KV is replaced is repeated at
// the new one.
func (s *Switch) KeepAlive(ctx context.Context, id LeaseID) error {
	for {
		w, err := s.enter(ctx)
		if err != nil {
			return err
		}
		try, cancel := context.WithCancel(ctx)
		unhook := context.AfterFunc(w.left, cancel)
		err = w.kv.KeepAlive(try, id)
		unhook()
		cancel()
		w.calls.Done()
		if err == nil || w.left.Err() == nil || ctx.Err() != nil {
			return err
		}
	}
}

// Revoke implements KV.
func (s *Switch) Revoke(ctx context.Context, id LeaseID) error {
	w, err := s.enter(ctx)
	if err != nil {
		return err
	}
	defer w.calls.Done()
	return w.kv.Revoke(ctx, id)
}

// Watch implements KV.
func (s *Switch) Watch(ctx context.Context, prefix string, rev int64) <-chan WatchBatch {
	w, err := s.enter(ctx)
	out := make(chan WatchBatch)
	if err != nil {
		close(out) // ctx has ended
		return out
	}
	defer w.calls.Done()
	watching, stop := context.WithCancel(ctx)
	unhook := context.AfterFunc(w.left, stop) // Opening a watch waits for the member.
	in := w.kv.Watch(watching, prefix, rev)
	unhook()
	go func() { // ends with in, which ends with ctx
		defer close(out)
		defer func() {
			stop()
			for range in {
			}
		}()
		for {
			var b WatchBatch
			ok := true
			select {
			case b, ok = <-in:
			case <-w.left.Done():
			}
			if w.left.Err() != nil {
				b = WatchBatch{Err: fmt.Errorf("watch: switched to another etcd connection: %w", atoll.ErrUnreachable)}
			} else if !ok {
				return
			}
			select {
			case out <- b:
			case <-ctx.Done():
				return
			}
			if b.Err != nil {
				return
			}
		}
	}()
	return out
}
