package stream

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A primary sends a replica no more than that has memory for, and its writes wait without losing the replica.
func TestWritersKeepToReplicasMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLinkedCluster(t, -1)
		c.net.SetBandwidth(1000 * linkRate)
		c.offers[2].Resize(1)
		c.write(0, 1, largeBlocks)
		c.nodes[2].mu.Lock()
		c.nodes[2].creates = true
		c.nodes[2].mu.Unlock()
		c.nodes[2].pause()
		var writers sync.WaitGroup
		writers.Go(func() { c.write(0, 12, slices.Repeat([]int{largeBlocks}, 12)...) })
		time.Sleep(2 * time.Second)
		if used := c.offers[2].Used(); used < 1<<20 || used > 4<<20 {
			t.Errorf("the replica holds %d bytes, want 1 to 4 MiB", used)
		}
		c.nodes[2].resume()
		writers.Wait()
	})
}
