package stream

import (
	"context"
	"errors"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// Class says how far into the nodes' reserves a segment may go (atoll.Reserves).
type Class uint8

// Each class may use space that the previous one cannot.
const (
	Ordinary Class = iota // Ordinary may fill a node up to the high-water mark.
	Admitted              // Admitted is for writes that were admitted and have to finish.
	Reclaim               // Reclaim is for writes that free space.
)

// bits returns the flags that request the class from a node.
func (c Class) bits() atoll.BlockNo {
	return [...]atoll.BlockNo{0, wire.Reserve, wire.Reserve | wire.Reclaim}[c]
}

// class returns Reclaim for an entry that is Freeing. The writer chooses the class of other entries.
func (e *Entry) class() Class {
	if e.Freeing {
		return Reclaim
	}
	return Ordinary
}

// fullError is a node's refusal of a class, and so of those before it.
type fullError struct {
	class Class
	err   error
}

func (e *fullError) Error() string { return e.err.Error() }
func (e *fullError) Unwrap() error { return e.err }

// refusal annotates an out-of-space error with the class that was refused.
func refusal(err error, class Class) error {
	if !isNoSpace(err) {
		return err
	}
	return &fullError{class, err}
}

// refusedClass returns the class that an error refused.
func refusedClass(err error) Class {
	if full := (*fullError)(nil); errors.As(err, &full) {
		return full.class
	}
	return Ordinary
}

// A node sets aside the whole size of an open segment, so sizes follow what is written.
const (
	// firstBlocks is the size of a lane's first segment (256 KiB); each further one has
	// twice what the one before held and what waits, up to the size of the policy.
	firstBlocks = 64
	// A segment that is larger by less than firstMargin fills as soon, so none is prepared ahead of it either.
	firstMargin = 12
	// Up to smallBlocks, a segment has smallGrowth times what the one before held, because a roll costs a slow disk
	// as much as ten small writes.
	smallBlocks, smallGrowth = 256, 8
	// markBlocks is the size of a hot segment in the last reserve. It is for discards, and
	// any other entry may use what they leave.
	markBlocks = 32
	// A segment takes at most 1/freeShare of the free space, or 1/reserveShare of the
	// users' reserve if that is more. Only the latter may lie in a reserve, and takes at
	// most 1/freeShare of what is left on the disk.
	freeShare    = 4
	reserveShare = 32
	// tightIdle is how long an unused segment stays open while space is short.
	tightIdle = time.Second
)

// demand is what the core knows of the size that its next segment needs, in blocks.
type demand struct {
	entry   int           // entry is the payload size of the entry that has to fit.
	wanted  atoll.BlockNo // wanted is estimated from recent and waiting writes.
	freeing bool          // The entry waits, and is Freeing.
}

// demand returns what the next segment is needed for.
func (c *writerCore) demand() demand {
	d := demand{wanted: c.lastLength}
	if c.cur != nil {
		d.wanted = c.cur.size
	}
	if c.sent < c.tail {
		d.entry, d.freeing = c.entry(c.sent).blocks, c.entry(c.sent).freeing
	} else if c.tail > 0 {
		d.entry = c.entry(c.tail - 1).blocks
	}
	d.wanted = max(2*(d.wanted+atoll.BlockNo(c.waitBlocks)), min(smallGrowth*d.wanted, smallBlocks), firstBlocks)
	return d
}

// asksAhead reports whether the current segment is full enough to prepare the next. A
// small one waits longer, as its writer may be done soon.
func (c *writerCore) asksAhead() bool {
	s := c.cur
	if s.size >= c.cfg.segment {
		return s.end >= s.size/4
	}
	return s.size >= firstBlocks+firstMargin && s.end >= s.size-s.size/4
}

// segmentSize returns the size of a segment on nodes of which the fullest has space s,
// and whether it is small enough to lie in a reserve. maxSize is the size of the policy.
func segmentSize(d demand, maxSize atoll.BlockNo, s NodeSpace) (size atoll.BlockNo, small bool) {
	size = d.wanted
	if size > maxSize/2 {
		size = maxSize
	}
	batch := atoll.BlockNo(d.entry + 1)
	minSize := min(max(batch+segment.FooterBlocks(1, int(batch)), firstBlocks), maxSize)
	if s.Total == 0 {
		return max(size, minSize), true
	}
	inReserve := max(min(atoll.ReservesFor(s.Total).Users/reserveShare, s.left()/freeShare), minSize.Bytes())
	limit := max(s.Free/freeShare, inReserve) / atoll.BlockSize
	size = max(atoll.BlockNo(min(int64(size), limit)), minSize)
	return size, size.Bytes() <= inReserve
}

// left returns what is free on the node's disk, with all reserves.
func (s NodeSpace) left() int64 { return s.Free + atoll.ReservesFor(s.Total).Users }

// place chooses the nodes, the size and the class of the next segment. A segment in a
// reserve is better than one with fewer copies.
func (w *Writer) place(ctx context.Context, d demand) (set catalog.Copyset, size atoll.BlockNo, class Class, err error) {
	o, p, last := &w.opts, w.policy(), Ordinary
	if o.Class != nil {
		last = o.Class()
	}
	if d.freeing {
		last = Reclaim
	} else if o.Lane == catalog.Hot && d.entry > 0 {
		last = min(last, Admitted)
	}
	minimum := w.minReplicas(p.Replicas)
	for class < last && o.Nodes.lacksSpace(p, minimum, class) {
		class++
	}
	if set, err = o.Nodes.pickAtLeast(ctx, p, minimum, nil, class); err != nil {
		return set, 0, class, err
	}
	maxSize := atoll.BlockNo(p.Segment)
	if !o.Grow {
		d.wanted = maxSize
	}

	// A segment in a reserve is sized as if its nodes had no free space besides.
	space := o.Nodes.minSpace(set.Nodes)
	if class != Ordinary {
		space.Free = min(space.Free, 0)
	}
	if class == Reclaim && d.freeing { // Other entries must not get the space that this one leaves.
		size, _ = segmentSize(demand{entry: d.entry}, maxSize, space)
		if space.Total > 0 && space.left()-size.Bytes() < atoll.ReservesFor(space.Total).Indexes {
			d.freeing = false // The remaining space is for discards and compaction.
			return w.place(ctx, d)
		}
		return set, size, class, nil
	}
	size, small := segmentSize(d, maxSize, space)
	switch {
	case !small:
	case o.Lane != catalog.Hot:
		class = last
	case class == Reclaim:
		size = min(size, markBlocks)
	default:
		class = min(last, Admitted)
	}
	return set, size, class, nil
}

// lacksSpace reports whether full nodes keep a class from getting all copies, or all in the
// policy's disk class.
func (n *Nodes) lacksSpace(p catalog.Policy, minimum int, class Class) bool {
	st := n.catalog.State()
	all := n.health(st, nil, class)
	lacks := func(h health) bool { return len(h.full) > 0 && len(h.good)+len(h.slow) < p.Replicas }
	lacksHosts := minimum > 0 && len(all.full) > 0 && !suffice(st, p, minimum, all.good, all.slow)
	return lacks(all) || lacks(all.within(st, p.Class)) || lacksHosts
}

// adjustIdle has an unused segment sealed sooner while its nodes are short of space.
func (w *Writer) adjustIdle() {
	w.core.cfg.idle = max(w.opts.Idle, 0)
	if w.opts.Nodes.minSpace(w.core.cur.nodes).tight() {
		w.core.cfg.idle = min(w.core.cfg.idle, tightIdle)
	}
}

// releaseUnused has the nodes give back the space of a segment that was abandoned before
// anything was sent to it. Its files go only with a later manifest, and a medium that
// is closed writes none.
func (w *Writer) releaseUnused(s *writerSeg) {
	for i, node := range s.nodes {
		if suspect, _ := w.opts.Nodes.doubt(s.ids[i], time.Now(), Ordinary); suspect {
			continue
		}
		w.wg.Go(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(w.ctx), sealTimeout)
			defer cancel()
			if err := w.opts.Nodes.watch(s.ids[i], node).Seal(ctx, s.id, w.opts.Epoch, 0); err != nil && !errors.Is(err, atoll.ErrNotExist) {
				w.log.Debug("unused segment not released", "seg", s.id, "node", s.ids[i], "err", err)
			}
		})
	}
}
