package medium_test

import (
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// An heir has the medium from the moment that the owner lets go: others are refused, and it
// need not wait for a lease. The head tells who may rely on what was acknowledged before.
func TestHandOver(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		a, b, other := c.Owner("a"), c.Owner("b"), c.Owner("c")
		rec := a.Create("toy", 64)
		since := func(o *mediumtest.Owner) atoll.Epoch {
			h, err := o.Options().Catalog.Head(t.Context(), rec.ID)
			if err != nil {
				t.Fatal(err)
			}
			return h.Since
		}
		ka := openToy(t, a, rec.ID)
		if err := ka.put(1, 7); err != nil {
			t.Fatal(err)
		}
		if err := ka.m.HandOver(t.Context(), b.Options().Session.ID()); err != nil {
			t.Fatal(err)
		}
		impatient := other.Options()
		impatient.Wait = time.Millisecond
		if _, err := medium.Open(t.Context(), impatient, rec.ID); !errors.Is(err, atoll.ErrBusy) {
			t.Errorf("another took what had an heir: %v", err)
		}
		begun := time.Now()
		kb := openToy(t, b, rec.ID)
		if took := time.Since(begun); took > time.Second {
			t.Errorf("the heir waited %v", took)
		}
		kb.check(t, map[uint64]uint64{1: 7})
		if got := since(b); got != ka.m.Epoch() {
			t.Errorf("clean since epoch %v, want %v", got, ka.m.Epoch())
		}

		dead := c.Owner("dead")
		id := dead.Options().Session.ID()
		dead.Die()
		time.Sleep(2 * atoll.LeaseTTL)
		if err := kb.m.HandOver(t.Context(), id); !errors.Is(err, atoll.ErrUnreachable) {
			t.Errorf("handed over to the dead: %v", err)
		}
		kc := openToy(t, other, rec.ID) // it was given up all the same
		if got := since(other); got != ka.m.Epoch() {
			t.Errorf("clean since epoch %v, want %v", got, ka.m.Epoch())
		}
		kc.m.Doubt()
		if err := kc.m.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		kb = openToy(t, b, rec.ID)
		if got := since(b); got != kb.m.Epoch() {
			t.Errorf("clean since epoch %v after a doubtful end, want %v", got, kb.m.Epoch())
		}
		b.Die()
		openToy(t, other, rec.ID)
		if got := since(other); got != kb.m.Epoch()+1 {
			t.Errorf("clean since epoch %v after a death, want %v", got, kb.m.Epoch()+1)
		}
	})
}
