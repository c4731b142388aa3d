package catalog

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestWriteSlots(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		before  []time.Duration // These writes came one after another.
		writers int
		slot    time.Duration
	}{
		"quick store":      {[]time.Duration{ms, ms}, 3, 0},
		"one stall":        {[]time.Duration{ms, 2 * time.Second}, 3, 0},
		"quick again":      {[]time.Duration{time.Second, time.Second, ms}, 3, 0},
		"one writer":       {[]time.Duration{300 * ms, 300 * ms}, 1, 0},
		"distant store":    {[]time.Duration{100 * ms, 100 * ms}, 3, 0},
		"slow store":       {[]time.Duration{100 * ms, 100 * ms}, 3, minSlot},
		"much slower disk": {[]time.Duration{300 * ms, 300 * ms}, 3, maxSlot},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s writeSlots
				s.noteRead(90 * ms)
				if name != "distant store" {
					s.noteRead(ms)
				}
				write := func(takes time.Duration) (sent time.Time) {
					_ = s.do(t.Context(), func() error {
						sent = time.Now()
						time.Sleep(takes)
						return nil
					})
					return sent
				}
				for _, takes := range c.before {
					write(takes)
				}
				time.Sleep(time.Until(time.Now().Truncate(maxSlot).Add(maxSlot)))
				slotBegan := time.Now()
				var all sync.WaitGroup
				for i := range c.writers {
					time.Sleep(7 * ms)
					all.Go(func() {
						want := time.Now()
						if i > 0 && c.slot > 0 { // The first write finds no other.
							want = slotBegan.Add(c.slot)
						}
						if sent := write(300 * ms); !sent.Equal(want) {
							t.Errorf("write %d was sent at %v, want %v", i, sent.Sub(slotBegan), want.Sub(slotBegan))
						}
					})
				}
				all.Wait()
			})
		})
	}
}

func TestWritesThatCannotWaitForASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := writeSlots{running: 1, took: [2]time.Duration{time.Second, time.Second}}
		write := func() error { return atoll.ErrInvalid }
		short, cancel := context.WithTimeout(t.Context(), maxSlot/2)
		defer cancel()
		wantErr(t, s.do(short, write), atoll.ErrInvalid)
		abandoned, abandon := context.WithCancel(t.Context())
		time.AfterFunc(maxSlot/2, abandon)
		wantErr(t, s.do(abandoned, write), atoll.ErrTimeout)
	})
}
