package medium

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// An earlier manifest can replace a lost one, because replay from its mark repeats the writes and
// versions since. The nodes supply what the lost manifests said of later segments. A segment that
// none of them holds may have had writes: unless the sequence numbers go on without a gap, it enters
// the table as a hot one, at which replay fails. Nothing is stored until the next manifest.

// skipVersions is how far version numbers jump at a fallback, which may have lost some. Clones, mirrors and
// copies name versions by number, and must not find other contents under one.
const skipVersions = 100_000

// A fallback goes further back than to the newest whole manifest only in media of up to maxFullReplay bytes,
// since the replayed map must fit into memory, and only within the last maxSearched segments.
const (
	maxFullReplay = 64 << 30
	maxSearched   = 64
)

// fallback is a search for an earlier manifest.
type fallback struct {
	m       *Medium
	pins    []catalog.Pin
	held    map[atoll.Ordinal]stream.Copy // This is the best replica of each segment.
	listed  map[atoll.Ordinal]catalog.Sealed
	surveys map[atoll.Ordinal]*survey
}

// candidate is a manifest to fall back to. Without one, it stands for the beginning of the log.
type candidate struct {
	*foundManifest
	head  catalog.Head    // The head lists the segments that came later.
	reach uint64          // Replay gets to this sequence number.
	cut   []atoll.Ordinal // Writes may be missing behind these segments.
}

// survey is what the batch headers of a segment say, as far as they can be read.
type survey struct {
	lane        catalog.Lane
	salt        crypt.Salt
	first, last uint64 // These are sequence numbers, or 0.
	manifests   []Ref  // Their checksums are not known.
	damaged     bool
}

// fallBack loads the newest whole manifest that the nodes hold, after the head's has failed with cause.
func (m *Medium) fallBack(ctx context.Context, h catalog.Head, cause error) error {
	copies, err := m.opts.Nodes.List(ctx, m.id)
	if err != nil {
		return fmt.Errorf("search all nodes for an earlier manifest: %v: %w", err, atoll.ErrUnavailable)
	}
	f := newFallback(m, h, copies)
	if f.pins, err = m.opts.Catalog.Pins(ctx, m.id); err != nil {
		return err
	}
	c, err := f.choose(ctx, h)
	if err != nil {
		return err
	}
	if c == nil {
		return fmt.Errorf("no earlier manifest is left, nor the beginning of the log: %w", cause)
	}
	m.table, m.mu.doomed, m.mu.ref = newTable(), nil, Ref{}
	m.loss, m.cut = Loss{FellBack: true, Clones: f.lostClones(c)}, append(m.cut, c.cut...)
	if err := m.loadManifest(ctx, c.head); err != nil {
		return err
	}
	m.mu.lastNumber += skipVersions
	m.table.each(func(o atoll.Ordinal, s *slot) {
		_, held := f.held[o]
		if st, _, _ := s.get(); st == stateLive && !held {
			m.loss.DataBytes += s.likely().Bytes()
		}
	})
	return nil
}

func newFallback(m *Medium, h catalog.Head, copies []stream.Copy) *fallback {
	f := &fallback{m: m, held: map[atoll.Ordinal]stream.Copy{}, listed: map[atoll.Ordinal]catalog.Sealed{}, surveys: map[atoll.Ordinal]*survey{}}
	for _, c := range copies {
		other := f.held[c.Seg.Ordinal]
		longer := c.Sealed == other.Sealed && c.Length > other.Length
		better := c.Sealed && !other.Sealed || longer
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

// choose returns the newest whole manifest. If that one refers to segments that are gone, choose prefers
// an earlier one that does not, and from which replay gets as far. It returns nil if there is none at all.
func (f *fallback) choose(ctx context.Context, h catalog.Head) (*candidate, error) {
	stored := int64(0)
	for _, c := range f.held {
		stored += c.Length.Bytes()
	}
	list, err := f.search(ctx, stored <= maxFullReplay)
	if err != nil {
		return nil, err
	}
	var newest *candidate
	for _, c := range list {
		if err := f.rebuild(ctx, c, h); err != nil {
			return nil, err
		}
		if c.foundManifest == nil && c.reach == 0 && f.m.Info().Parent == nil {
			continue // The medium would be empty.
		}
		newest = cmp.Or(newest, c)
		keepsAsMuch := c.reach >= newest.reach && f.lostClones(c) <= f.lostClones(newest)
		if keepsAsMuch && !f.lacksData(c) {
			return c, nil
		}
	}
	return newest, nil
}

// lostClones counts the clones whose versions a candidate does not list.
func (f *fallback) lostClones(c *candidate) (n int) {
	var st State
	if c.foundManifest != nil {
		st = c.state()
	}
	for _, pin := range f.pins {
		if pin.Clone != 0 && st.Find(pin.Version) == nil {
			n++
		}
	}
	return n
}

// search reads the log backwards, and returns whole manifests, the newest first. A newer one than
// those found so far can only lie in a segment whose end they do not know.
func (f *fallback) search(ctx context.Context, further bool) (list []*candidate, err error) {
	ordinals := slices.Sorted(maps.Keys(f.held))
	for i, o := range slices.Backward(ordinals) {
		recent := further && len(ordinals)-i <= maxSearched
		if len(list) > 0 && list[0].ends(o) && !recent {
			continue
		}
		k, err := f.lastWhole(ctx, o)
		if err != nil {
			return nil, err
		}
		if k != nil {
			list = append(list, &candidate{foundManifest: k})
			slices.SortStableFunc(list, func(a, b *candidate) int {
				return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Serial, a.Serial))
			})
		}
	}
	_, beginsEmpty := f.held[1] // The log of a flattened clone begins later, and with its parent's contents.
	if further && (beginsEmpty || f.m.Info().Parent != nil) {
		list = append(list, &candidate{})
	}
	return list, nil
}

// lastWhole returns the last manifest in a segment that loads, or nil.
func (f *fallback) lastWhole(ctx context.Context, o atoll.Ordinal) (*foundManifest, error) {
	s, err := f.survey(ctx, o)
	if err != nil {
		return nil, err
	}
	for _, ref := range slices.Backward(s.manifests) {
		k, err := f.load(ctx, ref)
		if !Damaged(err) {
			return k, err
		}
	}
	return nil, nil
}

// load reads a manifest whose checksum is not known.
func (f *fallback) load(ctx context.Context, ref Ref) (*foundManifest, error) {
	m, root := f.m, make([]byte, ref.Blocks.Bytes())
	if err := m.opts.Nodes.Read(ctx, ref.segment(m.id), ref.Block, root); err != nil {
		return nil, err
	}
	ref.CRC = segment.CRC(root)
	man, err := loadRoot(m.id, ref, func(r Ref) ([]byte, error) { return m.readOwn(ctx, r) })
	if err != nil {
		return nil, err
	}
	k := &foundManifest{manifest: man, ref: ref}
	k.table, err = man.entries(m.blocks(ctx), anyEntry)
	if err != nil {
		return nil, err
	}
	for o, s := range f.listed {
		if s.Length == 0 && k.table[o].State == stateLive {
			return nil, fmt.Errorf("the manifest has never come into force: %w", atoll.ErrNotExist)
		}
	}
	wasClone := k.table[1].State == stateNone
	if note := noteBehind(root); note != nil {
		wasClone = note.Medium.Parent != nil
	}
	if wasClone && m.Info().Parent == nil {
		return nil, fmt.Errorf("the manifest may need a former parent: %w", atoll.ErrNotExist)
	}
	if !k.RootRef.IsZero() {
		_, err = m.readOwn(ctx, k.RootRef)
	}
	return k, err
}

// entry returns what the manifest says of a segment.
func (c *candidate) entry(o atoll.Ordinal) entry {
	if c.foundManifest == nil {
		return entry{}
	}
	chunk := int(o-1)/chunkEntries - c.First
	omitted := chunk >= 0 && chunk < len(c.Chunks) && c.Chunks[chunk].IsZero()
	if chunk < 0 || omitted {
		return entry{State: stateGone}
	}
	return c.table[o]
}

// ends reports whether the manifest knows how a segment ended.
func (c *candidate) ends(o atoll.Ordinal) bool {
	st := c.entry(o).State
	return st != stateNone && st != stateOpen
}

// survey reads the batch headers of a segment that the nodes hold.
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
	s.damaged, f.surveys[o] = Damaged(err), s
	return s, nil
}

// lacksData reports whether a manifest may need a segment that no node holds. Its counts leave out moved blocks.
func (f *fallback) lacksData(c *candidate) bool {
	compacted, lacksTarget := false, false
	for o := f.m.base(); o < c.head.Next; o++ {
		e := c.entry(o)
		_, held := f.held[o]
		lacks := !held && (e.State == stateLive || e.State == stateOpen)
		if lacks && e.Live > 0 {
			return true
		}
		compacted = compacted || e.State == stateVirtual
		lacksTarget = lacksTarget || lacks && e.Lane != catalog.Hot
	}
	return compacted && lacksTarget
}

// rebuild derives a candidate's head and reach from the medium's head.
func (f *fallback) rebuild(ctx context.Context, c *candidate, h catalog.Head) error {
	base, copyset := f.m.base(), fromBlockRef(h.Manifest).Copyset
	mark := Mark{Ordinal: base, Seq: 1}
	h.Manifest, h.Sealed, h.Dropped, h.Abandoned = nil, slices.Clone(h.Sealed), slices.Clone(h.Dropped), slices.Clone(h.Abandoned)
	if c.foundManifest != nil {
		h.Manifest, mark = c.ref.blockRef(f.m.id), c.Mark
	}
	c.head, c.reach = h, mark.Seq-1
	var absent []atoll.Ordinal // These segments lie behind the last hot one, and may have been hot too.
	var short []atoll.Ordinal  // This is the last hot one, if it may have been longer.
	last, complete := c.reach, true
	for o := base; o < h.Next; o++ {
		lane, known, err := f.place(ctx, c, o)
		_, held := f.held[o]
		switch {
		case err != nil:
			return err
		case !known:
			absent = append(absent, o)
		case lane != catalog.Hot || o < mark.Ordinal:
		case !held:
			complete = false
		default:
			s, err := f.survey(ctx, o)
			if err != nil {
				return err
			}
			continues := s.first != 0 && s.first <= last+1
			if !continues && short != nil {
				c.cut, complete = append(c.cut, short...), false
			}
			short = nil
			if _, listed := f.listed[o]; !listed && !c.ends(o) && !f.held[o].Sealed {
				short = []atoll.Ordinal{o}
			}
			complete = c.placeAbsent(absent, mark, copyset, continues) && complete && s.first != 0
			absent, last = nil, max(last, s.last)
			if complete {
				c.reach = last
			}
			complete = complete && !s.damaged
		}
	}
	c.cut = append(c.cut, short...)
	c.placeAbsent(absent, mark, copyset, false)
	return nil
}

// place adds a segment that only the nodes know to a candidate's head. It returns its lane, which is Shards if it holds
// nothing to replay, and whether anything is known of its end.
func (f *fallback) place(ctx context.Context, c *candidate, o atoll.Ordinal) (lane catalog.Lane, known bool, err error) {
	h, e, ended := &c.head, c.entry(o), c.ends(o)
	listed, inHead := f.listed[o]
	replica, held := f.held[o]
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
	if s.damaged && s.first == 0 { // Not even its lane is known.
		return 0, false, nil
	}
	if s.lane == catalog.Shards { // Only the lost remaps led to its blocks.
		h.Dropped = append(h.Dropped, replica.Seg)
		return s.lane, true, nil
	}
	if e.State == stateOpen {
		s.lane, s.salt = e.Lane, e.Salt
	}
	h.Sealed = append(h.Sealed, catalog.Sealed{Seg: replica.Seg, Lane: s.lane, Length: replica.Length, Salt: s.salt})
	return s.lane, true, nil
}

// placeAbsent adds segments that no node holds to the head, and reports whether replay passes them. continues
// says that the hot lane goes on behind them without a gap.
func (c *candidate) placeAbsent(absent []atoll.Ordinal, mark Mark, copyset atoll.CopysetID, continues bool) (passes bool) {
	h, passes := &c.head, true
	for _, o := range absent {
		e := c.entry(o)
		s := catalog.Sealed{Seg: atoll.SegmentID{Medium: h.Medium, Ordinal: o, Copyset: cmp.Or(e.Copyset, copyset)}, Lane: catalog.Bulk, Length: atoll.BlockNo(e.Live) + 1}
		mayBeHot := e.State != stateOpen || e.Lane == catalog.Hot
		switch {
		case mayBeHot && !continues && o >= mark.Ordinal:
			s.Lane, passes = catalog.Hot, false
			if o == mark.Ordinal {
				s.Length = max(s.Length, mark.Block+1)
			}
		case e.State != stateOpen: // An open one may hold blocks or records of the manifest.
			h.Abandoned = append(h.Abandoned, catalog.OrdinalRange{First: o, Last: o})
			continue
		}
		h.Sealed = append(h.Sealed, s)
	}
	return passes
}
