package pebblefs

import (
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Check compares the table with itself: every file has the names that it counts
// and runs of its own. The volume has a check for what is below.
func (fs *FS) Check() error {
	fs.mu.RLock()
	defer fs.mu.RUnlock()
	var bad []error
	links := map[uint64]int{}
	for name, ino := range fs.mu.tree.names {
		if !ino.dir {
			links[ino.id]++
			if fs.mu.tree.byID[ino.id] != ino {
				bad = append(bad, fmt.Errorf("file %s: number %d leads elsewhere: %w", name, ino.id, atoll.ErrCorrupt))
			}
		}
	}
	for id, ino := range fs.mu.tree.byID {
		end := uint64(0)
		for _, e := range ino.extents {
			if e.first < end {
				bad = append(bad, fmt.Errorf("file %d: runs overlap at block %d: %w", id, e.first, atoll.ErrCorrupt))
			}
			end = e.first + uint64(e.blocks)
		}
		if links[id] != ino.links || ino.links == 0 {
			bad = append(bad, fmt.Errorf("file %d: %d names, %d counted: %w", id, links[id], ino.links, atoll.ErrCorrupt))
		}
	}
	if _, err := newRoom(fs.mu.tree, min(fs.vol.Size(), DataStart)); err != nil {
		bad = append(bad, err)
	}
	return errors.Join(bad...)
}
