package chaos

import (
	"errors"
	"testing"
	"time"
)

func judged(t *testing.T, what string, err error, wrong bool) {
	t.Helper()
	if errors.Is(err, errWrong) != wrong {
		t.Errorf("%s: %v; want a wrong answer: %v", what, err, wrong)
	}
}

func TestCounterModel(t *testing.T) {
	c := counter{value: 5, unknown: 1}
	judged(t, "the same value acknowledged twice", c.saw(5, 1), true)
	judged(t, "more than was sent", c.saw(8, 1), true)
	judged(t, "an increment", c.saw(6, 1), false)
	judged(t, "the unknown increment takes effect late", c.saw(7, 0), false)
	judged(t, "it takes effect again", c.saw(8, 0), true)
	judged(t, "it is gone again", c.saw(6, 0), true)
}

func TestSequenceModel(t *testing.T) {
	s := sequence{known: []int64{1, 3}, unknown: []int64{2}}
	judged(t, "empty", s.saw(nil), true)
	judged(t, "out of order", s.saw([]int64{3, 1}), true)
	judged(t, "a refused element", s.saw([]int64{1, 3, 4}), true)
	judged(t, "a repeated element", s.saw([]int64{1, 2, 2, 3}), true)
	judged(t, "without the unknown element", s.saw([]int64{1, 3}), false)
	judged(t, "it takes effect late", s.saw([]int64{1, 3, 2}), false)
	judged(t, "it is gone again", s.saw([]int64{1, 3}), true)
}

func TestCellModel(t *testing.T) {
	c := cell{durable: 4, unknown: []uint64{5}}
	judged(t, "not yet durable", c.saw(5), false)
	judged(t, "lost in a crash", c.saw(4), false)
	judged(t, "older than acknowledged", c.saw(3), true)
	judged(t, "absent", c.saw(0), true)
}

func TestHealthyWhileDown(t *testing.T) {
	start := time.Now()
	l := &Load{runners: []*runner{{name: "client", servedAt: start}}}
	h := &healthWatch{unserved: l.Unserved}
	h.observe(start, true)
	h.observe(start.Add(healthyWindow/2), false)
	h.observe(start.Add(healthyWindow), true)
	judged(t, "status named the outage", h.err(), false)
	l.runners[0].servedAt = start.Add(healthyWindow + time.Second)
	h.observe(start.Add(2*healthyWindow), true)
	judged(t, "the client was served", h.err(), false)
	h.observe(start.Add(3*healthyWindow), true)
	judged(t, "HEALTHY all through an outage", h.err(), true)
}
