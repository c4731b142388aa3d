package disks

import (
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/heal"
)

// Local lists the storage nodes that this process serves now.
func (d *Set) Local() map[atoll.NodeID]heal.Node {
	d.mu.RLock()
	defer d.mu.RUnlock()
	out := make(map[atoll.NodeID]heal.Node, len(d.mu.disks))
	for id, k := range d.mu.disks {
		if k.Node != nil {
			out[id] = k.Node
		}
	}
	return out
}

// SetHealer makes node reports include the progress of h.
func (d *Set) SetHealer(h *heal.Healer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.healer = h
}

func (d *Set) healer() *heal.Healer {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mu.healer
}
