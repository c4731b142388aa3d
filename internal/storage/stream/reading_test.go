package stream

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestWhileReadingEndsWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &Nodes{epoch: time.Now()}
		ctx, cancel := n.WhileReading(t.Context(), time.Minute)
		defer cancel()
		child, stop := context.WithCancel(ctx)
		defer stop()
		for range 6 {
			time.Sleep(50 * time.Second)
			n.noteRead(child)
		}
		time.Sleep(time.Second)
		n.noteRead(t.Context()) // The reads of others do not count.
		<-child.Done()
		if n.now() != 6*time.Minute || !errors.Is(child.Err(), context.DeadlineExceeded) {
			t.Errorf("after %v: %v", n.now(), child.Err())
		}
	})
}
