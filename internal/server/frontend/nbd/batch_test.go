package nbd_test

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// No batched write fails or is lost while the primary leaves the client's server and returns.
func TestBatchesFollowThePrimary(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testBatchesFollowThePrimary)
}

func testBatchesFollowThePrimary(t *testing.T) {
	first, second := servertest.Pair(t)
	create(t, first, "deep", "writethrough")
	c := dialNBD(t, first, "deep")
	f := first.NBD().FollowerOf(clienttest.MediumID(t, first, "deep"))
	var writes atomic.Int64
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for i := range int64(24) {
		wg.Go(func() {
			got := make([]byte, atoll.BlockSize)
			for round := byte(1); !stop.Load(); round++ {
				p := bytes.Repeat([]byte{byte(i), round}, atoll.BlockSize/2)
				err := c.WriteAt(t.Context(), p, i*atoll.BlockSize, false)
				if err == nil {
					err = c.ReadAt(t.Context(), got, i*atoll.BlockSize)
				}
				if err != nil || !bytes.Equal(got, p) {
					t.Errorf("block %d has %v, want %v: %v", i, got[:2], p[:2], err)
					return
				}
				writes.Add(1)
			}
		})
	}
	await := func(batches bool) {
		eventually(t, "the gateway batches only for its own volume", func() bool { return f.CanBatch() == batches })
		goal := writes.Load() + 100
		eventually(t, "writes go on", func() bool { return writes.Load() >= goal || t.Failed() })
	}
	await(true)
	clienttest.Move(t, first, "deep", second)
	await(false)
	clienttest.Move(t, first, "deep", first)
	await(true)
}
