package medium

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/stream"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Salvage says what Open and Replay may give up when no replica has it. They never give up what a
// node that is down may still hold.
type Salvage uint8

// Each level includes the one before.
const (
	// SalvageLog gives up the hot lane from its first damage on, and the blocks of lost remaps.
	// That is permanent with the next checkpoint.
	SalvageLog Salvage = iota + 1
	// SalvageManifest also gives up a damaged manifest for an earlier one (fallback.go).
	SalvageManifest
)

// Loss is what a salvage gives up.
type Loss struct {
	// FellBack says that an earlier manifest has replaced the newest.
	FellBack bool
	// Clones counts the clones of versions that the earlier manifest lacks. Replay does not bring back their maps.
	Clones int
	// Truncated says that replay has ended before the log did.
	Truncated bool
	// LogBytes is how much of the log is known to lie behind that point. There may have been more.
	LogBytes int64
	// DataBytes bounds the older data that the manifest references and that cannot be read.
	DataBytes int64
}

// Loss returns what Open and Replay have given up. It must not be called while Replay runs.
func (m *Medium) Loss() Loss { return m.loss }

// Damaged reports whether a read has failed although every replica has answered.
func Damaged(err error) bool {
	return (errors.Is(err, atoll.ErrCorrupt) || errors.Is(err, atoll.ErrNotExist)) && !errors.Is(err, atoll.ErrUnavailable)
}

// Assess returns what Open and Replay would give up under opts.Salvage, and gives up nothing.
// It is the medium's primary while it runs.
func Assess(ctx context.Context, opts Options, id atoll.MediumID) (Loss, error) {
	opts = opts.withDefaults()
	h, err := take(ctx, opts, id)
	if err != nil {
		return Loss{}, fmt.Errorf("assess medium %v: %w", id, err)
	}
	m := newMedium(opts, id, h)
	m.assessing = true
	if err = m.recover(ctx, m.loadKey); err == nil {
		err = m.Replay(ctx, nil)
	}
	m.own.put(h)
	m.own.abandon(context.WithoutCancel(ctx))
	if err != nil {
		return Loss{}, fmt.Errorf("assess medium %v: %w", id, err)
	}
	return m.loss, nil
}

// salvage is the rest of recover under Options.Salvage.
func (m *Medium) salvage(ctx context.Context) error {
	var sealed []catalog.Sealed
	for _, u := range m.own.head().Unsealed {
		s, err := m.salvageSegment(ctx, u)
		if err != nil {
			return err
		}
		sealed = append(sealed, s...)
	}
	h, err := headRecovered(m.own.head(), sealed)
	if err != nil {
		return err
	}
	if m.assessing {
		m.own.put(h)
	} else if err := m.own.change(ctx, func(h catalog.Head) (catalog.Head, error) { return headRecovered(h, sealed) }); err != nil {
		return err
	}
	err = m.loadManifest(ctx, h)
	if Damaged(err) && m.opts.Salvage == SalvageManifest {
		return m.fallBack(ctx, h, err)
	}
	return err
}

// salvageSegment recovers an unsealed segment. If every replica is damaged, it ends where the longest does.
func (m *Medium) salvageSegment(ctx context.Context, u catalog.Unsealed) ([]catalog.Sealed, error) {
	members := m.opts.Nodes.State().CopysetOf(u.Seg).Nodes
	tails, silent := m.fenceReplicas(ctx, u.Seg, members)
	alone := catalog.Head{Epoch: m.epoch, Unsealed: []catalog.Unsealed{u}}
	sealed, err := recoverUnsealed(ctx, m.opts.Nodes, alone, false)
	var unverified *stream.DoubtError
	if !errors.As(err, &unverified) || unverified.Full {
		return sealed, err
	}
	// The manifest may count live blocks in the segment, so it must not be dropped as empty.
	s, intact := catalog.Sealed{Seg: u.Seg, Lane: u.Lane, Length: 1}, false
	for _, t := range tails {
		s.Length, intact = max(s.Length, t.Length), intact || t.Grade >= wire.Intact
	}
	switch {
	case silent && (!intact || !m.opts.Force):
		return nil, err
	case intact && !m.assessing:
		return recoverUnsealed(ctx, m.opts.Nodes, alone, true)
	case !intact:
		m.cut = append(m.cut, u.Seg.Ordinal)
	}
	for _, id := range members {
		node, err := m.opts.Nodes.Node(id)
		if err == nil && !m.assessing {
			err = node.Seal(ctx, u.Seg, m.epoch, s.Length)
		}
		if err != nil {
			s.Unverified = append(s.Unverified, id)
		}
	}
	return []catalog.Sealed{s}, nil
}

// fenceReplicas returns what the replicas of a segment hold, and whether a node that is still in the cluster has not answered.
func (m *Medium) fenceReplicas(ctx context.Context, seg atoll.SegmentID, members []atoll.NodeID) (tails []wire.Tail, silent bool) {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	for _, id := range members {
		rec := m.opts.Nodes.State().Nodes[id]
		if rec.State == catalog.NodeRemoved {
			continue
		}
		node, err := m.opts.Nodes.Node(id)
		if err != nil || !rec.Up {
			silent = true
			continue
		}
		t, err := node.Fence(ctx, seg, m.epoch)
		if err != nil {
			silent = true
			continue
		}
		tails = append(tails, t)
	}
	return tails, silent || len(members) == 0
}

// orLost turns the error of a read into ErrCorrupt if all of the segment's disks were declared lost.
func (o *Options) orLost(seg atoll.SegmentID, err error) error {
	if !errors.Is(err, atoll.ErrUnavailable) {
		return err
	}
	st := o.Nodes.State()
	members := st.CopysetOf(seg).Nodes
	remains := func(id atoll.NodeID) bool { return st.Nodes[id].State != catalog.NodeRemoved }
	if len(members) == 0 || slices.ContainsFunc(members, remains) {
		return err
	}
	return fmt.Errorf("segment %v was only on disks that have been removed: %w", seg, atoll.ErrCorrupt)
}

// salvageReplay takes the outcome of replaying a segment from a block on. Behind damage the kind gets no
// more records, so that its state is one that a crash could have left.
func (m *Medium) salvageReplay(r *replayer, s catalog.Sealed, from atoll.BlockNo, err error) error {
	if m.opts.Salvage == 0 || err != nil && !Damaged(err) {
		return err
	}
	if err != nil || m.loss.Truncated {
		m.loss.LogBytes += (s.Length - min(from, s.Length)).Bytes()
	}
	if err != nil || slices.Contains(m.cut, s.Seg.Ordinal) {
		m.loss.Truncated, r.fn = true, nil
	}
	return nil
}

// salvageRemap takes the error of reading the remap of a segment. Without it, the segment counts as
// one that no node holds, until its blocks are overwritten.
func (m *Medium) salvageRemap(o atoll.Ordinal, err error) error {
	if m.opts.Salvage == 0 || !Damaged(err) {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.table.at(o)
	_, lane, copyset := s.get()
	m.table.set(o, entry{State: stateLive, Lane: lane, Code: s.code(), Copyset: copyset, Length: s.length, Stored: s.stored})
	m.mu.doomed = slices.DeleteFunc(m.mu.doomed, func(d doomed) bool { return d.ordinal == o })
	m.loss.DataBytes += int64(s.saved) * atoll.BlockSize
	return nil
}

// SalvageRemaps gives up the blocks of an open medium whose remaps no replica has, or with dryRun only counts them. Until
// then, the segments that hold those blocks cannot be compacted. Either way it repairs those that the cache still has.
func (m *Medium) SalvageRemaps(ctx context.Context, dryRun bool) (loss Loss, err error) {
	var lost []atoll.Ordinal
	err = m.readAllRemaps(ctx, func(o atoll.Ordinal, _ *remap, damage error) {
		if damage != nil {
			lost = append(lost, o)
		}
	})
	if err != nil || len(lost) == 0 {
		return loss, err
	}
	if err := acquire(ctx, m.moves); err != nil {
		return loss, err
	}
	defer func() { <-m.moves }()
	c := &compaction{remaps: map[atoll.Ordinal]*remap{}}
	for _, o := range lost {
		r, err := m.remapOf(ctx, o)
		switch {
		case Damaged(err):
			live, _ := m.LiveBlocks(o)
			loss.DataBytes += int64(live) * atoll.BlockSize
			if !dryRun {
				c.remaps[o] = newRemap(m.id, o, nil)
			}
		case err != nil:
			return Loss{}, err
		case r != nil:
			c.remaps[o] = r
		}
	}
	if len(c.remaps) == 0 {
		return loss, nil
	}
	return loss, m.writeManifest(ctx, &checkpoint{moved: c})
}
