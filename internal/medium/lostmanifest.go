package medium

import (
	"cmp"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// This file decides what Find does about manifests that do not load.

// manifestPlace is what is known of a manifest that may not load. Epoch and serial number come from its root or the
// header of its batch. They are zero if a note led to a root that cannot be read.
type manifestPlace struct {
	ref    Ref
	epoch  atoll.Epoch
	serial uint64
}

// brokenManifest is a manifest of which no replica delivers some part.
type brokenManifest struct {
	manifestPlace
	err error
}

func (p manifestPlace) compare(other manifestPlace) int {
	return cmp.Or(cmp.Compare(p.epoch, other.epoch), cmp.Compare(p.serial, other.serial))
}

// lostManifest returns the newest manifest if that is broken. An earlier one would silently lack versions, and may
// refer to data that is gone.
func (f *finder) lostManifest() *brokenManifest {
	var lost *brokenManifest
	for i, m := range f.broken {
		if !f.superseded(m.manifestPlace) && (lost == nil || m.compare(lost.manifestPlace) > 0) {
			lost = &f.broken[i]
		}
	}
	if lost != nil && f.note != nil {
		named := fromBlockRef(f.note.Manifest)
		if named.Ordinal == lost.ref.Ordinal && named.Block == lost.ref.Block {
			lost.ref = named // Only the note has the checksum of a root that cannot be read.
		}
	}
	return lost
}

// superseded reports whether the newest whole manifest was written after another one.
func (f *finder) superseded(p manifestPlace) bool {
	whole := f.newest
	switch {
	case whole == nil:
		return false
	case p.epoch != 0:
		return p.compare(manifestPlace{epoch: whole.Epoch, serial: whole.Serial}) <= 0
	case whole.ref.Ordinal == p.ref.Ordinal:
		return whole.ref.Block > p.ref.Block
	}
	draftedAfterNote := whole.Epoch > f.note.Epoch || whole.Next > f.note.Next
	return draftedAfterNote || whole.ends(p.ref.Ordinal)
}

// maxBehindLost bounds each list of a head whose manifest is lost, so that the catalog can store the head.
const maxBehindLost = 512

// headBehind points a found head at a lost manifest. The head keeps only the segments that the manifest may not have
// taken over. It drops no segment for being absent, and lists no shards, which a recovery would drop.
func (f *finder) headBehind(lost *brokenManifest, h catalog.Head) catalog.Head {
	h.Manifest = lost.ref.blockRef(f.id)
	h.Dropped = slices.DeleteFunc(h.Dropped, func(seg atoll.SegmentID) bool { return f.dropped[seg.Ordinal] != seg })
	h.Unsealed = slices.DeleteFunc(h.Unsealed, func(u catalog.Unsealed) bool {
		return !f.scanned[u.Seg.Ordinal] || f.lanes[u.Seg.Ordinal] == catalog.Shards
	})
	h.Sealed, h.Unsealed, h.Dropped = lastBehindLost(h.Sealed), lastBehindLost(h.Unsealed), lastBehindLost(h.Dropped)
	return h
}

func lastBehindLost[T any](list []T) []T { return list[max(0, len(list)-maxBehindLost):] }
