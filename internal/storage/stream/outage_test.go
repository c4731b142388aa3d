package stream

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// TestOutage checks how an entry in flight ends when the lease is unconfirmed or the process is stopped.
func TestOutage(t *testing.T) {
	for _, c := range []struct {
		name             string
		lasts            time.Duration
		patient, stopped bool
		want             error
	}{
		{"ordinary", 30 * time.Second, false, false, ErrOutcomeUnknown},
		{"patient", 30 * time.Second, true, false, nil},
		{"too long", 2 * MaxOutage, true, false, ErrOutcomeUnknown},
		{"stopped", 30 * time.Second, false, true, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var inDoubt atomic.Bool
				w := newFakeCluster(t, 3).writer(func(o *WriterOptions) {
					o.Patient = func() bool { return c.patient }
					o.Lease = func() error {
						if inDoubt.Load() {
							return atoll.ErrUnavailable
						}
						return nil
					}
				})
				defer w.Close(t.Context())
				mustAppend(t, w, 1, 1)
				inDoubt.Store(true)
				e := mustEntry(2)
				if err := w.Submit(t.Context(), e); err != nil {
					t.Fatal(err)
				}
				synctest.Wait()
				if c.stopped { // A stopped process sees its clock jump.
					w.turn.Lock()
					w.start = w.start.Add(-c.lasts)
					w.turn.Unlock()
					time.Sleep(time.Second)
				} else {
					time.Sleep(c.lasts)
				}
				inDoubt.Store(false)
				if err := e.Wait(t.Context()); !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
				if tail, _ := w.Tail(); tail.Seq <= e.seq {
					t.Errorf("a replay from sequence number %d would find entry %d", tail.Seq, e.seq)
				}
			})
		})
	}
}
