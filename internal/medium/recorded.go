package medium

import (
	"context"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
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

// RecordedSegments returns a medium's own sealed segments in ascending order, each with the length of its replicas or
// shards. The caller needs neither the medium's epoch nor its key.
func RecordedSegments(ctx context.Context, opts Options, id atoll.MediumID) ([]catalog.Sealed, error) {
	entries, err := recordedEntries(ctx, opts, id)
	var sealed []catalog.Sealed
	for _, o := range slices.Sorted(maps.Keys(entries)) {
		e := entries[o]
		if e.State != stateLive || e.Length == 0 {
			continue
		}
		s := catalog.Sealed{Seg: atoll.SegmentID{Medium: id, Ordinal: o, Copyset: e.Copyset}, Lane: e.Lane, Length: e.Length, Unverified: e.Unverified}
		if e.Code.Data != 0 {
			s.Length, s.Coded = e.shape().Length(), true
		}
		sealed = append(sealed, s)
	}
	return sealed, err
}

// recordedEntries returns the sealed and unsealed segments that a medium's head and manifest list. It leaves out
// a tentative segment whose nodes are all removed, since recovery drops that.
func recordedEntries(ctx context.Context, opts Options, id atoll.MediumID) (entries map[atoll.Ordinal]entry, err error) {
	f := newForeign(opts, id)
	f.readTimeout = placementReadTimeout
	err = f.attempt(ctx, func(k *known) (err error) {
		entries, err = k.man.entries(f.blocks(ctx), func(e *entry) bool { return e.State == stateLive || e.State == stateOpen })
		if err != nil {
			return err
		}
		for o := range k.late {
			entries[o] = k.withHead(o, entries[o])
		}
		st := opts.Catalog.State()
		remains := func(id atoll.NodeID) bool { return st.Nodes[id].State != catalog.NodeRemoved }
		for _, seg := range k.tentative {
			if !slices.ContainsFunc(st.CopysetOf(seg).Nodes, remains) {
				delete(entries, seg.Ordinal)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return entries, nil
}
