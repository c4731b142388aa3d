package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/qos"
)

// Clients are delayed in every second. A Verify still ends, and recovery never waits.
func TestDeferredRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clients := qos.NewBackground()
		n := openNode(t, dirFS(t), func(o *Options) { o.Background = clients })
		seg := testSeg(1)
		must(t, n.Create(bg(), seg, 1, 4096))
		w := newWriter(seg, 1)
		for range 8 {
			must(t, w.append(n, 255))
		}
		delayClients := func() {
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(1500 * time.Millisecond)))
			clients.Note(qos.OfRead, atoll.BlockSize, time.Second)
		}
		deferrable := qos.WithDeferral(bg())

		delayClients()
		_, err := n.Verify(deferrable, seg)
		wantErr(t, err, atoll.ErrBusy)
		_, err = n.Fetch(deferrable, seg, 0, 1<<20)
		wantErr(t, err, atoll.ErrBusy)
		batch, err := n.Fetch(bg(), seg, 0, 1<<20)
		must(t, err)
		defer batch.Release()
		wantErr(t, n.Extend(deferrable, seg, 1, 0, batch.Bytes()), atoll.ErrBusy)

		time.Sleep(time.Minute) // A later Verify starts again, and so is deferred again.
		delayClients()
		_, err = n.Verify(deferrable, seg)
		wantErr(t, err, atoll.ErrBusy)

		delayClients()
		res, err := n.Verify(deferrable, seg)
		if err != nil || res.Blocks != w.at || len(res.Damaged) > 0 {
			t.Errorf("the retry gives %+v, %v; want %d intact blocks", res, err, w.at)
		}
	})
}
