package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Mended is what Mend found in the copies of segments, and what it did.
type Mended struct {
	Checked  int64 // blocks read and held against their checksums, over all copies
	Damaged  int64 // of these, blocks that were bad
	Repaired int64 // blocks put right with the bytes of another copy
}

// Add sums up two results.
func (m *Mended) Add(o Mended) {
	m.Checked += o.Checked
	m.Damaged += o.Damaged
	m.Repaired += o.Repaired
}

// errGone marks a copy that is not there any more.
var errGone = errors.New("left for a later repair")

// NotMended is an error of Mend: a copy that is not known to be whole.
type NotMended struct {
	Node atoll.NodeID
	Seg  atoll.SegmentID
	Gone bool // the copy, or its end, is not there and could not be made anew yet
	Err  error
}

// Error names the copy.
func (e *NotMended) Error() string {
	return fmt.Sprintf("segment %v, copy on node %v: %v", e.Seg, e.Node, e.Err)
}

// Unwrap makes errors.Is see the kind.
func (e *NotMended) Unwrap() error { return e.Err }

// mendPiece is how many bytes are repaired at once.
const mendPiece = 1 << 20

// Mend reads every block of every copy of a segment where it lies, and puts
// damaged blocks right with the bytes of another copy, durably. A copy of a
// sealed segment that is missing is made anew under the caller's epoch. Copies
// listed as unverified are left to Complete; s.Length is zero for an open
// segment, of which each node reads what it has.
//
// The errors name what is not whole afterwards: ErrCorrupt for blocks that no
// copy could give, other kinds for nodes that could not be asked; they are of
// type *NotMended where they are about one copy. The result counts what was done
// in any case.
func (n *Nodes) Mend(ctx context.Context, s catalog.Sealed, epoch atoll.Epoch) (Mended, []error) {
	members, err := n.Members(s.Seg)
	if err != nil {
		return Mended{}, []error{err}
	}
	return n.mendEach(ctx, s.Seg, members, s.Unverified, func(_ int, id atoll.NodeID) (Mended, error) {
		return n.mendCopy(ctx, s, epoch, members, id)
	})
}

// mendEach calls mend, which knows its place in ids, for all nodes at once but the
// unverified ones, and puts together what comes of it.
func (n *Nodes) mendEach(ctx context.Context, seg atoll.SegmentID, ids, unverified []atoll.NodeID, mend func(i int, id atoll.NodeID) (Mended, error)) (sum Mended, bad []error) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for i, id := range ids {
		if slices.Contains(unverified, id) {
			continue
		}
		all.Go(func() {
			got, err := mend(i, id)
			if errors.Is(err, atoll.ErrCorrupt) && n.DiskHasFailed(ctx, id) {
				err = fmt.Errorf("its disk has failed or does not answer (%v): %w", err, atoll.ErrUnavailable)
			}
			mu.Lock()
			defer mu.Unlock()
			sum.Add(got)
			if err != nil {
				bad = append(bad, &NotMended{id, seg, errors.Is(err, errGone), err})
			}
		})
	}
	all.Wait()
	slices.SortFunc(bad, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return sum, bad
}

// DiskHasFailed reports whether a node can neither be trusted to read nor be repaired. Its errors then
// say nothing about the other replicas, from which it will be replaced.
func (n *Nodes) DiskHasFailed(ctx context.Context, id atoll.NodeID) bool {
	node, err := n.Node(id)
	if err != nil {
		return true
	}
	stat, err := node.Stat(ctx)
	return err != nil || stat.ReadOnly
}

// mendCopy verifies one copy and repairs it; after a repair it is verified
// again, so that its node knows that it is whole.
func (n *Nodes) mendCopy(ctx context.Context, s catalog.Sealed, epoch atoll.Epoch, members []atoll.NodeID, id atoll.NodeID) (Mended, error) {
	var sum Mended
	node, err := n.Node(id)
	if err != nil {
		return sum, err
	}
	v, err := node.Verify(ctx, s.Seg)
	if s.Length > 0 && (errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrCorrupt)) {
		return n.remake(ctx, s, epoch, id, err)
	}
	if errors.Is(err, atoll.ErrNotExist) {
		return sum, nil // an open segment that this node is not part of any more
	}
	if err != nil {
		return sum, err
	}
	if s.Length > 0 && v.Blocks > s.Length {
		// The copy missed its seal and has a tail that was never acknowledged. If it cannot be
		// cut off, it is ignored.
		if node.Seal(ctx, s.Seg, epoch, s.Length) == nil {
			if v, err = node.Verify(ctx, s.Seg); err != nil {
				return sum, err
			}
		}
		v = upTo(v, s.Length)
	}
	sum.Checked = int64(v.Blocks)
	if len(v.Damaged) == 0 {
		return n.mendLength(ctx, s, epoch, id, v, sum)
	}
	repair := func(r wire.Run) error { return n.mendRun(ctx, s.Seg, members, id, r) }
	if sum, err = n.repairRuns(ctx, s.Seg, s.Length, node, id, v, repair); err != nil {
		return sum, err
	}
	return n.mendLength(ctx, s, epoch, id, v, sum)
}

// upTo leaves out of a result what lies beyond a segment's sealed length; 0 is no limit.
func upTo(v wire.VerifyResult, length atoll.BlockNo) wire.VerifyResult {
	if length == 0 {
		return v
	}
	runs := v.Damaged
	v.Blocks, v.Damaged = min(v.Blocks, length), nil
	for _, r := range runs {
		if r.Block < length {
			v.Damaged = append(v.Damaged, wire.Run{Block: r.Block, Blocks: min(r.Blocks, length-r.Block)})
		}
	}
	return v
}

// repairRuns calls repair for each run that v lists as damaged, and verifies the replica or shard again, up to length
// unless that is 0. It repeats both while the damage shrinks, because one repair can make another possible: a batch whose
// checksums are lost can be copied only whole, and its run begins at its header only once the blocks before it are sound.
// repair returns an error only if a node was late. What is left is then not known to be beyond repair.
func (n *Nodes) repairRuns(ctx context.Context, seg atoll.SegmentID, length atoll.BlockNo, node wire.Node, id atoll.NodeID, v wire.VerifyResult, repair func(wire.Run) error) (Mended, error) {
	sum := Mended{Checked: int64(v.Blocks), Damaged: damagedBlocks(v)}
	left := sum.Damaged
	var late error
	for before := left + 1; left > 0 && left < before; {
		late = nil
		for _, r := range v.Damaged {
			if late = repair(r); late != nil { // Each further run would wait as long.
				break
			}
		}
		after, err := node.Verify(ctx, seg)
		if err != nil {
			return sum, err
		}
		v = upTo(after, length)
		before, left = left, damagedBlocks(v)
		sum.Repaired = max(0, sum.Damaged-left)
	}
	n.countMended(sum.Repaired, left)
	if left > 0 && late != nil {
		return sum, fmt.Errorf("%d damaged blocks await repair from a node that is late (%v): %w", left, late, atoll.ErrUnavailable)
	}
	if left > 0 {
		return sum, fmt.Errorf("%d blocks are damaged, the first at %d, and were not repaired (no other replica has them, or the disk takes no writes): %w", left, v.Damaged[0].Block, atoll.ErrCorrupt)
	}
	n.log.Info("copy repaired", "seg", seg, "node", id, "len", sum.Repaired)
	return sum, nil
}

// unanswered reports whether an error says nothing about a replica, because the request had no effect in time.
func unanswered(err error) bool {
	kinds := []error{atoll.ErrTimeout, atoll.ErrBusy, atoll.ErrUnreachable, atoll.ErrUnavailable}
	return !errors.Is(err, atoll.ErrCorrupt) && slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// ifLate returns err if a request went unanswered although its nodes are up and have not failed, and else nil.
func (n *Nodes) ifLate(err error, ids ...atoll.NodeID) error {
	for _, id := range ids {
		if rec := n.State().Nodes[id]; !unanswered(err) || !rec.Up || rec.State == catalog.NodeRemoved || n.failed(rec) {
			return nil
		}
	}
	return err
}

func damagedBlocks(v wire.VerifyResult) (count int64) {
	for _, r := range v.Damaged {
		count += int64(r.Blocks)
	}
	return count
}

func (n *Nodes) countMended(repaired, left int64) {
	if n.metrics == nil {
		return
	}
	n.metrics.repairs.Inc()
	n.metrics.repairBytes.Add(float64(repaired * atoll.BlockSize))
	if left > 0 {
		n.metrics.repairFailures.Inc()
	}
}

// mendLength holds a copy against the sealed length, and completes it.
func (n *Nodes) mendLength(ctx context.Context, s catalog.Sealed, epoch atoll.Epoch, id atoll.NodeID, v wire.VerifyResult, sum Mended) (Mended, error) {
	if s.Length == 0 || v.Blocks >= s.Length {
		return sum, nil
	}
	rest, err := n.remake(ctx, s, epoch, id, fmt.Errorf("it has %d of %d blocks", v.Blocks, s.Length))
	sum.Add(rest)
	return sum, err
}

// remake copies a segment to a node that has lost it, or its end.
func (n *Nodes) remake(ctx context.Context, s catalog.Sealed, epoch atoll.Epoch, id atoll.NodeID, cause error) (Mended, error) {
	lost := Mended{Checked: int64(s.Length), Damaged: int64(s.Length)}
	s.Unverified = append(slices.Clone(s.Unverified), id)
	still, err := n.Complete(ctx, s, epoch)
	if slices.Contains(still, id) {
		return lost, fmt.Errorf("%w; not rebuilt now (%v), %w: %w", cause, err, errGone, atoll.ErrCorrupt)
	}
	lost.Repaired = lost.Damaged
	n.log.Info("replica rebuilt", "seg", s.Seg, "node", id, "len", s.Length)
	return lost, nil
}

// mendRun repairs a run of damaged blocks as far as other copies have them:
// whole batches where headers or checksums were lost, blocks elsewhere. It is a repair function for repairRuns.
func (n *Nodes) mendRun(ctx context.Context, seg atoll.SegmentID, members []atoll.NodeID, id atoll.NodeID, r wire.Run) (late error) {
	target, err := n.Node(id)
	if err != nil {
		return err
	}
	for _, other := range members {
		if other == id || ctx.Err() != nil {
			continue
		}
		source, err := n.Node(other)
		if err != nil {
			continue
		}
		if err = mendBlocks(ctx, seg, source, target, r); err != nil && !unanswered(err) {
			err = mendBatches(ctx, seg, source, target, r)
		}
		if err == nil {
			return nil
		}
		late = cmp.Or(late, n.ifLate(err, other))
	}
	return late
}

// mendBlocks copies a run block by block where it cannot be copied in pieces.
// It goes on after damage and returns the first error, but stops at a request that gets no answer.
func mendBlocks(ctx context.Context, seg atoll.SegmentID, source, target wire.Node, r wire.Run) error {
	buf := host.Alloc(int(min(r.Blocks.Bytes(), mendPiece)))
	defer buf.Release()
	move := func(at atoll.BlockNo, p []byte) error {
		if err := source.Read(ctx, seg, at, p); err != nil {
			return err
		}
		return target.Repair(ctx, seg, at, p)
	}
	var first error
	for at, end := r.Block, r.Block+r.Blocks; at < end && ctx.Err() == nil; {
		p := buf.Bytes()[:min((end-at).Bytes(), int64(len(buf.Bytes())))]
		next := at + atoll.BlockNo(len(p)/atoll.BlockSize)
		if err := move(at, p); unanswered(err) {
			return err
		} else if err != nil {
			for ; at < next && len(p) > atoll.BlockSize; at++ {
				if one := move(at, p[:atoll.BlockSize]); one == nil {
					continue
				} else if unanswered(one) {
					return one
				}
				if first == nil {
					first = err
				}
			}
			if first == nil && len(p) == atoll.BlockSize {
				first = err
			}
		}
		at = next
	}
	return first
}

// mendBatches copies whole batches over a run that begins and ends with one.
func mendBatches(ctx context.Context, seg atoll.SegmentID, source, target wire.Node, r wire.Run) error {
	for at, end := r.Block, r.Block+r.Blocks; at < end; {
		buf, err := source.Fetch(ctx, seg, at, mendPiece)
		if err != nil {
			return err
		}
		raw := buf.Bytes()
		raw = raw[:min(int64(len(raw)), (end-at).Bytes())]
		if len(raw) == 0 {
			buf.Release()
			return fmt.Errorf("copy segment %v: source ends at block %d: %w", seg, at, atoll.ErrGap)
		}
		err = target.Repair(ctx, seg, at, raw)
		at += atoll.BlockNo(len(raw) / atoll.BlockSize)
		buf.Release()
		if err != nil {
			return err
		}
	}
	return nil
}
