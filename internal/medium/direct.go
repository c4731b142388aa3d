package medium

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// A direct segment is a coded segment that takes new data, which so never has replicas. It is made in three steps:
//
//  1. WriteDirect writes and seals the shards. A crash leaves an unsealed segment, which the next primary drops.
//  2. It writes a manifest that lists the segment. A crash leaves a segment that nothing refers to.
//  3. The kind appends a link to the hot lane for each record (directlink.go). Replay gives that record in its place.
//
// The live counts learn of the blocks only at a checkpoint, so the segment is kept until a mark has passed its links (M5).

// MaxDirect is how many direct segments a medium may write at once.
const MaxDirect = 2

// directs is what a medium knows of its direct segments. Medium.mu guards it.
type directs struct {
	writing  map[*Direct]atoll.Ordinal // These are registered, and not released yet.
	linked   map[atoll.Ordinal]bool    // Links to these may lie behind the mark.
	replayed bool                      // A replay has seen all links.
	newest   atoll.Ordinal             // This is the last one that was registered since Open.
	failed   []*Direct                 // These are yet to be given up.
}

// Payload is a record of the kind with its blocks.
type Payload struct {
	segment.Record
	Data []byte
}

// Direct is a durable direct segment. Its records count once their links are in the hot lane.
type Direct struct {
	m      *Medium
	seg    atoll.SegmentID
	shape  segment.Shape
	cipher crypt.Segment
	index  []byte
	list   []Payload
	starts []atoll.BlockNo // These are the first blocks of the records.
	sums   []uint32        // These are the checksums of all blocks, as ReadSums gives them.
}

// DirectBytes returns how much a direct segment may hold now. It is 0 if new data is to have replicas first: the
// policy has no erasure code or has a cold class, the upgrade is not finalized, or space is short.
func (m *Medium) DirectBytes() int64 {
	p := m.Info().Policy
	if p.Data < 2 || p.ColdClass != "" || m.opts.Catalog.State().Cluster.Level < catalog.LevelDirectShards || m.Pressure() >= tight {
		return 0
	}
	room := m.codeRoom()
	return (room - indexBlocks(int(room))).Bytes()
}

// DirectMemory returns how much memory WriteDirect needs for so many bytes, beside its payloads.
func (m *Medium) DirectMemory(bytes int64) int64 {
	const batchesInFlight = 3
	code := m.Info().Policy.Code()
	shard := min(bytes/int64(max(code.Data, 1))+2*atoll.BlockSize, batchesInFlight*segment.ShardBatch.Bytes())
	return shard * int64(code.Data+code.Parity)
}

// WriteDirect writes records as a new coded segment, and returns when all its shards and a manifest that lists it are
// durable. The caller appends the links, and then calls Release. It runs at most MaxDirect calls at once. After an
// error no record counts. The error is ErrUnavailable if there are too few healthy nodes.
func (m *Medium) WriteDirect(ctx context.Context, list []Payload) (*Direct, error) {
	if err := m.check(); err != nil {
		return nil, err
	}
	d, policy := &Direct{m: m, list: list}, m.Info().Policy
	runs, err := d.plan(policy.Code())
	if err == nil {
		err = d.register(ctx, policy.Class)
	}
	if err != nil {
		return nil, fmt.Errorf("make a direct segment of medium %v: %w", m.id, m.note(err))
	}
	d.index = encodeIndex(m.id, d.seg.Ordinal, runs)
	err = m.opts.Nodes.Encode(ctx, stream.Encoding{Seg: d.seg, Epoch: m.epoch, Shape: d.shape, Read: d.read, Direct: true})
	if err == nil {
		e := d.entry()
		err = m.writeManifest(ctx, &checkpoint{moved: &compaction{seg: d.seg, coded: &e}})
	}
	if err != nil {
		d.abandon()
		return nil, fmt.Errorf("write direct segment %v: %w", d.seg, m.note(err))
	}
	m.metrics.wroteDirect(d.shape.Blocks().Bytes())
	return d, nil
}

// plan places the records behind the index, and returns what that lists.
func (d *Direct) plan(code catalog.Code) (runs []Run, err error) {
	at := indexBlocks(len(d.list))
	for _, p := range d.list {
		blocks := atoll.BlockNo(p.Blocks)
		if p.Kind < FirstKind || blocks == 0 || blocks > atoll.MaxBatchBlocks || int64(len(p.Data)) != blocks.Bytes() {
			return nil, fmt.Errorf("record %+v with %d bytes: %w", p.Record, len(p.Data), atoll.ErrInvalid)
		}
		runs = append(runs, Run{Kind: p.Kind, Key: p.Key, Aux: p.Aux, Blocks: blocks})
		d.starts, at = append(d.starts, at), at+blocks
	}
	if len(runs) == 0 || code.Data == 0 || d.m.opts.Catalog.State().Cluster.Level < catalog.LevelDirectShards {
		return nil, fmt.Errorf("it needs records, an erasure code and format level %d: %w", catalog.LevelDirectShards, atoll.ErrInvalid)
	}
	d.shape, d.sums = segment.ShapeFor(code.Data, code.Parity, at), make([]uint32, at)
	return runs, d.shape.Check()
}

// register chooses the nodes, and gives the segment its name (M1) and its salt (EN2).
func (d *Direct) register(ctx context.Context, class string) error {
	m, size := d.m, d.shape.Blocks()
	set, err := d.pickNodes(ctx, class)
	if err == nil {
		set, err = m.opts.Catalog.ShardCopyset(ctx, set, d.shape.Data)
	}
	if err != nil {
		return err
	}
	tries := 0
	err = m.own.change(ctx, func(h catalog.Head) (_ catalog.Head, err error) {
		if h, d.seg, err = headRegister(h, catalog.Shards, set.ID, size, m.opts.maxListed()); err != nil {
			return h, err
		}
		d.cipher = crypt.Segment{Salt: m.newSalt(), Ordinal: d.seg.Ordinal}
		d.cipher.Key = m.key.Load()
		h.Unsealed[len(h.Unsealed)-1].Salt = d.cipher.Salt
		tries++
		m.mu.Lock()
		defer m.mu.Unlock()
		m.direct.writing[d] = d.seg.Ordinal // The next change may already be withoutShards.
		return h, nil
	})
	if err != nil {
		d.Release()
	}
	if tries > 1 || tries > 0 && err != nil { // A registration without an answer may be in the head.
		m.shardsLeft.Store(true)
		m.kick(m.keeps)
	}
	if err != nil {
		return err
	}
	m.opts.Nodes.Account(set.ID, d.shape.Payload.Bytes())
	m.mu.Lock()
	defer m.mu.Unlock()
	passed := m.mu.man.Mark.direct
	maps.DeleteFunc(m.direct.linked, func(o atoll.Ordinal, _ bool) bool { return o < passed })
	m.direct.linked[d.seg.Ordinal], m.direct.newest = true, max(m.direct.newest, d.seg.Ordinal)
	m.settleLocked(d.seg, entry{State: stateOpen, Lane: catalog.Shards, Copyset: set.ID, Size: size, Salt: d.cipher.Salt})
	return nil
}

// pickNodes waits a moment for nodes that are up but slow. The segment before may have made them so, and replicas would
// only add to their load.
func (d *Direct) pickNodes(ctx context.Context, class string) (catalog.Copyset, error) {
	const patience, pause = time.Second, 50 * time.Millisecond
	for until := time.Now().Add(patience); ; {
		set, err := d.m.opts.Nodes.PickCodedIn(ctx, class, d.shape.Data, d.shape.Parity)
		if !errors.Is(err, atoll.ErrUnavailable) || time.Now().After(until) || d.m.nodesUp(class) < d.shape.Shards() || sleep(ctx, pause) != nil {
			return set, err
		}
	}
}

// nodesUp counts the active nodes of a disk class, or of all for "", that are up.
func (m *Medium) nodesUp(class string) int {
	st := m.opts.Catalog.State()
	var up []atoll.NodeID
	for id, n := range st.Nodes {
		if n.State == catalog.NodeActive && n.Up {
			up = append(up, id)
		}
	}
	return st.CountInClass(up, class)
}

func (d *Direct) code() catalog.Code { return catalog.Code{Data: d.shape.Data, Parity: d.shape.Parity} }

// entry returns what the table says of the sealed segment.
func (d *Direct) entry() entry {
	size := d.shape.Blocks()
	return entry{State: stateLive, Lane: catalog.Shards, Code: d.code(), Copyset: d.seg.Copyset, Length: size, Size: size, Salt: d.cipher.Salt}
}

// read fills dst with blocks of the segment as they are stored, and notes their checksums.
func (d *Direct) read(_ context.Context, b atoll.BlockNo, dst []byte) error {
	if b < d.starts[0] {
		dst, b = dst[copy(dst, d.index[b.Bytes():]):], d.starts[0]
	}
	for len(dst) > 0 && int(b) < len(d.sums) {
		i := sort.Search(len(d.starts), func(i int) bool { return d.starts[i] > b }) - 1
		src := d.list[i].Data[(b - d.starts[i]).Bytes():]
		n := min(len(src), len(dst))
		if d.cipher.Salt == 0 {
			copy(dst, src)
		} else {
			d.cipher.Encrypter(b).XORKeyStream(dst, src[:n])
		}
		for ; n > 0; n -= atoll.BlockSize {
			d.sums[b] = d.cipher.Salt.Sum(segment.CRC(dst[:atoll.BlockSize]))
			dst, b = dst[atoll.BlockSize:], b+1
		}
	}
	clear(dst)
	return nil
}

// Place returns where record i is, and the checksums of its blocks as ReadSums gives them.
func (d *Direct) Place(i int) (o atoll.Ordinal, block atoll.BlockNo, sums []uint32) {
	return d.seg.Ordinal, d.starts[i], d.sums[d.starts[i]:][:d.list[i].Blocks]
}

// Release says that every append of a link has returned, and that no more will begin. The next checkpoint
// drops the segment if nothing refers to it.
func (d *Direct) Release() {
	d.m.mu.Lock()
	defer d.m.mu.Unlock()
	delete(d.m.direct.writing, d)
}

// abandon leaves a segment that has failed to abandonFailedDirects, so that the caller can go on with replicas at once.
func (d *Direct) abandon() {
	m := d.m
	m.mu.Lock()
	delete(m.direct.writing, d)
	delete(m.direct.linked, d.seg.Ordinal)
	m.direct.failed = append(m.direct.failed, &Direct{seg: d.seg, shape: d.shape})
	m.mu.Unlock()
	m.kick(m.keeps)
}

// abandonFailedDirects gives up the segments that have failed. Only keep calls it.
func (m *Medium) abandonFailedDirects(ctx context.Context) {
	m.mu.Lock()
	list := slices.Clone(m.direct.failed)
	m.mu.Unlock()
	for _, d := range list {
		m.abandonShards(ctx, d.seg, d.code(), d.shape)
		if st, _, _ := m.table.at(d.seg.Ordinal).get(); st == stateOpen {
			return
		}
		m.mu.Lock()
		m.direct.failed = slices.Delete(m.direct.failed, 0, 1)
		m.mu.Unlock()
		m.outdated.Store(true) // Only a manifest has its shards removed.
	}
}

// dropUnlistedShards drops the coded segments that the loaded manifest has as open and that the head lacks. Such a one
// was listed by a manifest whose answer was lost, and which the loaded one has replaced.
func (m *Medium) dropUnlistedShards(h catalog.Head) {
	m.table.each(func(o atoll.Ordinal, s *slot) {
		if st, lane, copyset := s.get(); st == stateOpen && lane == catalog.Shards && !unsealedOrdinal(h, o) {
			m.table.set(o, entry{State: stateDropped, Lane: lane, Copyset: copyset})
		}
	})
}

// writesDirect reports whether WriteDirect has a segment in hand, or its links may still come. With 0 it asks for any.
func (m *Medium) writesDirect(o atoll.Ordinal) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, at := range m.direct.writing {
		if at == o || o == 0 {
			return true
		}
	}
	return false
}

// directBelow returns the ordinal below which no direct segment gets another link. It is part of a mark, and is taken first.
func (m *Medium) directBelow() atoll.Ordinal {
	below := m.own.head().Next
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, o := range m.direct.writing {
		below = min(below, o)
	}
	return below
}

// mayReplay reports whether a replay from a mark may meet a link to a coded segment. The caller holds m.mu.
func (m *Medium) mayReplay(mark *Mark, o atoll.Ordinal) bool {
	if !m.direct.replayed && len(m.table.moved[o]) == 0 {
		return true
	}
	return m.direct.linked[o] && o >= mark.direct
}

// isDirect reports whether indexes may name places in a coded segment, as opposed to blocks that have moved there. The
// caller holds m.mu.
func (m *Medium) isDirect(o atoll.Ordinal, s *slot) bool {
	return s.live.Load() > 0 || s.saved > 0 || m.direct.linked[o] && o >= m.mu.man.Mark.direct
}

// MiscodedAfterMark reports whether a direct segment has another code than the policy, and needs a checkpoint before
// Miscoded can list it.
func (m *Medium) MiscodedAfterMark() bool {
	code := m.Info().Policy.SealedCode()
	m.mu.Lock()
	defer m.mu.Unlock()
	for o := range m.direct.linked {
		s := m.table.at(o)
		if st, _, _ := s.get(); st == stateLive && s.code() != code && o >= m.mu.man.Mark.direct {
			return true
		}
	}
	return false
}

// PassDirect makes the hot lane go on in a segment with a higher ordinal than that of any direct one. The kind calls it
// before it appends a version's record, because the order of places tells what a version holds.
func (m *Medium) PassDirect(ctx context.Context) error {
	m.mu.Lock()
	newest := m.direct.newest
	m.mu.Unlock()
	m.reserve.Add(1)
	defer m.reserve.Add(-1)
	return m.sealAll(ctx, func(u catalog.Unsealed) bool { return u.Lane == catalog.Hot && u.Seg.Ordinal < newest })
}
