package medium

import (
	"context"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// RecordedLengths returns the length at which each replica or shard of some segments of one medium must be
// sealed (M2). The length is 0 for a segment that a durable manifest says was dropped or compacted (M6).
// Unsealed and unknown segments are left out. The caller needs neither the medium's epoch nor its key.
func RecordedLengths(ctx context.Context, opts Options, id atoll.MediumID, segs []atoll.SegmentID) (map[atoll.SegmentID]atoll.BlockNo, error) {
	f, lengths := newForeign(opts, id), map[atoll.SegmentID]atoll.BlockNo{}
	for _, seg := range segs {
		var e entry
		err := f.attempt(ctx, func(k *known) (err error) {
			e, err = f.entry(ctx, k, seg.Ordinal)
			return err
		})
		switch {
		case err != nil:
			return nil, err
		case seg.Medium != id || e.Copyset != seg.Copyset:
		case e.State == stateDropped || e.State == stateGone || e.State == stateVirtual:
			lengths[seg] = 0
		case e.State == stateLive && e.Code.Data != 0:
			lengths[seg] = e.shape().Length()
		case e.State == stateLive && e.Length > 0:
			lengths[seg] = e.Length
		}
	}
	return lengths, nil
}
