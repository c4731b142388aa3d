package medium

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/qos"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// A coded segment begins with an index of what lies in it, since its shards have
// no headers that tell. The records of the index fill the blocks behind it one
// after the other, in order; the rest is zeros:
//
//	 0  4  magic "ATMX"   4  1  version (1)   5  3  0
//	 8  4  checksum      12  4  length
//	16  8  medium        24  4  ordinal of the coded segment
//	28  4  number of records
//	32     records, 20 bytes each:
//
//	 0  1  kind   1  1  0   2  2  blocks   4  8  key   12  8  auxiliary value
const (
	magicIndex   = 0x584d5441 // "ATMX"
	indexVersion = 1
	indexFixed   = 32
	indexRecord  = 20
)

// encodeIndex returns the index of a coded segment in whole blocks.
func encodeIndex(m atoll.MediumID, o atoll.Ordinal, runs []Run) []byte {
	p := frame(magicIndex, indexVersion, indexFixed+indexRecord*len(runs))
	le.PutUint64(p[16:], uint64(m))
	le.PutUint32(p[24:], uint32(o))
	le.PutUint32(p[28:], uint32(len(runs)))
	q := p[indexFixed:]
	for _, r := range runs {
		q[0] = byte(r.Kind)
		le.PutUint16(q[2:], uint16(r.Blocks))
		le.PutUint64(q[4:], r.Key)
		le.PutUint64(q[12:], r.Aux)
		q = q[indexRecord:]
	}
	return finish(p)
}

// indexBlocks returns the size of an index of n records.
func indexBlocks(n int) atoll.BlockNo {
	return atoll.BlockNo((indexFixed + indexRecord*n + atoll.BlockSize - 1) / atoll.BlockSize)
}

// parseIndex decodes an index.
func parseIndex(p []byte) (m atoll.MediumID, o atoll.Ordinal, recs []segment.Record, err error) {
	if p, err = unframe("index of a coded segment", p, magicIndex, indexVersion, indexFixed); err != nil {
		return 0, 0, nil, err
	}
	m, o = atoll.MediumID(le.Uint64(p[16:])), atoll.Ordinal(le.Uint32(p[24:]))
	n := int(le.Uint32(p[28:]))
	if n > atoll.MaxSegmentBlocks || len(p) != indexFixed+indexRecord*n {
		return 0, 0, nil, fmt.Errorf("parse index of coded segment %d: %d records in %d bytes: %w", o, n, len(p), atoll.ErrCorrupt)
	}
	recs = make([]segment.Record, n)
	for i := range recs {
		q := p[indexFixed+indexRecord*i:]
		recs[i] = segment.Record{Kind: segment.Kind(q[0]), Blocks: le.Uint16(q[2:]), Key: le.Uint64(q[4:]), Aux: le.Uint64(q[12:])}
		if recs[i].Kind < FirstKind || recs[i].Blocks == 0 || recs[i].Blocks > atoll.MaxBatchBlocks {
			return 0, 0, nil, fmt.Errorf("parse index of coded segment %d: record %d makes no sense: %w", o, i, atoll.ErrCorrupt)
		}
	}
	return m, o, recs, nil
}

// readIndex reads what lies in a coded segment and where it begins.
func (m *Medium) readIndex(ctx context.Context, b body) (recs []segment.Record, at atoll.BlockNo, err error) {
	start := atoll.BlockNo(0)
	if b.compressed != nil {
		start = lengthPages(b.compressed.plain)
	}
	p := make([]byte, atoll.BlockSize)
	if err := b.read(ctx, m.opts.Nodes, start, p); err != nil {
		return nil, 0, err
	}
	n := (int64(le.Uint32(p[12:])) + atoll.BlockSize - 1) / atoll.BlockSize
	if n < 1 || n > int64(b.shape.Blocks()-start) {
		return nil, 0, fmt.Errorf("index of segment %v of %d blocks: %w", b.seg, n, atoll.ErrCorrupt)
	}
	p = append(p, make([]byte, (n-1)*atoll.BlockSize)...)
	if n > 1 {
		if err := b.read(ctx, m.opts.Nodes, start+1, p[atoll.BlockSize:]); err != nil {
			return nil, 0, err
		}
	}
	id, o, recs, err := parseIndex(p)
	if err != nil {
		return nil, 0, err
	}
	at, length := atoll.BlockNo(n), b.shape.Blocks()
	if b.compressed != nil {
		at, length = 0, b.compressed.plain
	}
	total := at
	for i := range recs {
		total += atoll.BlockNo(recs[i].Blocks)
	}
	if id != m.id || o != b.seg.Ordinal || total > length {
		return nil, 0, fmt.Errorf("index of segment %v: it is of %v-%d, with %d blocks: %w", b.seg, id, o, total, atoll.ErrCorrupt)
	}
	return recs, at, nil
}

// Cargo is what lives in a segment that is to be encoded, as for Move.
type Cargo struct {
	Ordinal atoll.Ordinal
	Live    []Run
	// Runs with a key below IndexKeys are the kind's index, which does not go to a cold class.
	IndexKeys uint64
}

// codeRoom returns how many blocks a coded segment of the policy's code is to
// hold: shards of the usual size of a segment.
func (m *Medium) codeRoom() atoll.BlockNo {
	p := m.policy()
	size := atoll.BlockNo(p.Segment)
	shard := size - segment.FooterBlocks(int(size/segment.ShardBatch)+1, int(size))
	shard -= shard/(segment.ShardBatch+1) + 1
	room := min(atoll.BlockNo(p.SealedCode().Data)*shard, atoll.MaxSegmentBlocks)
	if p.Compress { // Few of the blocks may shrink, and the pages of lengths and the padding come on top.
		room -= room / 256
	}
	return room
}

// Encode empties segments as Move does, but copies what lives in them into one
// new segment that is coded as the policy says. It takes as many of them as fit,
// the first at least, and returns how many. The coded segment counts from the
// moment on in which a manifest has it and the places of its blocks, and that is
// written when every shard is on stable storage; before, a
// crash leaves only an unsealed segment that the next owner drops. The bytes of
// the segments leave the nodes after the grace time. ErrUnavailable when there
// are too few healthy nodes, ErrInvalid when the policy has no code. With a cold class, the
// kind's map and index go to the bulk lane instead. A replicated segment that holds nothing else is
// left as it is, and Uncoded lists it no more. Compression treats map and index in the same way. It leaves a segment
// whose sample does not shrink as it is the first time, unless that needs another code. Encode returns ErrExpands
// rather than fill the disks with data that was compressed.
func (m *Medium) Encode(ctx context.Context, cargo []Cargo) (int, error) {
	if err := m.check(); err != nil {
		return 0, err
	}
	policy := m.Info().Policy
	if policy.SealedCode().Data == 0 || len(cargo) == 0 {
		return 0, fmt.Errorf("encode %d segments of medium %v: %w", len(cargo), m.id, atoll.ErrInvalid)
	}
	e := encoder{m: m, code: policy.SealedCode(), class: policy.ShardClass()}
	e.compress, e.optional = policy.Compress, !policy.NeedsShards()
	if e.compress && !qos.Paced(ctx) {
		defer m.urgency.demand()()
	}
	if err := acquire(ctx, m.encodes); err != nil {
		return 0, fmt.Errorf("encode segments of medium %v: %w", m.id, err)
	}
	defer func() { <-m.encodes }()
	if e.compress && qos.Paced(ctx) {
		background, end := m.urgency.background(ctx)
		defer end()
		e.background, ctx = background, qos.WithPacer(ctx, backgroundPacer{background})
	}
	if err := e.load(ctx, cargo); err != nil {
		return 0, err
	}
	if err := m.noteIncompressible(ctx, e.left); err != nil || len(e.cargo) == 0 {
		return 0, err
	}
	if err := e.run(ctx); err != nil {
		return 0, fmt.Errorf("encode segments %v of medium %v: %w", e.from(), m.id, m.note(err))
	}
	m.copied.Add(e.bytes())
	m.metrics.moved(e.bytes())
	if e.compressor != nil {
		m.log.Info("segments compressed", "medium", m.id, "seg", e.seg, "from", e.from(), "code", e.code, "plain", e.blocks.Bytes(), "len", e.bytes())
		return len(e.cargo), nil
	}
	m.log.Info("segments encoded", "medium", m.id, "seg", e.seg, "from", e.from(), "code", e.code, "len", e.bytes())
	return len(e.cargo), nil
}

// encoder makes one coded segment.
type encoder struct {
	m      *Medium
	code   catalog.Code
	class  string
	cargo  []*copier
	stay   []*copier // for the runs of the cargo that go to the bulk lane
	runs   []Run     // of all cargo, in the order of the coded segment
	pieces []cargoPiece
	index  []byte
	blocks atoll.BlockNo // of the runs
	total  atoll.BlockNo // blocks of the index and the runs, as stored
	seg    atoll.SegmentID
	shape  segment.Shape

	compress   bool            // The policy asks for compression.
	optional   bool            // Only data that is worth compressing needs a coded segment.
	left       []atoll.Ordinal // These segments stay, because they are not worth it.
	compressor *compressor     // It is set if some of the cargo is worth it.
	background context.Context // It is set for background work, and ends when a compaction waits for that.
}

// cargoPiece is where some blocks of the coded segment come from.
type cargoPiece struct {
	start atoll.BlockNo // in the coded segment, without the index
	cargo int
	piece
}

func (e *encoder) from() (list []atoll.Ordinal) {
	for _, c := range e.cargo {
		list = append(list, c.from.seg.Ordinal)
	}
	return list
}

func (e *encoder) bytes() int64 { return e.total.Bytes() }

// load plans as much cargo as fits.
func (e *encoder) load(ctx context.Context, cargo []Cargo) error {
	room := e.m.codeRoom()
	blocks := atoll.BlockNo(0)
	for i, one := range cargo {
		data, pages := e.m.splitIndex(one)
		c, err := e.m.copier(ctx, one.Ordinal, data)
		if err != nil {
			if i > 0 && errors.Is(err, atoll.ErrNotExist) {
				continue // dropped meanwhile
			}
			return err
		}
		if len(data) == 0 && len(pages) > 0 && !c.from.shape.IsCoded() {
			e.m.noteOnlyIndex(one.Ordinal)
			continue
		}
		sum := c.blocks()
		if len(e.cargo) > 0 && blocks+sum+indexBlocks(len(e.runs)+len(c.runs)) > room {
			break
		}
		worth, stays, err := e.assess(ctx, c)
		if err != nil {
			return err
		}
		if stays {
			e.left = append(e.left, one.Ordinal)
			continue
		}
		if worth && e.compressor == nil {
			e.compressor = &compressor{e: e, memory: e.m.opts.Compression.Claim()}
		}
		if len(pages) > 0 {
			stay := &copier{m: e.m, from: c.from, length: c.length, remaps: c.remaps, moves: map[atoll.Ordinal][]move{}}
			if err := stay.plan(pages); err != nil {
				return err
			}
			e.stay = append(e.stay, stay)
		}
		at := blocks
		for _, list := range c.pieces {
			for _, p := range list {
				e.pieces = append(e.pieces, cargoPiece{at, len(e.cargo), p})
				at += p.blocks
			}
		}
		blocks, e.cargo, e.runs = blocks+sum, append(e.cargo, c), append(e.runs, c.runs...)
	}
	e.blocks, e.total = blocks, blocks+indexBlocks(len(e.runs))
	if e.compressor != nil {
		return nil // The shape follows from the frames.
	}
	e.shape = segment.ShapeFor(e.code.Data, e.code.Parity, e.total)
	if err := e.shape.Check(); err != nil || len(e.runs) == 0 {
		return err
	}
	_, err := e.admit()
	return err
}

func (e *encoder) run(ctx context.Context) error {
	m := e.m
	if len(e.stay) > 0 {
		defer m.beginMove()()
	}
	for _, c := range e.stay {
		if err := c.copy(ctx); err != nil {
			return err
		}
	}
	if len(e.runs) == 0 { // nothing lives: they only become names
		return e.commit(ctx)
	}
	set, err := m.opts.Nodes.PickCodedIn(ctx, e.class, e.code.Data, e.code.Parity)
	if err != nil && e.compressor != nil && e.recompresses() {
		if last, lastErr := m.opts.Nodes.PickCodedToReclaim(ctx, e.class, e.code.Data, e.code.Parity); lastErr == nil {
			set, err = last, nil
		}
	}
	if err == nil {
		set, err = m.opts.Catalog.ShardCopyset(ctx, set, e.code.Data)
	}
	if err != nil {
		return err
	}
	read, salt, c, frees := e.read, crypt.Salt(0), e.compressor, false
	if c != nil {
		defer c.memory.Release()
		if err := c.compress(ctx); err != nil {
			return err
		}
		if frees, err = e.admit(); err != nil {
			return err
		}
		read, salt = c.read, c.salt
	}
	if e.seg, err = m.registerShards(ctx, set.ID, e.shape.Blocks(), salt); err != nil {
		return err
	}
	e.index = encodeIndex(m.id, e.seg.Ordinal, e.runs)
	if c != nil {
		c.encodePages()
	}
	err = m.opts.Nodes.Encode(ctx, stream.Encoding{Seg: e.seg, Epoch: m.epoch, Shape: e.shape, Read: read, Freeing: frees})
	if err == nil && c != nil {
		err = c.readBack(ctx)
	}
	if err == nil {
		err = e.commit(ctx)
	}
	if err != nil {
		m.abandonShards(context.WithoutCancel(ctx), e.seg, e.code, e.shape)
	}
	return err
}

// commit writes the manifest after which everything is read in the coded segment,
// unless another compaction has moved some of the cargo meanwhile.
func (e *encoder) commit(ctx context.Context) error {
	m := e.m
	if err := acquire(ctx, m.moves); err != nil {
		return err
	}
	defer func() { <-m.moves }()
	for _, o := range e.from() {
		if _, _, err := m.victim(o); err != nil {
			return err
		}
	}
	moved := &compaction{from: e.from()}
	if !e.seg.IsZero() {
		moved.seg = e.seg
		moved.coded = &entry{State: stateLive, Lane: catalog.Shards, Code: e.code, Copyset: e.seg.Copyset, Length: e.shape.Blocks(), Size: e.shape.Blocks()}
		if c := e.compressor; c != nil {
			moved.coded.Length, moved.coded.Stored, moved.coded.Salt = e.blocks, e.shape.Blocks(), c.salt
		} else {
			moved.coded.Incompressible = e.compress
		}
	}
	return m.writeCompaction(ctx, moved, e.allMoves())
}

// allMoves returns where the blocks of the cargo went.
func (e *encoder) allMoves() map[atoll.Ordinal][]move {
	moves := map[atoll.Ordinal][]move{}
	at := indexBlocks(len(e.runs))
	if e.compressor != nil {
		at = 0
	}
	for _, r := range e.runs {
		moves[r.Ordinal] = append(moves[r.Ordinal], move{r.Block, r.Blocks, e.seg.Ordinal, at})
		at += r.Blocks
	}
	for _, c := range e.stay {
		for o, some := range c.moves {
			moves[o] = append(moves[o], some...)
		}
	}
	return moves
}

// read fills dst with blocks of the coded segment.
func (e *encoder) read(ctx context.Context, b atoll.BlockNo, dst []byte) error {
	if head := atoll.BlockNo(len(e.index) / atoll.BlockSize); b < head {
		n := copy(dst, e.index[b.Bytes():])
		dst, b = dst[n:], head
	}
	if len(dst) == 0 {
		return nil
	}
	return e.readCargo(ctx, b-atoll.BlockNo(len(e.index)/atoll.BlockSize), dst, (*copier).read)
}

// readCargo fills dst with the runs' blocks from number b on, and with zeros behind them.
func (e *encoder) readCargo(ctx context.Context, b atoll.BlockNo, dst []byte, read func(*copier, context.Context, []piece, []byte) error) error {
	end := b + atoll.BlockNo(len(dst)/atoll.BlockSize)
	i := sort.Search(len(e.pieces), func(i int) bool { return e.pieces[i].start+e.pieces[i].blocks > b })
	for i < len(e.pieces) && b < end {
		var list []piece
		from, at := e.pieces[i].cargo, b
		for ; i < len(e.pieces) && e.pieces[i].cargo == from && at < end; i++ {
			p := e.pieces[i]
			skip := at - p.start
			n := min(p.blocks-skip, end-at)
			list = append(list, p.part(skip, n))
			at += n
		}
		n := (at - b).Bytes()
		if err := read(e.cargo[from], ctx, list, dst[:n]); err != nil {
			return err
		}
		dst, b = dst[n:], at
	}
	clear(dst)
	return nil
}

// registerShards gives a coded segment its name (M1) and its salt (EN2). One that an earlier call
// registered without hearing of it is given up: there is one at a time.
func (m *Medium) registerShards(ctx context.Context, copyset atoll.CopysetID, size atoll.BlockNo, salt crypt.Salt) (seg atoll.SegmentID, err error) {
	err = m.own.change(ctx, func(h catalog.Head) (_ catalog.Head, err error) {
		if h, err = withoutShards(h); err != nil {
			return h, err
		}
		h, seg, err = headRegister(h, catalog.Shards, copyset, size, m.opts.maxListed())
		if err == nil {
			h.Unsealed[len(h.Unsealed)-1].Salt = salt
		}
		return h, err
	})
	if err != nil {
		m.shardsLeft.Store(true)
		m.kick(m.keeps)
		return atoll.SegmentID{}, err
	}
	m.opts.Nodes.Account(copyset, size.Bytes()/int64(max(m.Info().Policy.Data, 1)))
	m.settle(seg, entry{State: stateOpen, Lane: catalog.Shards, Copyset: copyset, Size: size, Salt: salt})
	return seg, nil
}

// abandonShards gives up a coded segment of which no manifest in force tells. If
// the head does not list it any more, a manifest whose answer was lost may have
// told of it: the next one drops it then.
func (m *Medium) abandonShards(ctx context.Context, seg atoll.SegmentID, code catalog.Code, shape segment.Shape) {
	err := m.own.change(ctx, func(h catalog.Head) (catalog.Head, error) {
		if unsealedAt(h, seg) < 0 {
			return h, nil
		}
		return headAbandon(h, seg)
	})
	if err != nil {
		m.log.Warn("coded segment not released yet", "medium", m.id, "seg", seg, "err", err)
		m.shardsLeft.Store(true)
		m.kick(m.keeps)
		return
	}
	head := m.own.head()
	if head.HasDropped(seg) {
		m.settle(seg, entry{State: stateDropped, Lane: catalog.Shards, Copyset: seg.Copyset})
	} else {
		m.settle(seg, entry{State: stateLive, Lane: catalog.Shards, Code: code, Copyset: seg.Copyset, Length: shape.Blocks()})
	}
	m.kick(m.keeps)
}

// headEncoded takes a coded segment that a manifest tells of from the unsealed.
// ErrNotExist when it is not there: it was given up.
func headEncoded(h catalog.Head, seg atoll.SegmentID) (catalog.Head, error) {
	i := unsealedAt(h, seg)
	if i < 0 {
		return h, fmt.Errorf("record coded segment %v: not among the unsealed of the head: %w", seg, atoll.ErrNotExist)
	}
	h.Unsealed = slices.Delete(slices.Clone(h.Unsealed), i, i+1)
	return h, nil
}

// recoverUnsealed is stream.Recover for what a head lists, of which coded
// segments hold nothing.
func recoverUnsealed(ctx context.Context, nodes *stream.Nodes, h catalog.Head, force bool) ([]catalog.Sealed, error) {
	var logs []catalog.Unsealed
	var coded []catalog.Sealed
	for _, u := range h.Unsealed {
		// Find cannot tell the lane of an empty segment, but only shards have so many nodes.
		if u.Lane == catalog.Shards || len(nodes.State().CopysetOf(u.Seg).Nodes) > atoll.MaxCopies {
			coded = append(coded, catalog.Sealed{Seg: u.Seg, Lane: catalog.Shards})
		} else {
			logs = append(logs, u)
		}
	}
	how := stream.Recover
	if force {
		how = stream.Force
	}
	sealed, err := how(ctx, nodes, logs, h.Epoch)
	return append(sealed, coded...), err
}

// Uncoded returns segments that are best encoded next, together, the oldest
// first, as many as fill one coded segment: those that are not kept as the policy
// says, were sealed before the mark and are not held by the kind. Some part of
// everything may stay as it is, so that not every little one becomes a coded
// segment of its own; it returns nothing then, and nothing when the policy has no
// code. late is how many bytes are in segments that only a newer mark lets encode,
// if that is worth a checkpoint.
func (m *Medium) Uncoded() (list []Victim, late int64) {
	u := m.uncoded()
	if u.blocked {
		return nil, 0
	}
	if !u.full && u.sum < u.least {
		u.list = nil
	}
	if u.sum+u.late <= u.least {
		u.late = 0
	}
	return u.list, u.late.Bytes()
}

// Recoding reports whether there are segments, or will be as soon as they are
// sealed, that are to be brought into the form that the policy asks for.
func (m *Medium) Recoding() bool {
	policy := m.Info().Policy
	if bad := len(m.Miscoded(1)) > 0 || m.OffClassAfterMark(); bad || policy.SealedCode().Data == 0 {
		return bad
	}
	u := m.uncoded()
	if u.blocked || policy.Cools() { // The leader opens the medium again when more is due.
		return !u.blocked && u.worth()
	}
	for i := range m.lanes {
		if w := m.lanes[i].w.Load(); w != nil {
			if t, ok := w.Tail(); ok && unsealedOrdinal(m.own.head(), t.Ordinal) {
				u.late += t.Block
			}
		}
	}
	return u.worth()
}

func unsealedOrdinal(h catalog.Head, o atoll.Ordinal) bool {
	return slices.ContainsFunc(h.Unsealed, func(u catalog.Unsealed) bool { return u.Seg.Ordinal == o })
}

// uncoded is what there is to encode.
type uncoded struct {
	list  []Victim
	sum   atoll.BlockNo // that live in these
	full  bool          // there are more than fit in one coded segment
	late  atoll.BlockNo // in segments that were sealed after the mark
	least atoll.BlockNo // from which on it is worth it

	waiting atoll.BlockNo // that live in all segments that can be encoded now
	blocked bool          // the class for shards cannot take them
}

func (u *uncoded) worth() bool { return u.full || u.sum+u.late > u.least }

func (m *Medium) uncoded() (u uncoded) {
	r := m.routing()
	if r.code.Data == 0 {
		return u
	}
	u.blocked = !r.takesShards
	room := m.codeRoom()
	m.mu.Lock()
	defer m.mu.Unlock()
	all := atoll.BlockNo(0)
	usual := m.usual()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		st, lane, _ := s.get()
		if st != stateLive {
			return
		}
		live := min(s.likely(), s.length)
		all += live
		switch {
		case !r.awaitsEncoding(o, s):
		case !m.before(&m.mu.man.Mark, lane, o):
			u.late += s.length
		default:
			if s.code() != r.code {
				u.waiting += live
			}
			if v, ok := m.judge(o, s, usual); !ok || live == 0 || u.full {
			} else if u.full = len(u.list) > 0 && u.sum+live > room; !u.full {
				u.sum, u.list = u.sum+live, append(u.list, v)
			}
		}
	})
	u.least = min(max(all/uncodedShare, usual/uncodedShare), room/2)
	return u
}

// uncodedShare is the part of a medium that may stay uncoded.
const uncodedShare = 64

// Miscoded returns segments that are coded although the policy has no code, or
// another one, narrow and refused ones (Shortfall) while there are nodes for all replicas, and those
// outside their disk class while it can take them, the oldest first: they are to be moved.
func (m *Medium) Miscoded(most int) (list []Victim) {
	policy, narrow := m.Info().Policy, m.narrowTest()
	whole, r := m.opts.Nodes.Whole(policy), m.routing()
	m.mu.Lock()
	defer m.mu.Unlock()
	usual := m.usual()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		wrong := r.wrongCode(s) || r.mustMove(o, s)
		lacksReplicas := whole && (narrow(o, s) || m.refused(o))
		if !(wrong && r.hasTarget(o, s)) && !lacksReplicas {
			return
		}
		if v, ok := m.judge(o, s, usual); ok && len(list) < most && (lacksReplicas && s.code().Data == 0 || r.mayRewrite(o, s)) {
			list = append(list, v)
		}
	})
	slices.SortFunc(list, func(a, b Victim) int { return cmp.Compare(a.Ordinal, b.Ordinal) })
	return list
}
