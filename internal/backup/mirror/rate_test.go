package mirror

import (
	"testing"
	"testing/synctest"
	"time"
)

// A batch takes its whole time, however low the rate is, and no step waits for longer than its own.
func TestLowRateSpansSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var debt rateDebt
		const rate, batch = 1 << 10, 1 << 20
		start := time.Now()
		for bytes, paid := batch, false; !paid; bytes = 0 {
			begun := time.Now()
			var err error
			paid, err = debt.pay(t.Context(), bytes, func() int64 { return rate }, oneStep())
			if took := time.Since(begun); err != nil || took > receiveTime+time.Second {
				t.Fatalf("a step waits for %v: %v", took, err)
			}
		}
		if took := time.Since(start).Round(time.Second); took != batch/rate*time.Second {
			t.Errorf("the batch takes %v", took)
		}
	})
}
