package chaos

import (
	"testing"
	"time"
)

func TestJudgeRegisters(t *testing.T) {
	write := func(stamp uint64, call, ret int64) op { return op{0, true, stamp, call, ret} }
	read := func(stamp uint64, call, ret int64) op { return op{0, false, stamp, call, ret} }
	for _, c := range []struct {
		what                string
		ops                 []op // These follow an acknowledged write of 1.
		wrongKey, wrongFile bool
	}{
		{"old, then new", []op{write(2, 3, 8), read(1, 4, 5), read(2, 6, 7)}, false, false},
		{"new, then old", []op{write(2, 3, 8), read(2, 4, 5), read(1, 6, 7)}, true, true},
		{"stale", []op{write(2, 3, 4), read(1, 5, 6)}, true, true},
		{"never written", []op{read(9, 3, 4)}, true, true},
		{"unacknowledged and late", []op{write(2, 3, openEnd), write(3, 4, 5), read(2, 6, 7)}, false, false},
		{"unacknowledged, read and lost", []op{write(2, 3, openEnd), read(2, 4, 5), read(1, 6, 7)}, true, false},
		{"unacknowledged and read too early", []op{read(2, 3, 4), write(2, 5, openEnd)}, true, true},
		{"lost and back", []op{write(2, 3, openEnd), read(2, 4, 5), read(1, 6, 7), read(2, 8, 9)}, true, true},
		{"unacknowledged and stale", []op{write(2, 3, openEnd), read(2, 4, 5), write(3, 6, 7), read(2, 8, 9)}, true, true},
	} {
		for medium, wrong := range map[string]bool{registerDatabase: c.wrongKey, registerFiles: c.wrongFile} {
			r := &Registers{clients: []*registerClient{{medium: medium, ops: append([]op{write(1, 1, 2)}, c.ops...)}}}
			_, err := r.Judge()
			judged(t, medium+": "+c.what, err, wrong)
		}
	}
}

// A full cluster leaves many writes without an answer, which take effect much later.
func TestJudgeManyLateWrites(t *testing.T) {
	ops := []op{{0, true, 1, 100, 101}, {0, false, 1, 102, 103}}
	for i := range int64(50) {
		ops = append(ops, op{0, true, uint64(2 + i), i, openEnd}, op{0, false, uint64(2 + i), 200 + 2*i, 201 + 2*i})
	}
	_, err := (&Registers{clients: []*registerClient{{medium: registerDatabase, ops: ops}}}).Judge()
	judged(t, "late writes", err, false)
}

func TestJudgeStatus(t *testing.T) {
	const s = int64(time.Second)
	// The writer waits from second 10 to 40, with one retry, and then indefinitely.
	writer := &registerClient{at: &Server{}, writer: true, ops: []op{{call: 10 * s, ret: openEnd}, {call: 30 * s, ret: 40 * s}}}
	r := &Registers{clients: []*registerClient{writer}, repaired: 65 * s}
	for at, wrong := range map[int64]bool{24: false, 25: true, 33: true, 38: false, 50: false, 56: true, 70: false} {
		r.healthy = []healthyAnswer{{span: span{at * s, at * s}}}
		judged(t, "HEALTHY at "+time.Duration(at*s).String(), r.JudgeStatus(statusGoal), wrong)
	}
	if got := r.LongestWrite("", []*Server{writer.at}); got != 30*time.Second {
		t.Errorf("the longest wait is %v, want 30s", got)
	}
}
