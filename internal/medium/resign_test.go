package medium_test

import (
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// A primary whose writes stall says so, also across a retry. After it has resigned, a successor
// has every acknowledged write although the old primary keeps its session.
func TestResign(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		old := c.Owner("old")
		rec := old.Create("m", 64)
		m := openToy(t, old, rec.ID).m
		if _, err := put(t.Context(), m, 1, 7); err != nil || m.Stalled() != 0 {
			t.Fatalf("put: %v, stalled for %v", err, m.Stalled())
		}
		for _, id := range c.IDs()[1:] {
			c.Kill(id)
		}
		retried := make(chan error, 1)
		go func() {
			_, _ = put(t.Context(), m, 2, 8)
			_, err := put(t.Context(), m, 2, 8)
			retried <- err
		}()
		time.Sleep(atoll.RequestTimeout + 2*time.Second)
		if m.Stalled() <= atoll.RequestTimeout {
			t.Errorf("stalled for %v", m.Stalled())
		}
		if err := m.Resign(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := <-retried; !errors.Is(err, atoll.ErrFenced) || m.Serves() {
			t.Errorf("the waiting write ends with %v, and Serves is %v", err, m.Serves())
		}
		for _, id := range c.IDs()[1:] {
			c.Restart(id)
		}
		if got := openToy(t, c.Owner("new"), rec.ID).vs[1]; got != 7 {
			t.Errorf("the successor reads %d", got)
		}
	})
}
