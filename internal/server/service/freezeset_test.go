package service

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// follow watches medium 1 as a host does, and returns the freeze that it has carried out.
func follow(ctx context.Context, s *freezeSet, host string) *atomic.Value {
	var frozen atomic.Value
	go func() {
		for id, err := "", error(nil); err == nil; {
			frozen.Store(id)
			id, err = s.watch(ctx, 1, host, freezeAnswer{id: id}, func() bool { return true })
		}
	}()
	synctest.Wait()
	return &frozen
}

func TestFreezeWaitsForAllHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s freezeSet
		ctx, leave := context.WithCancel(t.Context())
		a, b := follow(t.Context(), &s, "a"), follow(ctx, &s, "b")
		expect := func(when, id string) {
			t.Helper()
			if synctest.Wait(); a.Load() != id || b.Load() != id {
				t.Errorf("%s: the hosts have %q and %q, want %q", when, a.Load(), b.Load(), id)
			}
		}
		time.Sleep(time.Hour)
		for _, id := range []string{"first", "second"} {
			if err := s.freeze(ctx, 1, id, s.watchers(1)); err != nil || a.Load() != id || b.Load() != id {
				t.Fatalf("freeze %s: %v, with the hosts at %q and %q", id, err, a.Load(), b.Load())
			}
		}
		s.thaw(1, "first")
		expect("after a late thaw", "second")
		time.Sleep(freezeLife + time.Second)
		expect("without a thaw", "")

		err := s.freeze(ctx, 1, "third", []string{"a", "b", "silent"})
		if !errors.Is(err, atoll.ErrUnavailable) || !strings.Contains(err.Error(), "silent") {
			t.Errorf("freeze with a silent host: %v", err)
		}
		expect("after a failed freeze", "")
		leave()
		if synctest.Wait(); strings.Join(s.watchers(1), " ") != "a" {
			t.Errorf("after b has left, the watchers are %v", s.watchers(1))
		}
	})
}

func TestWatchEndsAtFormerPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s freezeSet
		began := time.Now()
		if id, err := s.watch(t.Context(), 1, "a", freezeAnswer{}, func() bool { return false }); id != "" || err != nil || time.Since(began) != time.Second {
			t.Errorf("got %q, %v after %v", id, err, time.Since(began))
		}
		time.Sleep(freezeWait + freezeLife)
		if s.watchers(2); len(s.media) != 1 {
			t.Errorf("a medium without watchers is kept: %v", s.media)
		}
	})
}
