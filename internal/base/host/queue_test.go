package host

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestQueueHasItsDepth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		q.Wait()
		begun := time.Now()
		for range 3 * queueDepth {
			q.Go(func() { time.Sleep(time.Second) })
		}
		q.Wait()
		if took := time.Since(begun); took != 3*time.Second {
			t.Errorf("three times its depth took %v", took)
		}
	})
}
