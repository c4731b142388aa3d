package medium_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// catalogDelay is the time that a request to the catalog, or its reply, takes in these tests.
const catalogDelay = 10 * time.Millisecond

func twoReplicas(rec *catalog.Medium) { rec.Policy.Replicas = 2 }

// The old primary's update meets the takeover at each of its steps.
func TestNewPrimaryMissesNoUpdate(t *testing.T) {
	stored, fenced := 0, 0
	for start := time.Duration(0); start < 24*catalogDelay; start += catalogDelay / 2 {
		inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
			a, b := c.Owner("a"), c.Owner("b")
			a.Follows = true
			id := a.Create("toy", 64).ID
			old := a.Open(id)
			c.SlowCatalog(catalogDelay)
			var updating sync.WaitGroup
			var result error
			updating.Go(func() {
				time.Sleep(start)
				result = old.Update(t.Context(), twoReplicas)
			})
			time.Sleep(8 * catalogDelay)
			head, err := b.Catalog.Head(t.Context(), id)
			must(t, err)
			head.Process = atoll.UUID{} // The old primary does not notice that it has lost the medium.
			_, err = b.Catalog.SwapHead(t.Context(), head)
			must(t, err)
			next := b.Open(id)
			updating.Wait()

			rec, err := b.Catalog.Medium(t.Context(), id)
			must(t, err)
			if got := next.Info().Policy.Replicas; got != rec.Policy.Replicas {
				t.Errorf("update after %v: the new primary writes %d replicas, but the record says %d", start, got, rec.Policy.Replicas)
			}
			switch {
			case result == nil && rec.Policy.Replicas == 2:
				stored++
			case errors.Is(result, atoll.ErrFenced) && rec.Policy.Replicas == 3 && !old.Valid():
				fenced++
			default:
				t.Errorf("update after %v: %v, and the record says %d replicas", start, result, rec.Policy.Replicas)
			}
		})
	}
	if stored == 0 || fenced == 0 {
		t.Errorf("%d updates were stored and %d fenced, want some of each", stored, fenced)
	}
}

// The caller gives up at each step of the update.
func TestPrimaryFollowsUpdateThatTimedOut(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		a, unknown := c.Owner("a"), 0
		for step := range 12 {
			id := a.Create(fmt.Sprint("toy", step), 64).ID
			m := a.Open(id)
			c.SlowCatalog(catalogDelay)
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(step)*catalogDelay+catalogDelay/2)
			result := m.Update(ctx, twoReplicas)
			cancel()
			time.Sleep(3 * time.Second)
			rec, err := a.Catalog.Medium(t.Context(), id)
			must(t, err)
			if got := m.Info().Policy.Replicas; got != rec.Policy.Replicas {
				t.Errorf("after %v: the primary writes %d replicas, but the record says %d", result, got, rec.Policy.Replicas)
			}
			if result != nil && rec.Policy.Replicas == 2 {
				unknown++
			}
		}
		if unknown == 0 {
			t.Error("no update failed although it was stored")
		}
	})
}

func TestUpdateWhileHeadChanges(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *mediumtest.Cluster) {
		a := c.Owner("a")
		k := openToy(t, a, a.Create("toy", 64).ID)
		c.SlowCatalog(catalogDelay)
		ctx, stop := context.WithCancel(t.Context())
		var rolling sync.WaitGroup
		defer rolling.Wait()
		defer stop()
		rolling.Go(func() {
			for ctx.Err() == nil {
				if err := errors.Join(k.put(1, 1), k.m.Roll(t.Context(), catalog.Hot)); err != nil {
					t.Error(err)
					return
				}
			}
		})
		time.Sleep(10 * catalogDelay)
		must(t, k.m.Update(t.Context(), twoReplicas))
	})
}
