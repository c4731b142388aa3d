package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/lend"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// Read fills dst, whole blocks, from a segment at the given block, verified by
// the node. Any copy will do: one of this process first, then the one that is
// likely to answer soonest; a slow answer is overtaken by asking another copy as
// well, within a budget, and a copy that fails is replaced by the next. A damaged copy is
// repaired in the background. Read fails only when no copy can give the bytes:
// ErrCorrupt when all that answered are damaged, ErrNotExist when none has the
// blocks, else ErrUnavailable.
func (n *Nodes) Read(ctx context.Context, seg atoll.SegmentID, block atoll.BlockNo, dst []byte) error {
	return n.ReadSums(ctx, seg, block, dst, nil)
}

// ReadSums is Read, and sets sums, unless nil one for each block, to the CRC32C
// of each. It costs less than to compute them afterwards, as the node has to do
// so anyway.
func (n *Nodes) ReadSums(ctx context.Context, seg atoll.SegmentID, block atoll.BlockNo, dst []byte, sums []uint32) error {
	members, err := n.Members(seg)
	if err != nil {
		return err
	}
	var order [atoll.MaxCopies]*peer
	count := n.order(seg, members, &order)
	n.hedges.earn(len(dst))
	var first error
	skip := 0
	if count > 0 && n.readsInline(order[0], members) {
		if first = n.readFrom(ctx, order[0], seg, block, dst, sums); first == nil {
			return nil
		}
		skip = 1
	}
	return n.readAny(ctx, order[skip:count], lend.Of(ctx, dst), seg, block, dst, sums, first, len(members)-count)
}

// readsInline reports whether the caller's goroutine reads from p, which needs no timer and no copy. Nothing
// interrupts such a read if the disk hangs. As with writes, that is accepted only where no other server has the data.
func (n *Nodes) readsInline(p *peer, members []atoll.NodeID) bool {
	return p.local && !p.load.slow(n.epoch) && n.countRemote(members) == 0
}

// addSums computes the checksums of blocks.
func addSums(p []byte, sums []uint32) {
	for i := range sums {
		sums[i] = segment.CRC(p[i*atoll.BlockSize:][:atoll.BlockSize])
	}
}

// order fills list with the reachable members of a segment: sound ones before
// suspected ones, local before remote, fast before slow. Of equals it takes the
// segment's favourite, so that each node needs to keep in memory what it knows
// of some segments only.
func (n *Nodes) order(seg atoll.SegmentID, members []atoll.NodeID, list *[atoll.MaxCopies]*peer) int {
	favourite := int(seg.Ordinal) % max(len(members), 1)
	var keys [atoll.MaxCopies]int64
	count := 0
	var now time.Time
	for i, id := range members {
		p, err := n.peer(id)
		if err != nil || count == len(list) {
			continue
		}
		key := p.load.cost()
		if i == favourite {
			key /= 2
		}
		if !p.local {
			key += int64(remoteCost)
		} else if p.load.preferred(n.epoch) {
			key -= int64(time.Minute)
		}
		if p.load.overtaken.Load() > 0 {
			key += int64(2 * time.Minute)
		}
		if n.outOfReach(p) {
			key += int64(time.Hour)
		}
		if n.anySuspects() {
			if now.IsZero() {
				now = time.Now()
			}
			if suspect, _ := n.doubt(id, now, Ordinary); suspect {
				key += int64(time.Hour)
			}
		}
		at := count
		for ; at > 0 && keys[at-1] > key; at-- {
			keys[at], list[at] = keys[at-1], list[at-1]
		}
		keys[at], list[at] = key, p
		count++
	}
	return count
}

// outOfReach reports whether a node belongs to another server that has no lease, or that this server's probes do not
// reach. The last primary after a takeover is often one of these.
func (n *Nodes) outOfReach(p *peer) bool {
	if p.local {
		return false
	}
	rec := n.State().Nodes[p.id]
	return !rec.Up || !n.reaches(rec)
}

func (n *Nodes) anySuspects() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return len(n.mu.suspects) > 0
}

// readFrom reads from one copy and has it repaired when it is damaged.
func (n *Nodes) readFrom(ctx context.Context, p *peer, seg atoll.SegmentID, block atoll.BlockNo, dst []byte, sums []uint32) error {
	if err := n.readPeer(ctx, p, seg, segment.Shape{}, block, dst, sums); err != nil {
		return fmt.Errorf("node %v: %w", p.id, err)
	}
	return nil
}

// readPeer reads from a shard, or from a replica if shape is zero. It records the node's load and has damage repaired.
func (n *Nodes) readPeer(ctx context.Context, p *peer, seg atoll.SegmentID, shape segment.Shape, block atoll.BlockNo, dst []byte, sums []uint32) error {
	if lend.Forfeited(ctx) {
		return errForfeited
	}
	began := p.load.begin(n.epoch)
	var err error
	if sums != nil && p.sums != nil {
		err = p.sums.ReadSums(ctx, seg, block, dst, sums)
	} else if err = p.node.Read(ctx, seg, block, dst); err == nil {
		addSums(dst, sums)
	}
	p.load.end(n.epoch, began, len(dst))
	if err != nil {
		if errors.Is(err, atoll.ErrCorrupt) {
			n.repairSoon(repairJob{p.id, seg, block, atoll.BlockNo(len(dst) / atoll.BlockSize), shape})
		}
		return err
	}
	p.load.answered(began)
	n.noteRead(ctx)
	return nil
}

// answer is what one copy said to a watched read.
type answer struct {
	buf  *host.Buffer // nil after an error, or a read in place
	sums []uint32
	err  error
	from *peer
}

// readAny asks the copies in order, the next one when the last has failed or is
// late. The first may read in place. Each other reads into memory of its own,
// since a late one goes on writing after the read has returned; reads that lost
// are waited for by Close only.
func (n *Nodes) readAny(ctx context.Context, peers []*peer, lent *lend.Loan, seg atoll.SegmentID, block atoll.BlockNo, dst []byte, sums []uint32, first error, unknown int) error {
	var direct *inPlace
	if len(peers) > 0 {
		direct = n.newInPlace(peers[0], lent, len(dst))
	}
	a := n.race(ctx, peers, direct, seg, block, dst, len(sums), first, unknown)
	defer a.buf.Release()
	if !n.reclaim(direct, len(dst)) {
		return fmt.Errorf("read segment %v block %d: %w", seg, block, errForfeited)
	}
	if a.buf != nil {
		copy(dst, a.buf.Bytes())
	}
	copy(sums, a.sums)
	return a.err
}

// race returns the first good answer, or an error. It cancels the other reads.
func (n *Nodes) race(ctx context.Context, peers []*peer, direct *inPlace, seg atoll.SegmentID, block atoll.BlockNo, dst []byte, sumCount int, first error, unknown int) answer {
	var tally readTally
	tally.unreachable = unknown
	if first != nil {
		tally.note(first)
	}
	answers := make(chan answer, atoll.MaxCopies)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	asked, began := 0, n.now()
	awaited := make([]*peer, 0, atoll.MaxCopies)
	ask := func() {
		p := peers[asked]
		asked++
		awaited = append(awaited, p)
		timer.Reset(p.load.hedge(len(dst)))
		if asked == 1 && direct != nil {
			n.wg.Go(func() { answers <- n.readInPlace(ctx, direct, seg, block, dst, sumCount) })
		} else {
			n.wg.Go(func() { answers <- n.readOwn(ctx, p, seg, block, len(dst), sumCount) })
		}
	}
	for {
		if len(awaited) == 0 {
			if asked == len(peers) {
				return answer{err: tally.err(seg, block)}
			}
			ask()
		}
		select {
		case a := <-answers:
			awaited = slices.DeleteFunc(awaited, func(p *peer) bool { return p == a.from })
			if a.err == nil {
				if tally.last != nil && n.metrics != nil {
					n.metrics.failovers.Inc()
				}
				return a
			}
			tally.note(a.err)
		case <-timer.C:
			timer.Reset(maxHedge)
			stuck := n.countWorking(awaited, len(dst)) == 0
			if asked < len(peers) && n.mayHedge(len(dst), stuck) {
				ask()
			} else if stuck && direct.lentOut() {
				direct.loan.Forfeit() // The owner starts over now, and not after a whole timeout.
			} else if n.readExpired(began, awaited) {
				return answer{err: fmt.Errorf("read segment %v block %d: %w", seg, block, atoll.ErrTimeout)}
			}
		case <-ctx.Done():
			return answer{err: fmt.Errorf("read segment %v block %d: %w: %w", seg, block, atoll.ErrTimeout, ctx.Err())}
		}
	}
}

// readOwn reads into a buffer of its own.
func (n *Nodes) readOwn(ctx context.Context, p *peer, seg atoll.SegmentID, block atoll.BlockNo, size, sumCount int) answer {
	buf := host.Alloc(size)
	var sums []uint32
	if sumCount > 0 {
		sums = make([]uint32, sumCount)
	}
	if err := n.readFrom(ctx, p, seg, block, buf.Bytes(), sums); err != nil {
		buf.Release()
		return answer{err: err, from: p}
	}
	return answer{buf: buf, sums: sums, from: p}
}

// readTally sums up why copies did not give the bytes.
type readTally struct {
	corrupt, missing, unreachable int
	last                          error
}

func (t *readTally) note(err error) {
	t.last = err
	switch {
	case errors.Is(err, atoll.ErrCorrupt):
		t.corrupt++
	case errors.Is(err, atoll.ErrNotExist):
		t.missing++
	default:
		t.unreachable++
	}
}

func (t *readTally) err(seg atoll.SegmentID, block atoll.BlockNo) error {
	kind := atoll.ErrUnavailable
	if t.unreachable == 0 && t.corrupt > 0 {
		kind = atoll.ErrCorrupt
	} else if t.unreachable == 0 && t.missing > 0 {
		kind = atoll.ErrNotExist
	}
	return fmt.Errorf("read segment %v block %d: no copy of it (%d damaged, %d without it, %d silent), last: %v: %w",
		seg, block, t.corrupt, t.missing, t.unreachable, t.last, kind)
}

// Headers calls fn with every batch header of a segment from the batch at from
// up to block to, in order, each once, from any copy. The header is valid during
// the call only. An error of fn ends it and is returned as it is.
func (n *Nodes) Headers(ctx context.Context, seg atoll.SegmentID, from, to atoll.BlockNo, fn func(segment.Header) error) error {
	members, err := n.Members(seg)
	if err != nil {
		return err
	}
	var order [atoll.MaxCopies]*peer
	count := n.order(seg, members, &order)
	tally := readTally{unreachable: len(members) - count}
	// A node that reads nothing gives way to the others. Its second try lasts for as long as it writes.
	peers := slices.Clone(order[:count])
	for i := 0; i < len(peers); i++ {
		var stop error
		from, stop, err = n.headersOf(ctx, peers[i], i >= count, seg, from, to, fn)
		switch {
		case stop != nil:
			return stop
		case err == nil:
			return nil
		case i < count && errors.Is(err, atoll.ErrTimeout):
			peers = append(peers, peers[i])
		default:
			tally.note(err)
		}
	}
	if from >= to {
		return nil
	}
	return tally.err(seg, from)
}

// headersTimeout is how long a node may answer no read while there are others to ask for headers.
const headersTimeout = 2 * time.Second

// whileReadable returns the context of a request for headers.
func (n *Nodes) whileReadable(ctx context.Context, p *peer, last bool) (context.Context, context.CancelFunc) {
	if last {
		return n.whileWorking(ctx, []atoll.NodeID{p.id}, 0, atoll.RequestTimeout)
	}
	began := n.now()
	return untilIdle(ctx, headersTimeout, func() time.Duration {
		return max(p.load.silence(n.epoch), headersTimeout+n.now()-began-atoll.RequestTimeout)
	})
}

// headersOf does Headers on one copy as far as it goes; stop is an error of fn.
func (n *Nodes) headersOf(ctx context.Context, p *peer, last bool, seg atoll.SegmentID, from, to atoll.BlockNo, fn func(segment.Header) error) (at atoll.BlockNo, stop, err error) {
	const most = 256
	count := 32 // Each header may cost a seek, so requests grow only while they are quick.
	for at = from; at < to; {
		began := time.Now()
		asking, cancel := n.whileReadable(ctx, p, last)
		buf, err := interruptible{p.node}.Index(asking, seg, at, count)
		cancel()
		if time.Since(began) < headersTimeout/8 {
			count = min(2*count, most)
		}
		if err != nil {
			return at, nil, fmt.Errorf("node %v: %w", p.id, err)
		}
		p.load.heard.Store(int64(n.now()))
		if len(buf.Bytes()) == 0 {
			buf.Release()
			return at, nil, fmt.Errorf("node %v: ends at block %d: %w", p.id, at, atoll.ErrNotExist)
		}
		at, stop, err = eachHeader(buf.Bytes(), seg, at, to, fn)
		buf.Release()
		if stop != nil || err != nil {
			return at, stop, err
		}
		n.noteRead(ctx)
	}
	return at, nil, nil
}

func eachHeader(p []byte, seg atoll.SegmentID, at, to atoll.BlockNo, fn func(segment.Header) error) (next atoll.BlockNo, stop, err error) {
	for ; len(p) > 0 && at < to; p = p[atoll.BlockSize:] {
		h, err := segment.ParseHeader(p)
		if err != nil {
			return at, nil, err
		}
		if h.Segment() != seg || h.Offset() != at {
			return at, nil, fmt.Errorf("header of segment %v at %d instead of %v at %d: %w", h.Segment(), h.Offset(), seg, at, atoll.ErrCorrupt)
		}
		if err := fn(h); err != nil {
			return at, err, nil
		}
		at = h.Next()
	}
	return at, nil, nil
}
