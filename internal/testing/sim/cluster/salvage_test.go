package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/node"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// These kinds of records are part of the stored format.
const (
	recordRemap       segment.Kind = 4
	recordNote        segment.Kind = 5
	recordMark        segment.Kind = 6
	recordVersionRoot segment.Kind = 8
	firstDataRecord   segment.Kind = 16
)

// storedSegment is what the disks hold of a segment.
type storedSegment struct {
	id      atoll.SegmentID
	opaque  bool // It is coded or in the bulk lane, or a replica is damaged.
	records []segment.Record
}

// onlyData reports whether the segment holds writes, and no part of a map or manifest.
func (s *storedSegment) onlyData() bool {
	return !s.opaque && !slices.ContainsFunc(s.records, func(r segment.Record) bool {
		return r.Kind < firstDataRecord && r.Kind != recordNote && r.Kind != recordMark
	})
}

// wrote reports whether a write in the segment covers a block of a volume.
func (s *storedSegment) wrote(block int) bool {
	return slices.ContainsFunc(s.records, func(r segment.Record) bool {
		return r.Kind == firstDataRecord && r.Key <= uint64(block) && uint64(block) < r.Key+uint64(r.Blocks)
	})
}

func (s *storedSegment) read(ctx context.Context, n *node.Node, length atoll.BlockNo) {
	for at := atoll.BlockNo(0); at < length; {
		buf, err := n.Index(ctx, s.id, at, 1)
		if err != nil {
			s.opaque = true
			return
		}
		block := slices.Clone(buf.Bytes())
		buf.Release()
		h, err := segment.ParseHeader(block)
		if err != nil || isShard(block) {
			s.opaque = true
			return
		}
		for i := range h.Records() {
			s.records = append(s.records, h.Record(i))
		}
		s.opaque, at = s.opaque || h.Bulk(), h.Next()
	}
}

// storedSegments reads the segments of a medium that are not empty.
func (w *world) storedSegments(id string) map[atoll.Ordinal]*storedSegment {
	all := map[atoll.Ordinal]*storedSegment{}
	for _, d := range w.disks() {
		d.inspect(func(n *node.Node, list []wire.SegmentInfo) {
			for _, info := range filter(list, func(s wire.SegmentInfo) bool { return s.Seg.Medium.String() == id && s.Length > 0 }) {
				if all[info.Seg.Ordinal] == nil {
					all[info.Seg.Ordinal] = &storedSegment{id: info.Seg}
				}
				all[info.Seg.Ordinal].read(w.ctx, n, info.Length)
			}
		})
	}
	return all
}

// spares reports whether losing a segment leaves everything that the disks held at an earlier time.
func spares(earlier, now map[atoll.Ordinal]*storedSegment, lost *storedSegment) bool {
	for o, s := range earlier {
		if now[o] == nil || s.id == lost.id {
			return false
		}
	}
	for o, s := range now { // What has moved since is read from its new place.
		for _, r := range s.records {
			if earlier[o] == nil && (r.Kind == recordRemap || r.Kind == recordVersionRoot && holds(earlier, r)) {
				return false
			}
		}
	}
	return true
}

func holds(segments map[atoll.Ordinal]*storedSegment, r segment.Record) bool {
	for _, s := range segments {
		if slices.Contains(s.records, r) {
			return true
		}
	}
	return false
}

// sealTime is how long a medium without clients takes to seal its segments.
const sealTime = 45 * time.Second

// destroySegment removes a segment from all disks. The operator salvages the medium, reads what is left, and deletes it.
func (w *world) destroySegment() {
	w.logf("episode: destroyed segment")
	m := pick(w, w.media...)
	if m.parent { // Its clones would lose data too.
		return
	}
	id := m.describe().Id
	concurrently(w.media, (*medium).pause)
	w.within(statusLag, "make a version", func() error { return errorOf(m.newVersion()) })
	time.Sleep(sealTime)
	earlier, oldVersions := w.storedSegments(id), len(m.versions)
	for range 1 + w.rng.IntN(3) {
		w.within(statusLag, "write", func() error { return m.connect(pick(w, w.gateways()...), m.name, m.writeSome) })
		if !w.oneIn(3) {
			w.within(statusLag, "make a version", func() error { return errorOf(m.newVersion()) })
		}
	}
	time.Sleep(5 * time.Second) // The versions enter the manifest.
	current := m.checkContents()
	w.forget(m)

	lost, spared := w.removeSegment(id, earlier)
	untouched := func(key int) bool { return m.isVolume() && lost.onlyData() && !lost.wrote(key) }
	losses, err := m.salvage()
	if err != nil && (spared || lost.onlyData()) {
		w.failf("%s has a whole manifest, but no salvage: %v", m.name, err)
	}
	for i, v := range m.versions {
		m.checkRemains(v.name, func(key int) bool { return spared && i < oldVersions || untouched(key) },
			func(key int, value int64) bool { return value == v.values[key] })
	}
	truncated := strings.Contains(losses, "the last writes")
	m.checkRemains(m.name, untouched, func(key int, value int64) bool {
		older := value == 0 || slices.ContainsFunc(m.history[key], func(a access) bool { return a.value == value })
		return value == current[key] || truncated && older
	})
	w.covered("destroyed segment")
}

// removeSegment stops all servers, and starts them without a segment of a medium. As often as not, that is the last one.
func (w *world) removeSegment(id string, earlier map[atoll.Ordinal]*storedSegment) (lost *storedSegment, spared bool) {
	stop := pick(w, (*machine).terminate, (*machine).kill)
	concurrently(w.machines, func(m *machine) {
		m.down++
		stop(m)
	})
	now := w.storedSegments(id)
	ordinals := slices.Sorted(maps.Keys(now))
	lost = now[pick(w, pick(w, ordinals...), slices.Max(ordinals))]
	spared = spares(earlier, now, lost)
	w.logf("segment %v of %v is destroyed; only data: %t; older versions spared: %t", lost.id, ordinals, lost.onlyData(), spared)
	for _, d := range w.disks() {
		w.must("remove a segment", unlessAbsent(nil, d.files.Remove(fmt.Sprintf("%s/%v.seg", node.SegmentsDir, lost.id))))
	}
	for _, m := range w.machines {
		m.down--
		m.boot()
	}
	w.within(w.plan.recovery, "all servers start", w.allServe)
	time.Sleep(statusLag)
	return lost, spared
}

// salvage does what "atoll volume recover --salvage" does, if the medium does not open.
func (m *medium) salvage() (losses string, err error) {
	done, err := call(m.w, m.w.api().Volumes.SalvageVolume, &atollv1.SalvageVolumeRequest{Name: m.name})
	if errors.Is(err, atoll.ErrInvalid) {
		return "", nil
	}
	if err == nil {
		m.w.logf("%s has lost %q; %s", m.name, done.Losses, done.OpenError)
		m.w.covered("salvage")
	}
	return strings.Join(done.GetLosses(), "\n"), err
}

// checkRemains reads each register by itself. Those that are left must read, and any that reads must be right.
func (m *medium) checkRemains(name string, left func(key int) bool, right func(key int, value int64) bool) {
	w, read := m.w, map[int]int64{}
	ctx, cancel := context.WithTimeout(w.ctx, requestLimit)
	defer cancel()
	err := m.connect(pick(w, w.gateways()...), name, func(c connection) (failure error) {
		for key := range m.registers {
			values, err := c.read(ctx, key, 1)
			if err != nil {
				failure = err
				continue
			}
			read[key] = values[0]
		}
		return failure
	})
	w.logf("%d of %d registers of %s are left", len(read), m.registers, name)
	for key := range m.registers {
		value, ok := read[key]
		if ok && !right(key, value) {
			w.failf("%s[%d] reads %d after the loss of a segment", name, key, value)
		}
		if !ok && left(key) {
			w.failf("%s[%d] did not need the lost segment, but does not read: %v", name, key, err)
		}
	}
}
