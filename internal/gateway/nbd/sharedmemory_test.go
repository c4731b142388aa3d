package nbd

import (
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
)

// Shared memory draws on the budget, and a client that gets none reads from its socket.
func TestSharedMemoryKeepsToItsShare(t *testing.T) {
	sh, _ := newShelf("disk", 1<<20)
	pool := budget.New(budget.MinMemory)
	_, uri := serveUnix(t, sh, "disk", Options{Memory: pool})
	first, second := dial(t, uri, DialOptions{Share: true}), dial(t, uri, DialOptions{Share: true})
	share := pool.Share(budget.NBDShared)
	if first.p.loan == nil || second.p.loan != nil || share.Used() != shareSlots*slotBytes {
		t.Fatalf("%d bytes are shared, want those of the first client", share.Used())
	}
	b, err := second.Fetch(t.Context(), 0, 4096)
	if err != nil {
		t.Fatal(err)
	}
	b.Release()
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); share.Used() != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the memory was not given back")
		}
	}
}
