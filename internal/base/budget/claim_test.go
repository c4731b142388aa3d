package budget

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// hold returns a claim that must get n bytes without waiting.
func hold(t *testing.T, s *Share, n int64) *Claim {
	t.Helper()
	c := s.Claim()
	if !c.Try(n) {
		t.Fatalf("no %d bytes while %d of %d are used", n, s.Used(), s.Limit())
	}
	return &c
}

// await returns a claim that waits for n bytes, and where its result will be.
func await(ctx context.Context, s *Share, n int64) (*Claim, chan error) {
	c, done := s.Claim(), make(chan error, 1)
	go func() { done <- c.Wait(ctx, n) }()
	synctest.Wait()
	return &c, done
}

func TestClaimsWaitInOrderAndSmallOnesPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewShare(NBD, 100)
		within, over := hold(t, s, 80), hold(t, s, 1000)
		first, firstDone := await(t.Context(), s, 500)
		second, secondDone := await(t.Context(), s, 500)
		hold(t, s, 20).Release()
		if !over.Try(2000) {
			t.Error("the claim that exceeds the limit cannot grow")
		}
		within.Release()
		if synctest.Wait(); s.Waiting() != 2 {
			t.Fatalf("%d wait while the limit is exceeded, want 2", s.Waiting())
		}
		over.Release()
		if synctest.Wait(); len(firstDone) != 1 || len(secondDone) != 0 {
			t.Fatalf("granted: first %d, second %d", len(firstDone), len(secondDone))
		}
		first.Release()
		if err := errors.Join(<-firstDone, <-secondDone); err != nil {
			t.Fatal(err)
		}
		if second.Release(); s.Used() != 0 {
			t.Errorf("%d bytes were not given back", s.Used())
		}
	})
}

func TestWaitIsRefusedAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, evictions := NewShare(Redis, 2<<20), 0
		s.OnPressure(func() { evictions++ })
		c := hold(t, s, 1<<20)
		hold(t, s, 5<<20)
		begun := time.Now()
		err := c.Wait(t.Context(), 3<<20)
		if !errors.Is(err, atoll.ErrBusy) || !strings.Contains(err.Error(), "2 MiB of memory for redis") || time.Since(begun) != MaxWait {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
		if c.Held() != 1<<20 || s.Waiting() != 0 || s.refusals.Load() != 1 || evictions != int(MaxWait/time.Second) {
			t.Errorf("holds %d; %d wait, %d refusals, %d evictions", c.Held(), s.Waiting(), s.refusals.Load(), evictions)
		}
		ctx, cancel := context.WithCancel(t.Context())
		_, done := await(ctx, s, 3<<20)
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) || s.Used() != 6<<20 {
			t.Errorf("cancelled, with %d bytes used: %v", s.Used(), err)
		}
	})
}

// Requests that each need more than the share, and take it in steps, all finish (B1).
func TestGrowingClaimsFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, size = 100, 150
		s := NewShare(MiMei, limit)
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				c := s.Claim()
				defer c.Release()
				for n := int64(10); n <= size; n += 10 {
					if err := c.Wait(t.Context(), n); err != nil || s.Used() > limit+size {
						t.Errorf("%d bytes are used: %v", s.Used(), err)
						return
					}
					time.Sleep(time.Millisecond)
				}
			})
		}
		wg.Wait()
	})
}

func TestSpareAndOverrun(t *testing.T) {
	s := NewShare(HTTP, 100)
	c, late := s.Claim(), s.Claim()
	if !c.TrySpare(50) || c.TrySpare(51) {
		t.Errorf("%d spare bytes of 100, want half", c.Held())
	}
	if hold(t, s, 1000); s.Overrun() {
		t.Error("overrun by the claim that may exceed the limit")
	}
	if late.Set(151); !s.Overrun() {
		t.Error("no overrun at twice the limit")
	}
}

func TestWithoutBudget(t *testing.T) {
	var p *Pool
	c := p.Share(NBD).Claim()
	if !c.Try(1<<40) || c.Wait(t.Context(), 1<<41) != nil || p.Admit() != nil || p.Share(NBD).Overrun() {
		t.Error("something was refused")
	}
}
