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
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// noted returns what a note repeats beside a head.
func (m *Medium) noted(h catalog.Head) *noted {
	rec := m.Info()
	st := m.opts.Catalog.State()
	n := &noted{Medium: rec, Rev: rec.Rev, Generation: h.Generation, Salts: saltsOf(h), Roster: rosterOf(st)}
	sets := st.Copysets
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
	Roster           Roster            // the newest in the log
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

// ErrDamagedLog is Find's error if no replica delivers a part of the log that may matter. Find then also returns
// the best head that it has. That never points at an earlier manifest than the newest one known.
var ErrDamagedLog = errors.New("the log is damaged")

// ErrNoManifest is the ErrDamagedLog of a medium whose newest manifest is not whole.
var ErrNoManifest = fmt.Errorf("%w: the newest manifest is not whole", ErrDamagedLog)

// skipEpochs is how far the epoch of a head that was found lies above all that were
// seen: owners that wrote nothing leave no trace but fences.
const skipEpochs = 1 << 10

// Find looks for the newest state of a medium in what nodes hold: copies is all that
// they list of it, base its first own ordinal if that is known, else 0.
//
// Every manifest says what became of the segments before it; what came later is in the
// notes and on the nodes themselves. So the log is read backwards, headers only: every
// segment that the newest manifest has not taken over, and the hot lane up to its newest
// note. Unless a later owner has gone on without it, a manifest that was durable but
// never came into force is as good as one that did: what it takes over is in the catalog
// before, and nothing is deleted because of it until later. A length that neither says is
// what Open finds by its rules (R1 to R3): at most records are there twice, under their
// numbers (W4).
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
		return found, fmt.Errorf("find medium %v on the nodes: %w", id, err)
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
	rec     *noted
	sets    map[atoll.CopysetID]catalog.Copyset
	salts   map[atoll.Ordinal]crypt.Salt // by notes and batch headers

	note   *catalog.Head  // The newest note repeats this head.
	newest *foundManifest // This is the newest whole manifest so far.
	broken []brokenManifest
	damage error // A segment that may matter could not be scanned for this reason.
	roster Roster
}

func (f *finder) find(ctx context.Context, base atoll.Ordinal) (Found, error) {
	ordinals := slices.Sorted(maps.Keys(f.held))
	f.next, f.sets = ordinals[len(ordinals)-1]+1, map[atoll.CopysetID]catalog.Copyset{}
	for _, o := range slices.Backward(ordinals) {
		if err := f.search(ctx, o); err != nil {
			return Found{}, err
		}
	}
	if f.rec != nil { // It may have become a clone since the backup.
		base = max(base, f.rec.Medium.Base())
	}
	out := Found{Head: catalog.Head{Medium: f.id, Epoch: f.epoch + skipEpochs, Next: f.next}, Sets: slices.Collect(maps.Values(f.sets)), Roster: f.roster}
	from := max(base, 1)
	var table map[atoll.Ordinal]entry
	if man := f.newest; man != nil {
		out.Head.Manifest, table = man.ref.blockRef(f.id), man.table
		from = max(from, atoll.Ordinal(man.First*chunkEntries+1))
	}
	for o := from; o < f.next; o++ {
		f.place(&out.Head, o, table)
	}
	if f.rec != nil {
		out.Record, out.RecordRev, out.RecordGeneration = &f.rec.Medium, f.rec.Rev, f.rec.Generation
	}
	out.Key = f.key()
	lost := f.lostManifest()
	if lost != nil {
		out.Head = f.headBehind(lost, out.Head)
	}
	if err := f.describeUnsealed(ctx, &out.Head); err != nil {
		return Found{}, err
	}
	switch {
	case lost != nil:
		return out, fmt.Errorf("%w: %w", ErrNoManifest, lost.err)
	case f.damage != nil:
		return out, fmt.Errorf("%w: %w", ErrDamagedLog, f.damage)
	}
	return out, nil
}

// tolerate remembers damage, and returns any other error.
func (f *finder) tolerate(err error) error {
	if isDamage(err) {
		f.damage = err
		return nil
	}
	return err
}

// search scans a segment if it can hold a newer manifest or note than those seen so far. A manifest lies
// in a segment that was open or not yet registered when the previous one was drafted.
func (f *finder) search(ctx context.Context, o atoll.Ordinal) error {
	_, sealed := f.sealed[o]
	ended := f.newest != nil && f.newest.ends(o)
	if ended && (f.note != nil || f.newest.table[o].Lane != catalog.Hot) {
		return nil
	}
	if n := f.note; n != nil && o < n.Next && !unsealedOrdinal(*n, o) &&
		!slices.ContainsFunc(n.Sealed, func(s catalog.Sealed) bool { return s.Seg.Ordinal == o }) {
		return nil // The segment was dropped, or the note's manifest has taken it over.
	}
	err := f.scan(ctx, o)
	if (ended || sealed) && isDamage(err) {
		return nil // The length is known.
	}
	return f.tolerate(err)
}

// describeUnsealed takes the lanes and salts of a head's unsealed segments from their first batches.
// Replay would apply the old blocks in a bulk segment as new writes if it were listed as hot.
func (f *finder) describeUnsealed(ctx context.Context, h *catalog.Head) error {
	for i := range h.Unsealed {
		u := &h.Unsealed[i]
		o := u.Seg.Ordinal
		if !f.scanned[o] {
			if _, err := f.index(ctx, o, 1); f.tolerate(err) != nil {
				return err
			}
		}
		u.Lane, u.Salt = f.lanes[o], f.salts[o]
	}
	return nil
}

// isDamage reports whether a node has answered a read, but could not deliver the data.
func isDamage(err error) bool {
	return errors.Is(err, atoll.ErrCorrupt) || errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrIO)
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
		s.Salt = f.salts[o]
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
		h.Unsealed = append(h.Unsealed, catalog.Unsealed{Seg: copies[0].Seg, Size: size})
	}
}

func (f *finder) anySet() atoll.CopysetID {
	for _, copies := range f.held {
		return copies[0].Seg.Copyset
	}
	return 0
}

// scan reads the notes and manifests in a segment, the newest first. It reports a damaged one after it has read the others.
func (f *finder) scan(ctx context.Context, o atoll.Ordinal) error {
	refs, err := f.index(ctx, o, f.sealedLength(o))
	if err != nil {
		return err
	}
	f.scanned[o] = true
	var damage error
	for _, r := range slices.Backward(refs) {
		var err error
		switch {
		case r.kind == kindNote:
			err = f.takeNote(ctx, r.ref)
		case f.note == nil || r.epoch >= f.note.Epoch: // Of earlier owners' manifests, only the one that the note names counts.
			err = f.takeRoot(ctx, r)
		}
		if isDamage(err) {
			damage = err
		} else if err != nil {
			return err
		}
	}
	return damage
}

// sealedLength returns where a segment was sealed, or else the highest block number. A replica that missed the
// seal may hold more, which was never acknowledged.
func (f *finder) sealedLength(o atoll.Ordinal) atoll.BlockNo {
	length := f.sealed[o].Length
	if length > 0 {
		return length
	}
	for _, c := range f.held[o] {
		if c.Sealed && !c.Damaged {
			length = max(length, c.Length)
		}
	}
	return cmp.Or(length, ^atoll.BlockNo(0))
}

// index returns the notes and manifests in the first blocks of a segment, from the longest replica that can be read.
func (f *finder) index(ctx context.Context, o atoll.Ordinal, blocks atoll.BlockNo) ([]ownRef, error) {
	copies := slices.Clone(f.held[o])
	slices.SortStableFunc(copies, func(a, b stream.Copy) int { return cmp.Compare(b.Length, a.Length) })
	var failed error
	for _, c := range copies {
		c.Length = min(c.Length, blocks)
		if failed != nil && !isDamage(failed) && c.Length < min(copies[0].Length, blocks) {
			break // A lagging replica cannot stand in for one that did not answer.
		}
		refs, err := f.headers(ctx, c)
		if err == nil {
			return refs, nil
		}
		if failed == nil || isDamage(failed) {
			failed = err
		}
	}
	return nil, fmt.Errorf("read segment %d: %w", o, errors.Join(failed, atoll.ErrUnavailable))
}

// ownRef is a note or the root of a manifest.
type ownRef struct {
	kind  segment.Kind
	epoch atoll.Epoch
	key   uint64 // The key of a root is its serial number.
	ref   Ref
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
		progress.From(ctx).Add(progress.Records, int64(n/atoll.BlockSize))
		for ; len(p) > 0 && at < c.Length; p = p[atoll.BlockSize:] {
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
			refs = append(refs, ownRef{r.Kind, h.Epoch(), r.Key, Ref{Ordinal: seg.Ordinal, Copyset: seg.Copyset, Block: block, Blocks: atoll.BlockNo(r.Blocks)}})
		}
		block, n = block+atoll.BlockNo(r.Blocks), n+int(r.Blocks)
	}
	return refs
}

// takeNote reads a note. The first one is the newest, and leads to the manifest that was in force.
func (f *finder) takeNote(ctx context.Context, ref Ref) error {
	p, err := f.read(ctx, ref)
	if err != nil {
		return err
	}
	h, rec, err := parseNote(p)
	if err != nil || h.Medium != f.id {
		return errors.Join(err, fmt.Errorf("read note in segment %d: %w", ref.Ordinal, atoll.ErrCorrupt))
	}
	f.epoch, f.next = max(f.epoch, h.Epoch), max(f.next, h.Next)
	for _, s := range h.Sealed {
		s.Unverified = nil // long ago
		f.sealed[s.Seg.Ordinal] = s
	}
	for _, d := range h.Dropped {
		f.dropped[d.Ordinal] = d
	}
	for _, u := range h.Unsealed {
		f.lanes[u.Seg.Ordinal] = u.Lane
	}
	f.takeRecord(rec)
	if f.note != nil {
		return nil
	}
	if f.note = h; h.Manifest == nil {
		return nil
	}
	return f.takeManifest(ctx, manifestPlace{ref: fromBlockRef(h.Manifest)})
}

// takeRecord keeps the newest of what notes repeat beside their heads. It accepts nil.
func (f *finder) takeRecord(rec *noted) {
	if rec == nil {
		return
	}
	maps.Copy(f.salts, rec.Salts)
	f.roster = f.roster.Newer(rec.Roster)
	if f.rec == nil || cmp.Or(cmp.Compare(rec.Generation, f.rec.Generation), cmp.Compare(rec.Rev, f.rec.Rev)) > 0 {
		f.rec = rec
	}
	for _, s := range rec.Sets {
		if s.Version > f.sets[s.ID].Version {
			f.sets[s.ID] = s
		}
	}
}

// takeRoot is takeManifest for a root whose checksum is not known.
func (f *finder) takeRoot(ctx context.Context, root ownRef) error {
	m := manifestPlace{ref: root.ref, epoch: root.epoch, serial: root.key}
	p, err := f.read(ctx, m.ref)
	if err != nil && !isDamage(err) {
		return err
	}
	m.ref.CRC = segment.CRC(p)
	return f.takeManifest(ctx, m)
}

// takeManifest keeps a manifest if it is whole and the newest so far. An old one may have lost its parts,
// but a node that does not answer is an error, since an older manifest must not take this one's place.
func (f *finder) takeManifest(ctx context.Context, m manifestPlace) error {
	err := f.load(ctx, &m)
	if isDamage(err) {
		f.broken = append(f.broken, brokenManifest{m, err})
		return nil
	}
	return err
}

// foundManifest is a manifest with its place.
type foundManifest struct {
	*manifest
	ref   Ref
	table map[atoll.Ordinal]entry
}

// ends reports whether the manifest knows how a segment ended.
func (m *foundManifest) ends(o atoll.Ordinal) bool {
	state := m.table[o].State
	return o <= atoll.Ordinal(m.First*chunkEntries) || state != stateNone && state != stateOpen
}

// follows reports whether m was written after other. A manifest whose write has failed shares its serial number with the next.
func (m *foundManifest) follows(other *foundManifest) bool {
	return cmp.Or(cmp.Compare(m.Epoch, other.Epoch), cmp.Compare(m.Serial, other.Serial), cmp.Compare(m.Next, other.Next),
		cmp.Compare(m.ref.Ordinal, other.ref.Ordinal), cmp.Compare(m.ref.Block, other.ref.Block)) > 0
}

// load reads a manifest with its versions and, if it is the newest, its segment table. It completes the place from the root.
func (f *finder) load(ctx context.Context, place *manifestPlace) error {
	ref := place.ref
	var record []byte
	read := func(r Ref) ([]byte, error) {
		p, err := f.read(ctx, r)
		if err == nil && segment.CRC(p) != r.CRC {
			err = fmt.Errorf("record in segment %d at %d is another: %w", r.Ordinal, r.Block, atoll.ErrCorrupt)
		}
		if r == ref {
			record = p
		}
		return p, err
	}
	root, err := loadRoot(f.id, ref, read)
	if root != nil {
		place.epoch, place.serial = root.Epoch, root.Serial
		f.takeRecord(noteBehind(record))
		f.next = max(f.next, root.Next)
	}
	if err != nil {
		return err
	}
	m := &foundManifest{manifest: root, ref: ref}
	if f.newest != nil && !m.follows(f.newest) {
		return nil
	}
	table, err := m.entries(func(r Ref) ([]byte, error) { return f.read(ctx, r) }, anyEntry)
	if err != nil {
		return err
	}
	for i, r := range m.Chunks {
		if r.IsZero() {
			for j := range atoll.Ordinal(chunkEntries) {
				table[atoll.Ordinal((m.First+i)*chunkEntries+1)+j] = entry{State: stateGone}
			}
		}
	}
	m.table, f.newest = table, m
	f.next, f.epoch = max(f.next, m.Next), max(f.epoch, m.Epoch)
	return nil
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
				progress.From(ctx).Add(progress.Records, 1)
				return p, nil
			}
		}
		if isDamage(err) { // A replica that did not answer may be whole.
			err = fmt.Errorf("read from node %v: %w", c.Node, nerr)
		}
	}
	return nil, err
}
