package medium

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/crypt"
	"github.com/atollstore/atoll/internal/segment"
	"github.com/atollstore/atoll/internal/stream"
)

// An earlier manifest can replace a lost one, because replay from its mark repeats the writes and
// versions since. The nodes supply what the lost manifests said of later segments. A segment that
// none of them holds may have had writes: unless the sequence numbers go on without a gap, it enters
// the table as a hot one, at which replay fails. Nothing is stored until the next manifest.

// skipVersions is how far version numbers jump when a fallback may have lost some. Clones, mirrors and
// copies name versions by number, and must not find other contents under one.
const skipVersions = 100_000

// maxFullReplay bounds the media whose whole log a fallback may replay, since their map must fit into memory.
const maxFullReplay = 64 << 30

// fallback is a search for an earlier manifest.
type fallback struct {
	m       *Medium
	held    map[atoll.Ordinal]stream.Copy // This is the best replica of each segment.
	listed  map[atoll.Ordinal]catalog.Sealed
	surveys map[atoll.Ordinal]*survey
	best    *known // best is nil while no whole manifest has been found.
}

// survey is what the batch headers of a segment say, as far as they can be read.
type survey struct {
	lane        catalog.Lane
	salt        crypt.Salt
	first, last uint64 // These are sequence numbers, or 0.
	manifests   []Ref  // Their checksums are not known.
}

// fallBack loads the newest whole manifest that the nodes hold, after the head's has failed with cause.
func (m *Medium) fallBack(ctx context.Context, h catalog.Head, cause error) error {
	copies, err := m.opts.Nodes.List(ctx, m.id)
	if err != nil {
		return fmt.Errorf("search all nodes for an earlier manifest: %v: %w", err, atoll.ErrUnavailable)
	}
	f := newFallback(m, h, copies)
	if err := f.search(ctx); err != nil {
		return err
	}
	h, replays, complete, err := f.choose(ctx, h)
	if err != nil {
		return err
	}
	if h.Manifest == nil && !replays && m.Info().Parent == nil {
		return fmt.Errorf("no earlier manifest is left, nor the beginning of the log: %w", cause)
	}
	m.table, m.mu.doomed, m.mu.ref, m.loss = newTable(), nil, Ref{}, Loss{FellBack: true}
	if err := m.loadManifest(ctx, h); err != nil {
		return err
	}
	if !complete {
		m.mu.lastNumber += skipVersions
	}
	spread := m.table.spread()
	m.table.each(func(o atoll.Ordinal, s *slot) {
		_, held := f.held[o]
		if st, _, _ := s.get(); st == stateLive && !held {
			m.loss.DataBytes += m.table.likely(o, s, spread).Bytes()
		}
	})
	return nil
}

func newFallback(m *Medium, h catalog.Head, copies []stream.Copy) *fallback {
	f := &fallback{m: m, held: map[atoll.Ordinal]stream.Copy{}, listed: map[atoll.Ordinal]catalog.Sealed{}, surveys: map[atoll.Ordinal]*survey{}}
	for _, c := range copies {
		other := f.held[c.Seg.Ordinal]
		better := c.Sealed && !other.Sealed || c.Sealed == other.Sealed && c.Length > other.Length
		if c.Length > 0 && c.Seg.Ordinal < h.Next && better {
			f.held[c.Seg.Ordinal] = c
		}
	}
	for _, s := range h.Sealed {
		f.listed[s.Seg.Ordinal] = s
	}
	for _, seg := range h.Dropped {
		f.listed[seg.Ordinal] = catalog.Sealed{Seg: seg}
	}
	return f
}

// search reads the log backwards. A newer manifest than the best lies in a segment whose end that one does not know.
func (f *fallback) search(ctx context.Context) error {
	for _, o := range slices.Backward(slices.Sorted(maps.Keys(f.held))) {
		if _, ended := f.entry(o); ended {
			continue
		}
		s, err := f.survey(ctx, o)
		if err != nil {
			return err
		}
		for _, ref := range slices.Backward(s.manifests) {
			err := f.consider(ctx, ref)
			if err == nil {
				break
			}
			if !Damaged(err) {
				return err
			}
		}
	}
	return nil
}

// consider loads a manifest, and keeps it if it is the newest so far.
func (f *fallback) consider(ctx context.Context, ref Ref) error {
	m, root := f.m, make([]byte, ref.Blocks.Bytes())
	if err := m.opts.Nodes.Read(ctx, ref.segment(m.id), ref.Block, root); err != nil {
		return err
	}
	ref.CRC = segment.CRC(root)
	k, err := newForeign(m.opts, m.id).load(ctx, catalog.Head{Manifest: ref.blockRef(m.id)})
	if err == nil && !k.man.RootRef.IsZero() {
		_, err = m.readOwn(ctx, k.man.RootRef)
	}
	if err != nil {
		return err
	}
	if f.best == nil || cmp.Or(cmp.Compare(k.man.Epoch, f.best.man.Epoch), cmp.Compare(k.man.Serial, f.best.man.Serial)) > 0 {
		f.best = k
	}
	return nil
}

// entry returns what the best manifest says of a segment, and whether that includes how it ended.
func (f *fallback) entry(o atoll.Ordinal) (e entry, ended bool) {
	if f.best == nil {
		return e, false
	}
	chunk := int(o-1)/chunkEntries - f.best.man.First
	if chunk < 0 || chunk < len(f.best.man.Chunks) && f.best.man.Chunks[chunk].IsZero() {
		return entry{State: stateGone}, true
	}
	e = f.best.entry(o)
	return e, e.State != stateNone && e.State != stateOpen
}

// survey reads the batch headers of a segment that the nodes hold. One without a readable header counts as hot.
func (f *fallback) survey(ctx context.Context, o atoll.Ordinal) (*survey, error) {
	if s := f.surveys[o]; s != nil {
		return s, nil
	}
	c, s := f.held[o], &survey{lane: catalog.Hot}
	errCoded := errors.New("the segment is coded")
	err := f.m.opts.Nodes.Headers(ctx, c.Seg, 0, c.Length, func(h segment.Header) error {
		if _, _, coded, _ := segment.ParseShard(h); coded {
			s.lane = catalog.Shards
			return errCoded
		}
		if h.Bulk() {
			s.lane = catalog.Bulk
		}
		s.salt, s.first, s.last = crypt.Salt(h.Salt()), cmp.Or(s.first, h.Seq()), h.Seq()+uint64(h.Records())-1
		block := h.Offset() + 1
		for i := range h.Records() {
			r := h.Record(i)
			if r.Kind == kindManifest {
				s.manifests = append(s.manifests, Ref{Ordinal: o, Copyset: c.Seg.Copyset, Block: block, Blocks: atoll.BlockNo(r.Blocks)})
			}
			block += atoll.BlockNo(r.Blocks)
		}
		return nil
	})
	if err != nil && !errors.Is(err, errCoded) && !Damaged(err) {
		return nil, fmt.Errorf("search segment %d for an earlier manifest: %w", o, err)
	}
	f.surveys[o] = s
	return s, nil
}

// choose is rebuild. If the best manifest leads to lost segments, and the log is complete from its
// beginning, choose does without a manifest.
func (f *fallback) choose(ctx context.Context, h catalog.Head) (_ catalog.Head, replays, complete bool, err error) {
	chosen, stored := h, int64(0)
	replays, complete, err = f.rebuild(ctx, &chosen)
	for _, c := range f.held {
		stored += c.Length.Bytes()
	}
	if err != nil || f.best == nil || complete && !f.lacksSegments() || stored > maxFullReplay {
		return chosen, replays, complete, err
	}
	f.best = nil
	begins, whole, err := f.rebuild(ctx, &h)
	if begins && whole {
		return h, true, true, err
	}
	return chosen, replays, complete, err
}

// lacksSegments reports whether the best manifest lists a segment that no node holds.
func (f *fallback) lacksSegments() bool {
	for o := f.m.base(); o < f.best.man.Next; o++ {
		e, _ := f.entry(o)
		if _, held := f.held[o]; !held && (e.State == stateLive || e.State == stateOpen) {
			return true
		}
	}
	return false
}

// rebuild turns h into the head that goes with the best manifest. It reports whether replay finds
// anything before the first missing segment of the hot lane, and whether none is missing.
func (f *fallback) rebuild(ctx context.Context, h *catalog.Head) (replays, complete bool, err error) {
	base, copyset := f.m.base(), fromBlockRef(h.Manifest).Copyset
	mark := Mark{Ordinal: base, Seq: 1}
	h.Manifest, h.Sealed, h.Dropped, h.Abandoned = nil, slices.Clone(h.Sealed), slices.Clone(h.Dropped), slices.Clone(h.Abandoned)
	if f.best != nil {
		h.Manifest, mark = f.best.ref.blockRef(f.m.id), f.best.man.Mark
	}
	var absent []atoll.Ordinal // These segments lie behind the last hot one, and may have been hot too.
	last := mark.Seq - 1
	complete = true
	for o := base; o < h.Next; o++ {
		lane, known, err := f.place(ctx, h, o)
		_, held := f.held[o]
		switch {
		case err != nil:
			return false, false, err
		case !known:
			absent = append(absent, o)
		case lane != catalog.Hot || o < mark.Ordinal:
		case !held:
			complete = false
		default:
			s, err := f.survey(ctx, o)
			if err != nil {
				return false, false, err
			}
			continues := s.first != 0 && s.first <= last+1
			complete = f.placeAbsent(h, absent, mark, copyset, continues) && complete && s.first != 0
			replays, absent, last = replays || complete, nil, max(last, s.last)
		}
	}
	return replays, f.placeAbsent(h, absent, mark, copyset, false) && complete, nil
}

// place adds a segment that only the nodes know to h. It returns its lane, which is Shards if it holds
// nothing to replay, and whether anything is known of its end.
func (f *fallback) place(ctx context.Context, h *catalog.Head, o atoll.Ordinal) (lane catalog.Lane, known bool, err error) {
	e, ended := f.entry(o)
	listed, inHead := f.listed[o]
	c, held := f.held[o]
	switch {
	case ended && e.State == stateLive:
		return e.Lane, true, nil
	case inHead && listed.Length > 0:
		return listed.Lane, true, nil
	case ended || inHead || lists(catalog.Head{Abandoned: h.Abandoned}, atoll.SegmentID{Ordinal: o}):
		return catalog.Shards, true, nil
	case !held:
		return 0, false, nil
	}
	s, err := f.survey(ctx, o)
	if err != nil {
		return 0, false, err
	}
	if s.lane == catalog.Shards { // Only the lost remaps led to its blocks.
		h.Dropped = append(h.Dropped, c.Seg)
		return s.lane, true, nil
	}
	if e.State == stateOpen {
		s.lane, s.salt = e.Lane, e.Salt
	}
	h.Sealed = append(h.Sealed, catalog.Sealed{Seg: c.Seg, Lane: s.lane, Length: c.Length, Salt: s.salt})
	return s.lane, true, nil
}

// placeAbsent adds segments that no node holds to h, and reports whether replay passes them. continues
// says that the hot lane goes on behind them without a gap.
func (f *fallback) placeAbsent(h *catalog.Head, absent []atoll.Ordinal, mark Mark, copyset atoll.CopysetID, continues bool) (passes bool) {
	passes = true
	for _, o := range absent {
		e, _ := f.entry(o)
		s := catalog.Sealed{Seg: atoll.SegmentID{Medium: h.Medium, Ordinal: o, Copyset: cmp.Or(e.Copyset, copyset)}, Lane: catalog.Bulk, Length: atoll.BlockNo(e.Live) + 1}
		mayBeHot := e.State != stateOpen || e.Lane == catalog.Hot
		switch {
		case mayBeHot && !continues && o >= mark.Ordinal:
			s.Lane, passes = catalog.Hot, false
			if o == mark.Ordinal {
				s.Length = max(s.Length, mark.Block+1)
			}
		case e.Live == 0:
			h.Abandoned = append(h.Abandoned, catalog.OrdinalRange{First: o, Last: o})
			continue
		}
		h.Sealed = append(h.Sealed, s)
	}
	return passes
}
