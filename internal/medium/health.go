package medium

import "fmt"

// Err returns why a medium that this process still owns takes no more appends until it
// is opened again, or nil.
func (m *Medium) Err() error {
	for i := range m.lanes {
		w := m.lanes[i].w.Load()
		if w == nil {
			continue
		}
		if err := w.Err(); err != nil && !m.leaves.Load() && m.Valid() {
			return fmt.Errorf("%v lane of medium %v: %w", m.lanes[i].id, m.id, err)
		}
	}
	return nil
}
