package stream

import (
	"testing"
	"time"
)

// A segment counts once, whether or not the node had made it when it answered.
func TestSpaceEstimate(t *testing.T) {
	for _, c := range []struct {
		name         string
		taken        int64         // The segment takes this many of 100 free bytes.
		asked        time.Duration // The node is polled this much later.
		answer, want int64
	}{
		{"not made yet", 10, 0, 100, 90},
		{"made while the node was asked", 10, -time.Millisecond, 90, 90},
		{"others took more", 10, 0, 60, 60},
		{"others freed some", 10, 0, 150, 140},
		{"long ago", 10, createTime, 100, 100},
		{"removed after the answer", -10, -time.Millisecond, 100, 110},
		{"removed before the answer", -10, -time.Millisecond, 110, 110},
		{"removed before the question", -10, time.Millisecond, 100, 100},
	} {
		e, now := spaceEstimate{free: 100}, time.Now()
		e.take(c.taken, now)
		e.correct(c.answer, now.Add(c.asked))
		if got := e.free - (e.taken - e.base); got != c.want {
			t.Errorf("%s: %d free, want %d", c.name, got, c.want)
		}
	}
}
