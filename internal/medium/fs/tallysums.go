package fs

import (
	"errors"
	"maps"
	"slices"
	"sync"
)

// Every change adds an operand to the totals of its directory and of its owner, and a read sums all operands that
// Pebble has not yet compacted. So totals with many operands are replaced by their sum.

// maxOperands is how many operands a read may sum before the totals are due for that.
const maxOperands = 1024

// sums tracks the totals that are due to be replaced by their sum.
type sums struct {
	commits sync.RWMutex // Every batch holds it for reading while it is applied.

	mu  sync.Mutex
	due map[uint64]bool
}

// noteSum learns from the merger how many operands it has summed for a directory or user.
func (ix *index) noteSum(id uint64, operands int) {
	ix.steps.Add(int64(operands))
	if s := &ix.sums; operands > maxOperands {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.due == nil {
			s.due = map[uint64]bool{}
		}
		s.due[id] = true
	}
}

// storeSums replaces the totals that are due.
func (ix *index) storeSums() error {
	s := &ix.sums
	s.mu.Lock()
	due := slices.Sorted(maps.Keys(s.due))
	s.mu.Unlock()
	for _, id := range due {
		if err := ix.storeSum(id); err != nil {
			return err
		}
		s.mu.Lock()
		delete(s.due, id) // The read in storeSum has noted it again.
		s.mu.Unlock()
	}
	return nil
}

func (ix *index) storeSum(id uint64) error {
	k := key1(keyTally, id)
	_, err := ix.get(k.one()) // This loads the tables, so that no writer waits for a disk.
	if err == nil {
		ix.sums.commits.Lock()
		defer ix.sums.commits.Unlock()
		var sum []byte
		if sum, err = ix.get(k.one()); err == nil {
			b := ix.NewBatch()
			if err = errors.Join(b.Set(k.one(), sum, nil), ix.apply(b), b.Close()); err != nil {
				ix.Fail(err)
				return storageError(err)
			}
		}
	}
	if err == ErrNotExist { // The directory was removed.
		return nil
	}
	return err
}
