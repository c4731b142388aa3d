package await

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestPrimary(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		outcomes   []Outcome // The last one repeats.
		idempotent bool
		succeeds   int // This try returns no error.

		perTry, cancelAfter, timeout time.Duration

		tries int
		took  time.Duration
	}{
		"success":                 {outcomes: []Outcome{Done}, succeeds: 1, tries: 1},
		"final error":             {outcomes: []Outcome{Done}, idempotent: true, tries: 1},
		"permanent refusal":       {outcomes: []Outcome{NotSent.If(false)}, tries: 1},
		"handover":                {outcomes: []Outcome{NotSent.If(true)}, succeeds: 2, tries: 2},
		"takeover":                {outcomes: []Outcome{NotSent}, succeeds: 36, tries: 36, took: 3150 * ms},
		"unknown write":           {outcomes: []Outcome{Unknown}, tries: 1},
		"unknown write on retry":  {outcomes: []Outcome{NotSent, NotSent, Unknown}, tries: 3, took: 10 * ms},
		"unknown read":            {outcomes: []Outcome{Unknown, NotSent, Unknown}, idempotent: true, succeeds: 4, tries: 4, took: 30 * ms},
		"no primary":              {outcomes: []Outcome{NotSent}, tries: 110, took: 30571 * ms},
		"slow tries count":        {outcomes: []Outcome{NotSent}, perTry: 20 * time.Second, tries: 2, took: 40 * time.Second},
		"success after deadline":  {outcomes: []Outcome{Done}, perTry: time.Minute, succeeds: 1, tries: 1, took: time.Minute},
		"cancelled in a pause":    {outcomes: []Outcome{NotSent}, cancelAfter: 15 * ms, tries: 3, took: 15 * ms},
		"cancelled in a try":      {outcomes: []Outcome{NotSent}, perTry: 2 * ms, cancelAfter: ms, tries: 1, took: 2 * ms},
		"other timeout and pause": {outcomes: []Outcome{NotSent}, timeout: time.Minute, tries: 68, took: 60270 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(c.cancelAfter, time.Hour))
				defer cancel()
				var last, err error
				tries, begun := 0, time.Now()
				try := func() (Outcome, error) {
					time.Sleep(c.perTry)
					tries++
					last = nil
					if tries != c.succeeds {
						last = fmt.Errorf("try %d", tries)
					}
					return c.outcomes[min(tries, len(c.outcomes))-1], last
				}
				if c.timeout == 0 {
					err = Primary(ctx, c.idempotent, try)
				} else {
					err = PrimaryWithin(ctx, c.timeout, time.Second, c.idempotent, try)
				}
				took := time.Since(begun)
				if !errors.Is(err, last) || tries != c.tries || took != c.took {
					t.Errorf("%v after %d tries and %v, want %v after %d and %v", err, tries, took, last, c.tries, c.took)
				}
			})
		})
	}
}

func TestPrimaryLost(t *testing.T) {
	lost := []error{atoll.ErrUnreachable, atoll.ErrFenced, atoll.ErrClosed}
	for _, kind := range atoll.Kinds() {
		want := slices.Contains(lost, kind)
		if PrimaryLost(fmt.Errorf("open: %w", kind)) != want {
			t.Errorf("%v: want %v", kind, want)
		}
	}
}

// Every S3 and HTTP request passes through the loop.
func TestPrimaryAllocatesNothing(t *testing.T) {
	allocs := testing.AllocsPerRun(10, func() {
		tries := 0
		_ = Primary(context.Background(), false, func() (Outcome, error) { tries++; return Done, nil })
	})
	if allocs != 0 {
		t.Errorf("%v allocations", allocs)
	}
}
