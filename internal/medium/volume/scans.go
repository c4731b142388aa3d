package volume

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

const (
	scanPages     = 32       // A read of this many pages counts as part of a scan.
	fragmentPages = 16       // Pages are fragmented if their extents are shorter than this on average.
	scanLeaves    = 8 << 10  // A volume remembers this many fragmented leaves.
	scanCredit    = 4        // A byte that was read in fragments pays for copying this many.
	minCredit     = 16 << 20 // Less credit does not pay for a checkpoint.
	idleRate      = 1 << 20  // A volume is idle while it reads and writes fewer bytes a second.
	remapShare    = 4        // Reordering stops when a pool's remaps take this part of the maps' memory,
	maxRemapBytes = 64 << 20 // or when one volume's take this much, because random reads need them all in the cache.
)

// fragmented reports whether so many extents slow the reading of so many pages.
func fragmented(extents, pages int) bool { return extents > 2 && extents*fragmentPages > pages }

// scans records where long reads were fragmented, and so decides what is reordered and when.
type scans struct {
	mu      sync.Mutex // mu guards the next three fields.
	leaves  map[uint32]struct{}
	credit  int64 // credit is how many bytes reordering may copy.
	refused int64 // This much credit was too little for a pass.

	// The first compactor owns the rest.
	traffic int64 // traffic is the count of bytes read and written at the last check.
	checked time.Time
}

func (s *scans) note(p pageNo, pages int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leaves == nil {
		s.leaves = map[uint32]struct{}{}
	}
	if len(s.leaves) < scanLeaves {
		s.leaves[p.leafIdx()] = struct{}{}
	}
	s.credit += scanCredit * int64(pages) * atoll.BlockSize
}

// due returns the fragmented leaves in order, if there is enough credit for an attempt.
func (s *scans) due() (leaves []uint32, credit int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.credit < max(minCredit, 2*s.refused) {
		return nil, 0
	}
	return slices.Sorted(maps.Keys(s.leaves)), s.credit
}

// spend forgets leaves and takes the cost of a pass from the credit. No credit outlasts the last leaf.
func (s *scans) spend(leaves []uint32, cost int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, li := range leaves {
		delete(s.leaves, li)
	}
	s.credit -= cost
	if len(s.leaves) == 0 {
		s.leaves, s.credit = nil, 0
	}
	s.refused = 0
	if cost == 0 {
		s.refused = s.credit
	}
}

// idle reports whether there was little traffic since the last check, which must be quietTime ago.
func (s *scans) idle(traffic int64, now time.Time) bool {
	elapsed, bytes := now.Sub(s.checked), traffic-s.traffic
	if elapsed < quietTime {
		return false
	}
	s.checked, s.traffic = now, traffic
	return float64(bytes) < idleRate*min(elapsed, easyRest).Seconds()
}

// reorderIfIdle runs one pass of reordering if scans have paid for it. The first compactor calls it when it has
// nothing else to do.
func (v *Volume) reorderIfIdle(ctx context.Context) {
	s := &v.scans
	if !s.idle(v.stats.readBytes.Load()+v.stats.writeBytes.Load(), time.Now()) {
		return
	}
	leaves, credit := s.due()
	if len(leaves) == 0 || !v.remapsFit() || v.pool.reordering.Swap(true) {
		return
	}
	defer v.pool.reordering.Store(false)
	done, cost, err := v.Reorder(ctx, leaves, credit)
	s.spend(leaves[:done], cost)
	if err != nil && ctx.Err() == nil {
		v.log.InfoContext(ctx, "reordering abandoned", "err", err)
	}
}

func (v *Volume) remapBytes() int64 {
	if m, ok := v.store.(onMedium); ok {
		return m.RemapBytes()
	}
	return 0
}

// remapsFit reports whether the remaps may grow by another pass.
func (v *Volume) remapsFit() bool {
	var sum int64
	for _, other := range v.pool.list() {
		sum += other.remapBytes()
	}
	return sum < v.mapMemory()/remapShare && v.remapBytes() < maxRemapBytes
}

// mapMemory returns the most memory that maps may use.
func (v *Volume) mapMemory() int64 {
	if share := v.opts.Memory.Share(budget.Maps); share != nil {
		return share.Ceiling()
	}
	return max(v.opts.MapBytes, minMapBytes)
}

// Reordering reports whether a pass of reordering is due or running. Closing the volume would forget it.
func (v *Volume) Reordering() bool {
	leaves, _ := v.scans.due()
	return len(leaves) > 0 && v.remapsFit()
}
