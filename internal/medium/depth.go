package medium

import "github.com/atollstore/atoll/internal/catalog"

// Depth returns how many bytes of user data must be in flight to keep the replicas busy, or 0 before the first write.
func (m *Medium) Depth() int64 {
	if w := m.lanes[catalog.Hot].w.Load(); w != nil {
		return w.Depth()
	}
	return 0
}
