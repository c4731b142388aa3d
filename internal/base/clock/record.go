package clock

import (
	"cmp"
	"slices"
	"time"
)

const (
	// MinJump is the shortest jump that is noticed.
	MinJump = 15 * time.Minute
	// RecordEvery is how often the cluster records its time.
	RecordEvery = 5 * time.Minute
	// maxJumps bounds a record. Beyond it, the shortest of the older jumps is forgotten.
	maxJumps = 64

	// Otherwise every restart would look like a jump.
	_ = uint64(MinJump - 2*RecordEvery)
)

// Record is what a cluster remembers of its time, which is that of its slowest clock.
type Record struct {
	Time  time.Time `json:"time"`
	Jumps []Jump    `json:"jumps,omitempty"` // The oldest is first.
}

// Jump is a stretch of time that the cluster did not see pass.
type Jump struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// Length returns how much time was skipped.
func (j Jump) Length() time.Duration { return j.To.Sub(j.From) }

// seenRecord is a record with the uptime at which this process first saw it.
type seenRecord struct {
	Record
	at time.Duration
}

// SetRecord gives the clock the cluster's record. It ignores the zero record, and one that it has already.
// One goroutine at a time may call it.
func (c *Clock) SetRecord(r Record) {
	if old := c.record.Load(); !r.Time.IsZero() && (old == nil || !old.Time.Equal(r.Time)) {
		c.record.Store(&seenRecord{r, time.Since(c.started)})
	}
}

// advance returns the jumps of a cluster whose time should be expected, and is now. It also returns by how much that
// time has jumped, which is 0 below MinJump. It does not change its argument.
func advance(jumps []Jump, expected, now time.Time) ([]Jump, time.Duration) {
	by := now.Sub(expected)
	if by.Abs() <= MinJump {
		return jumps, 0
	}
	jumps = slices.Clone(jumps)
	if by < 0 {
		// A clock that returns into a jump takes that much of it back. Other jumps stay, as the clock may be wrong now.
		for i, j := range jumps {
			if now.Before(j.To) && j.From.Sub(now) <= MinJump {
				jumps[i].To = j.To.Add(by)
			}
		}
		return slices.DeleteFunc(jumps, func(j Jump) bool { return j.Length() <= MinJump }), by
	}
	if len(jumps) >= maxJumps {
		shortest := slices.MinFunc(jumps[:maxJumps/2], func(a, b Jump) int { return cmp.Compare(a.Length(), b.Length()) })
		i := slices.Index(jumps, shortest)
		jumps = slices.Delete(jumps, i, i+1)
	}
	return append(jumps, Jump{expected.UTC(), now.UTC()}), by
}
