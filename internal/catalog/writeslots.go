package catalog

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// While a member of etcd flushes its log it sends nothing, and a read needs four messages in turn. So with a steady
// trickle of writes to slow disks, each read waits for several flushes, and so does each renewal of a lease: at 250 ms
// a flush, no session stays valid. Therefore all servers then send their writes at the same moments, at the start of
// each slot of the wall clock. Those share two or three flushes, and the rest of the slot is free for reads. Clocks that differ
// cost only that gain.

const (
	// slowWrite is the time of a write from which there are slots.
	slowWrite = 75 * time.Millisecond
	// A slot lasts minSlot, or maxSlot if minSlot is less than slotWrites times as long as a write.
	minSlot    = 500 * time.Millisecond
	maxSlot    = 2 * minSlot
	slotWrites = 4
	// crowdMemory is how many slots pass without concurrent writes before a write is sent immediately again.
	crowdMemory = 4
)

// writeSlots gathers concurrent writes into slots while the store is slow. The zero value is ready.
type writeSlots struct {
	mu       sync.Mutex
	running  int              // So many writes wait for a slot or for their answer.
	crowded  time.Time        // A write last began beside another at this time.
	took     [2]time.Duration // These are the times of the last two writes that followed each other, so one stall changes nothing.
	distance time.Duration    // It is the time of the quickest read, which no slot can save.
	measured time.Time        // The later of those ended at this time.
}

// do calls write, at the start of the next slot if there are slots and ctx leaves ample time.
func (s *writeSlots) do(ctx context.Context, write func() error) error {
	wait := s.enter()
	defer s.leave()
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= maxPatience {
		wait = 0
	}
	if wait > 0 && retry.Sleep(ctx, wait) != nil {
		return fmt.Errorf("wait to write to a slow catalog: %w", atoll.ErrTimeout)
	}
	sent := time.Now()
	err := write()
	if err == nil {
		s.measure(sent)
	}
	return err
}

// enter returns how long a write has to wait.
func (s *writeSlots) enter() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.running++; s.running > 1 {
		s.crowded = now
	}
	took, slot := min(s.took[0], s.took[1])-s.distance, minSlot
	if slot < slotWrites*took {
		slot = maxSlot // It still begins together with a slot of servers that judge differently.
	}
	if took < slowWrite || now.Sub(s.crowded) > crowdMemory*slot {
		return 0
	}
	return slot - now.Sub(now.Truncate(slot))
}

func (s *writeSlots) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
}

func (s *writeSlots) noteRead(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.distance = min(cmp.Or(s.distance, took), took)
}

func (s *writeSlots) measure(sent time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !sent.Before(s.measured) {
		s.measured = time.Now()
		s.took = [2]time.Duration{s.took[1], s.measured.Sub(sent)}
	}
}
