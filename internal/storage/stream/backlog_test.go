package stream

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// More entries wait behind a slow node than the core has places for. Each must get its own answer.
func TestLongBacklog(t *testing.T) {
	tiertest.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 2)
		w := c.writer(twoReplicas)
		defer mustClose(t, w)
		mustAppend(t, w, 1, 1)
		c.nodes[2].pause()
		entries := make([]Entry, maxEntries+500)
		var wg sync.WaitGroup
		for i := range entries {
			payload(&entries[i], uint64(i), 1)
			wg.Go(func() {
				if err := w.Append(t.Context(), &entries[i]); err != nil {
					t.Errorf("entry %d: %v", i, err)
				}
			})
		}
		synctest.Wait()
		c.nodes[2].resume()
		wg.Wait()
		for i := range entries {
			mustRead(t, c, &entries[i], uint64(i))
		}
	})
}
