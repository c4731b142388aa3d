package medium

import (
	"context"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
)

// rereadEvery is how often a medium that waits for replicas looks for a lower minimum in its record.
const rereadEvery = time.Second

// MinReplicas returns the number of replicas below which appends wait, or 0 if there is no minimum.
func (m *Medium) MinReplicas() int {
	if m.opts.MinReplicas == nil {
		return 0
	}
	return m.opts.MinReplicas(m.opts.Catalog.State(), m.info.Load())
}

// WaitsForReplicas returns how many replicas appends can get and how many they need. Both are 0
// unless an append waits for the minimum.
func (m *Medium) WaitsForReplicas() (have, want int) {
	if m.MinReplicas() == 0 {
		return 0, 0
	}
	for i := 0; i < len(m.lanes) && want == 0; i++ {
		w := m.lanes[i].w.Load()
		if w != nil {
			have, want = w.WaitsForReplicas()
		}
	}
	return have, want
}

// BelowMinimum reports whether an append would wait for replicas. Callers then leave out writes that can be made later.
func (m *Medium) BelowMinimum() bool {
	minimum := m.MinReplicas()
	if minimum == 0 {
		return false
	}
	_, want := m.WaitsForReplicas()
	return m.opts.Catalog.State().WritableReplicas() < minimum || want > 0
}

// CloseWouldWait reports whether the medium is below its minimum and has appended, so that closing it may append too.
func (m *Medium) CloseWouldWait() bool {
	appended := m.lanes[catalog.Hot].w.Load() != nil || m.lanes[catalog.Bulk].w.Load() != nil
	return appended && m.BelowMinimum()
}

// minimumForWriter is MinReplicas, and wakes followRecord, so that an idle medium needs no timer.
func (m *Medium) minimumForWriter() int {
	n := m.MinReplicas()
	if n > 0 {
		m.kick(m.minimumUsed)
	}
	return n
}

// followMinimum rereads the record while appends wait for replicas. If they belong to the opening
// of the medium's contents, nobody can call Update yet.
func (m *Medium) followMinimum(ctx context.Context) {
	for sleep(ctx, rereadEvery) == nil {
		_, want := m.WaitsForReplicas()
		if want == 0 {
			return
		}
		if err := m.RereadRecord(ctx); err != nil {
			m.log.Debug("record not reread; retrying", "medium", m.id, "err", err)
		}
	}
}
