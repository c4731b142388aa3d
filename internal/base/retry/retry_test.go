package retry

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		begun := time.Now()
		var attempts []float64
		for backoff := NewBackoff(time.Second, 5*time.Second); backoff.Wait(ctx) == nil; {
			attempts = append(attempts, time.Since(begun).Seconds())
		}
		if want := []float64{1, 3, 7, 12, 17}; !slices.Equal(attempts, want) || time.Since(begun) != 20*time.Second {
			t.Errorf("attempts at %v s and the end at %v, want %v and 20s", attempts, time.Since(begun), want)
		}
		backoff := NewBackoff(time.Second, time.Hour)
		backoff.Next()
		if backoff.Reset(); backoff.Next() != time.Second {
			t.Error("the pauses go on growing after Reset")
		}
		if err := Sleep(ctx, 0); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("no pause after the deadline: %v", err)
		}
	})
}

func TestEveryKeepsItsPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 11*time.Second)
		defer cancel()
		begun := time.Now()
		var ticks []float64
		for range Every(ctx, 3*time.Second) {
			ticks = append(ticks, time.Since(begun).Seconds())
			time.Sleep(time.Second)
		}
		if want := []float64{3, 6, 9}; !slices.Equal(ticks, want) {
			t.Errorf("ticks at %v s, want %v", ticks, want)
		}
	})
}
