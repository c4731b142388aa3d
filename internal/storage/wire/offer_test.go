package wire

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// L9: busy connections divide the server's memory, and their reads keep to half of their offers.
func TestOffersDivideMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const memory, readBytes = 24 << 20, 1 << 20
		share := budget.NewCacheShare(budget.Replication, memory)
		r := newRig(t, "pipe", func(o *ServerOptions) { o.RequestMemory = share })
		clients, ctx := []*Client{r.client(1), r.client(1), r.client(1)}, t.Context()
		must(t, clients[0].Create(ctx, seg1, 1, 1024))
		must(t, appendSync(clients[0], seg1, 1, 0, pattern(1, readBytes/atoll.BlockSize)).Err)
		read := func(c *Client) {
			if err := c.Read(ctx, seg1, 0, make([]byte, readBytes)); err != nil {
				t.Error(err)
			}
		}
		wantWindow := func(when string, bytes int) {
			t.Helper()
			synctest.Wait()
			if got := clients[0].AppendWindow(); got != bytes {
				t.Errorf("%s: the window for appends has %d bytes, want %d", when, got, bytes)
			}
		}
		wantWindow("alone", memory/2)
		for _, c := range append(clients, clients...) {
			read(c)
		}
		wantWindow("beside two others", memory/3/2)

		node, hold := r.nodes[1], make(chan struct{})
		node.mu.Lock()
		node.hold = hold
		node.mu.Unlock()
		var reads sync.WaitGroup
		for range 20 {
			for _, c := range clients {
				reads.Go(func() { read(c) })
			}
		}
		time.Sleep(3 * time.Second)
		if got := share.Used() / readBytes; got != memory/2/readBytes {
			t.Errorf("the server holds %d reads, want %d", got, memory/2/readBytes)
		}
		close(hold)
		reads.Wait()

		time.Sleep(3 * time.Second)
		wantWindow("when all are quiet", memory/3/2)
		read(clients[0])
		wantWindow("alone again", memory/2)
		share.Resize(1)
		read(clients[0])
		wantWindow("without memory", maxPayload)
		read(clients[0])
	})
}

func TestOffersOfSeveralLinks(t *testing.T) {
	c := &Client{links: []*link{{}, {}}}
	c.links[1].offered.Store(minOffer)
	if got := c.AppendWindow(); got != minOffer/2 {
		t.Errorf("with an offer on the second link alone, the window has %d bytes", got)
	}
	if weight := c.links[1].bulkWeight(1 << 20); weight > bulkWindow/4 {
		t.Errorf("at the least offer, one read takes %d of %d bytes", weight, bulkWindow)
	}
}
