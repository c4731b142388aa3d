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

// noted returns what a note repeats beside a head.
func (m *Medium) noted(h catalog.Head) *noted {
	rec := m.Info()
	n := &noted{Medium: rec, Rev: rec.Rev, Generation: h.Generation, Salts: saltsOf(h)}
	sets := m.opts.Catalog.State().Copysets
	for _, u := range h.Unsealed {
		set, is := sets[u.Seg.Copyset]
		whole := is && set.Depth() == 0 // The members of one half say nothing about the other.
		if whole && !slices.ContainsFunc(n.Sets, func(s catalog.Copyset) bool { return s.ID == set.ID }) {
			n.Sets = append(n.Sets, catalog.Copyset{ID: set.ID, Nodes: set.Nodes, Version: set.Version})
		}
	}
	return n
}

// Found is what nodes tell of a medium when the catalog knows too little: nothing, or
// only how it was when a backup was taken.
type Found struct {
	// Head is the newest one, without owner and Rev, under an epoch that no writer had.
	// It does not say which copies are not verified.
	Head catalog.Head
	// Record is the medium's newest record in the log, of revision RecordRev in the
	// catalog that was lost; nil if there is none.
	Record           *catalog.Medium
	RecordRev        int64
	RecordGeneration int64
	Sets             []catalog.Copyset // that the notes name
	Key              crypt.Wrapped     // of the medium, nil if the log has none
}

// Doubt lists the copies of sealed segments as not verified that members of their
// copysets do not hold, or not whole. copies is what Find was given.
func (f *Found) Doubt(st *catalog.State, copies []stream.Copy) {
	whole := map[atoll.SegmentID]map[atoll.NodeID]atoll.BlockNo{}
	for _, c := range copies {
		if c.Sealed && !c.Damaged {
			if whole[c.Seg] == nil {
				whole[c.Seg] = map[atoll.NodeID]atoll.BlockNo{}
			}
			whole[c.Seg][c.Node] = c.Length
		}
	}
	for i := range f.Head.Sealed {
		s := &f.Head.Sealed[i]
		for _, n := range st.CopysetOf(s.Seg).Nodes {
			if whole[s.Seg][n] != s.Length && len(s.Unverified) < atoll.MaxCopies {
				s.Unverified = append(s.Unverified, n)
			}
		}
	}
}

// skipEpochs is how far the epoch of a head that was found lies above all that were
// seen: owners that wrote nothing leave no trace but fences.
const skipEpochs = 1 << 10

// Find looks for the newest state of a medium in what nodes hold: copies is all that
// they list of it, base its first own ordinal if that is known, else 0.
//
// Every manifest says what became of the segments before it; what came later is in the
// notes and on the nodes themselves. So the log is read backwards, headers only, up to
// the first note or manifest, and then those segments too that were open when that was
// written. A manifest that was durable but never came into force is as good as one that
// did: what it takes over is in the catalog before, and nothing is deleted because of it
// until later. A length that neither says is what Open finds by its rules (R1 to R3):
// at most records are there twice, under their numbers (W4).
//
// The caller has made sure that copies misses no segment altogether. ErrNotExist if no
// node holds anything of the medium.
func Find(ctx context.Context, nodes *stream.Nodes, id atoll.MediumID, base atoll.Ordinal, copies []stream.Copy) (Found, error) {
	f := &finder{
		nodes: nodes, id: id, held: map[atoll.Ordinal][]stream.Copy{}, lanes: map[atoll.Ordinal]catalog.Lane{}, scanned: map[atoll.Ordinal]bool{},
		sealed: map[atoll.Ordinal]catalog.Sealed{}, dropped: map[atoll.Ordinal]atoll.SegmentID{}, salts: map[atoll.Ordinal]crypt.Salt{},
	}
	for _, c := range copies {
		f.held[c.Seg.Ordinal] = append(f.held[c.Seg.Ordinal], c)
		f.epoch = max(f.epoch, c.Epoch)
	}
	if len(f.held) == 0 {
		return Found{}, fmt.Errorf("find medium %v on the nodes: %w", id, atoll.ErrNotExist)
	}
	found, err := f.find(ctx, base)
	if err != nil {
		return Found{}, fmt.Errorf("find medium %v on the nodes: %w", id, err)
	}
	return found, nil
}

// finder collects what the log says.
type finder struct {
	nodes   *stream.Nodes
	id      atoll.MediumID
	held    map[atoll.Ordinal][]stream.Copy
	scanned map[atoll.Ordinal]bool
	lanes   map[atoll.Ordinal]catalog.Lane
	epoch   atoll.Epoch
	next    atoll.Ordinal
	sealed  map[atoll.Ordinal]catalog.Sealed // by notes
	dropped map[atoll.Ordinal]atoll.SegmentID
	roots   []Ref // of manifests
	rec     *noted
	sets    map[atoll.CopysetID]catalog.Copyset

	salts       map[atoll.Ordinal]crypt.Salt // by notes and batch headers
	manifestKey crypt.Wrapped
}

func (f *finder) find(ctx context.Context, base atoll.Ordinal) (Found, error) {
	ordinals := slices.Sorted(maps.Keys(f.held))
	f.next, f.sets = ordinals[len(ordinals)-1]+1, map[atoll.CopysetID]catalog.Copyset{}
	var open []atoll.Ordinal // when the first hint was written
	hint := false
	for _, o := range slices.Backward(ordinals) {
		if hint && !slices.Contains(open, o) {
			continue
		}
		was, err := f.scan(ctx, o)
		if err != nil {
			return Found{}, err
		}
		if was != nil {
			hint, open = true, append(open, was...)
		}
	}
	man, table, err := f.manifest(ctx)
	if err != nil {
		return Found{}, err
	}
	if f.rec != nil && base == 0 {
		base = f.rec.Medium.Base()
	}
	out := Found{Head: catalog.Head{Medium: f.id, Epoch: f.epoch + skipEpochs, Next: f.next}, Sets: slices.Collect(maps.Values(f.sets))}
	from := max(base, 1)
	if man != nil {
		out.Head.Manifest, f.manifestKey = man.ref.blockRef(f.id), man.Key
		from = max(from, atoll.Ordinal(man.First*chunkEntries+1))
	}
	for o := from; o < f.next; o++ {
		f.place(&out.Head, o, table)
	}
	if f.rec != nil {
		out.Record, out.RecordRev, out.RecordGeneration = &f.rec.Medium, f.rec.Rev, f.rec.Generation
	}
	out.Key = f.key()
	return out, f.addSalts(ctx, &out.Head)
}

// place enters what is known of a segment that the manifest does not know the end of.
func (f *finder) place(h *catalog.Head, o atoll.Ordinal, table map[atoll.Ordinal]entry) {
	e, listed := table[o]
	if listed && e.State != stateNone && e.State != stateOpen {
		return
	}
	copies := f.held[o]
	switch s, is := f.sealed[o]; {
	case is:
		h.Sealed = append(h.Sealed, s)
	case f.dropped[o] != (atoll.SegmentID{}):
		h.Dropped = append(h.Dropped, f.dropped[o])
	case len(copies) == 0 && listed && e.State == stateOpen && e.Copyset != 0:
		h.Dropped = append(h.Dropped, atoll.SegmentID{Medium: f.id, Ordinal: o, Copyset: e.Copyset}) // registered, never written
	case len(copies) == 0:
		// Registered and never written, or dropped and gone: its copyset matters to
		// nobody, since no node holds anything.
		h.Dropped = append(h.Dropped, atoll.SegmentID{Medium: f.id, Ordinal: o, Copyset: f.anySet()})
	default:
		size := atoll.BlockNo(0)
		for _, c := range copies {
			size = max(size, c.Size, c.Length)
		}
		h.Unsealed = append(h.Unsealed, catalog.Unsealed{Seg: copies[0].Seg, Lane: f.lanes[o], Size: size})
	}
}

func (f *finder) anySet() atoll.CopysetID {
	for _, copies := range f.held {
		return copies[0].Seg.Copyset
	}
	return 0
}

// scan reads the headers of a segment and notes what is of this package. It returns
// the ordinals that were unsealed when a note or manifest in it was written, not nil if
// there is one.
func (f *finder) scan(ctx context.Context, o atoll.Ordinal) (open []atoll.Ordinal, err error) {
	if f.scanned[o] {
		return nil, nil
	}
	copies := slices.Clone(f.held[o])
	slices.SortStableFunc(copies, func(a, b stream.Copy) int { return cmp.Compare(b.Length, a.Length) })
	for _, c := range copies {
		var refs []ownRef
		if refs, err = f.headers(ctx, c); err != nil {
			continue // damaged or not reached: the next copy
		}
		f.scanned[o] = true
		for _, r := range refs {
			was, err := f.take(ctx, r)
			if err != nil {
				return nil, err
			}
			open = append(open, was...)
			if open == nil {
				open = []atoll.Ordinal{}
			}
		}
		return open, nil
	}
	return nil, fmt.Errorf("read segment %d: %w", o, errors.Join(err, atoll.ErrUnavailable))
}

// ownRef is a note or the root of a manifest.
type ownRef struct {
	kind segment.Kind
	ref  Ref
}

// headers reads a copy's headers and returns the notes and manifests in it. A batch
// that is not whole ends an unsealed one.
func (f *finder) headers(ctx context.Context, c stream.Copy) (refs []ownRef, err error) {
	node, err := f.nodes.Node(c.Node)
	if err != nil {
		return nil, err
	}
	for at := atoll.BlockNo(0); at < c.Length; {
		buf, err := node.Index(ctx, c.Seg, at, 256)
		if err != nil {
			return nil, err
		}
		p := buf.Bytes()
		n := len(p)
		for ; len(p) > 0; p = p[atoll.BlockSize:] {
			h, err := segment.ParseHeader(p)
			if err != nil {
				buf.Release()
				return nil, err
			}
			refs = f.header(h, refs)
			at = h.Next()
		}
		buf.Release()
		if n == 0 {
			break
		}
	}
	return refs, nil
}

func (f *finder) header(h segment.Header, refs []ownRef) []ownRef {
	seg := h.Segment()
	switch _, _, coded, _ := segment.ParseShard(h); {
	case coded:
		f.lanes[seg.Ordinal] = catalog.Shards
		return refs
	case h.Bulk():
		f.lanes[seg.Ordinal] = catalog.Bulk
	}
	f.epoch, f.salts[seg.Ordinal] = max(f.epoch, h.Epoch()), crypt.Salt(h.Salt())
	block, n := h.Offset()+1, 0
	for i := range h.Records() {
		r := h.Record(i)
		if r.Kind == kindManifest || r.Kind == kindNote {
			refs = append(refs, ownRef{r.Kind, Ref{Ordinal: seg.Ordinal, Copyset: seg.Copyset, Block: block, Blocks: atoll.BlockNo(r.Blocks)}})
		}
		block, n = block+atoll.BlockNo(r.Blocks), n+int(r.Blocks)
	}
	return refs
}

// take reads a note or the root of a manifest.
func (f *finder) take(ctx context.Context, r ownRef) (open []atoll.Ordinal, err error) {
	p, err := f.read(ctx, r.ref)
	if err != nil {
		return nil, err
	}
	if r.kind == kindManifest {
		r.ref.CRC = segment.CRC(p)
		f.roots = append(f.roots, r.ref)
		return f.openAt(ctx, r.ref)
	}
	h, rec, err := parseNote(p)
	if err != nil || h.Medium != f.id {
		return nil, errors.Join(err, fmt.Errorf("read note in segment %d: %w", r.ref.Ordinal, atoll.ErrCorrupt))
	}
	f.epoch, f.next = max(f.epoch, h.Epoch), max(f.next, h.Next)
	if h.Manifest != nil {
		f.roots = append(f.roots, fromBlockRef(h.Manifest))
	}
	for _, s := range h.Sealed {
		s.Unverified = nil // long ago
		f.sealed[s.Seg.Ordinal] = s
	}
	for _, d := range h.Dropped {
		f.dropped[d.Ordinal] = d
	}
	for _, u := range h.Unsealed {
		f.lanes[u.Seg.Ordinal] = u.Lane
		open = append(open, u.Seg.Ordinal)
	}
	if rec != nil {
		maps.Copy(f.salts, rec.Salts)
		if f.rec == nil || cmp.Or(cmp.Compare(rec.Generation, f.rec.Generation), cmp.Compare(rec.Rev, f.rec.Rev)) > 0 {
			f.rec = rec
		}
		for _, s := range rec.Sets {
			if s.Version > f.sets[s.ID].Version {
				f.sets[s.ID] = s
			}
		}
	}
	return open, nil
}

// openAt returns the segments that were unsealed when a manifest was written. One that
// cannot be loaded, since it was never finished, says nothing.
func (f *finder) openAt(ctx context.Context, ref Ref) (open []atoll.Ordinal, err error) {
	m, table, err := f.load(ctx, ref)
	if err != nil {
		return nil, ctx.Err()
	}
	f.next, f.epoch = max(f.next, m.Next), max(f.epoch, m.Epoch)
	for o, e := range table {
		if e.State == stateOpen {
			open = append(open, o)
		}
	}
	return open, nil
}

// foundManifest is a manifest with its place.
type foundManifest struct {
	*manifest
	ref Ref
}

// manifest returns the newest manifest that is whole, nil if there is none.
func (f *finder) manifest(ctx context.Context) (best *foundManifest, table map[atoll.Ordinal]entry, err error) {
	slices.SortFunc(f.roots, func(a, b Ref) int { return cmp.Or(cmp.Compare(a.Ordinal, b.Ordinal), cmp.Compare(a.Block, b.Block)) })
	var bad error
	for _, ref := range slices.Compact(f.roots) {
		m, t, err := f.load(ctx, ref)
		if ctx.Err() != nil {
			return nil, nil, ctx.Err()
		}
		if err != nil {
			bad = err
			continue
		}
		if best == nil || m.Epoch > best.Epoch || m.Epoch == best.Epoch && m.Serial > best.Serial {
			best, table = &foundManifest{m, ref}, t
		}
	}
	if best == nil && bad != nil {
		return nil, nil, fmt.Errorf("no manifest is whole: %w", bad)
	}
	return best, table, nil
}

// load reads a manifest with its versions and its segment table.
func (f *finder) load(ctx context.Context, ref Ref) (*manifest, map[atoll.Ordinal]entry, error) {
	read := func(r Ref) ([]byte, error) {
		p, err := f.read(ctx, r)
		if err == nil && segment.CRC(p) != r.CRC {
			err = fmt.Errorf("record in segment %d at %d is another: %w", r.Ordinal, r.Block, atoll.ErrCorrupt)
		}
		return p, err
	}
	m, err := loadRoot(f.id, ref, read)
	if err != nil {
		return nil, nil, err
	}
	table := map[atoll.Ordinal]entry{}
	for i, r := range m.Chunks {
		if r.IsZero() {
			for j := range atoll.Ordinal(chunkEntries) {
				table[atoll.Ordinal((m.First+i)*chunkEntries+1)+j] = entry{State: stateGone}
			}
			continue
		}
		entries, err := readChunk(f.id, m.First+i, r, read)
		if err != nil {
			return nil, nil, err
		}
		for j, e := range entries {
			table[atoll.Ordinal((m.First+i)*chunkEntries+1+j)] = e
		}
	}
	return m, table, nil
}

// read reads a record of this package from any copy that has it.
func (f *finder) read(ctx context.Context, r Ref) ([]byte, error) {
	err := fmt.Errorf("segment %d: %w", r.Ordinal, atoll.ErrNotExist)
	if r.Blocks == 0 || r.Blocks > atoll.MaxBatchBlocks {
		return nil, fmt.Errorf("record of %d blocks: %w", r.Blocks, atoll.ErrCorrupt)
	}
	for _, c := range f.held[r.Ordinal] {
		if c.Seg.Copyset != r.Copyset || c.Length < r.Block+r.Blocks {
			continue
		}
		node, nerr := f.nodes.Node(c.Node)
		if nerr == nil {
			p := make([]byte, int(r.Blocks)*atoll.BlockSize)
			if nerr = node.Read(ctx, c.Seg, r.Block, p); nerr == nil {
				return p, nil
			}
		}
		err = fmt.Errorf("read from node %v: %w", c.Node, nerr)
	}
	return nil, err
}
