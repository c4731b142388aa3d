package node

import (
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/storage/wire"
)

// space is what the node may use of its disk.
type space struct {
	total, free int64 // bytes; free counts what open segments may still take as used
}

// limit is how far a class of writes may fill a disk.
type limit struct {
	name string
	keep func(total int64) int64 // bytes that stay free
}

// limitFor returns the limit of a segment that is created with the given bits of
// wire.Reserve and wire.Reclaim.
func limitFor(class atoll.BlockNo) limit {
	switch {
	case class&wire.Reclaim != 0:
		return limit{"the last reserve", func(total int64) int64 { return atoll.ReservesFor(total).Reclaim }}
	case class&wire.Reserve != 0:
		return limit{"the reserve for admitted writes", func(total int64) int64 { return atoll.ReservesFor(total).Admitted }}
	}
	return limit{"the high-water mark", func(total int64) int64 { return atoll.ReservesFor(total).Users }}
}

// slotLimit is the limit for slots that are made in advance.
func slotLimit() limit {
	return limit{"the limit for slots", func(total int64) int64 { return total / 100 * (100 - fillBelow) }}
}

// fits reports whether taking n more bytes stays within a limit.
func (s space) fits(n int64, l limit) bool { return s.free-n >= l.keep(s.total) }

// space returns the capacity and what is left of it: of the limit given in the
// options, or of the disk, whichever has less left.
func (n *Node) space() (space, error) {
	total, free, err := n.fs.Space()
	if err != nil {
		return space{}, err
	}
	n.mu.Lock()
	used := n.mu.used
	n.mu.Unlock()
	free = n.ballast.lend(n.capacity(total), free)
	if l := n.opts.Limit; l > 0 {
		// The part of the limit that the disk cannot give counts as used.
		return space{total: l, free: min(l-used, free)}, nil
	}
	return space{total: total, free: free}, nil
}

// capacity returns the node's size on a disk of the given size.
func (n *Node) capacity(disk int64) int64 {
	if n.opts.Limit > 0 {
		return n.opts.Limit
	}
	return disk
}

// reserve takes space for a segment of that many blocks: a slot, whose path it
// returns, or bytes. ErrNoSpace beyond the limit of its class. Free slots do not count
// as used for that, and make no space beyond it: what is freed there stays free.
func (n *Node) reserve(blocks, class atoll.BlockNo) (slot string, err error) {
	l := limitFor(class)
	if err := n.roomFor(blocks.Bytes()-n.slots.bytes(), l); err != nil {
		return "", err
	}
	if slotSize(blocks) {
		if slot = n.slots.take(blocks); slot != "" {
			return slot, nil
		}
	}
	for {
		err := n.reserveBytes(blocks.Bytes(), l)
		if err == nil {
			n.ballast.cover(blocks.Bytes())
		}
		if !errors.Is(err, atoll.ErrNoSpace) || !n.slots.drop() {
			return "", err
		}
	}
}

// roomFor is ErrNoSpace when the disk is too full for size more bytes.
func (n *Node) roomFor(size int64, l limit) error {
	sp, err := n.space()
	if err != nil {
		return err
	}
	if !sp.fits(size, l) {
		return fmt.Errorf("disk of node %v: %d MiB more than the %d of %d in use would pass %s: %w",
			n.id.Node, max(size, 0)>>20, (sp.total-sp.free)>>20, sp.total>>20, l.name, atoll.ErrNoSpace)
	}
	return nil
}

// reserveBytes counts size bytes as used. Callers take turns, so that many at once
// cannot pass the limit together.
func (n *Node) reserveBytes(size int64, l limit) error {
	n.reserving <- struct{}{}
	defer func() { <-n.reserving }()
	if err := n.roomFor(size, l); err != nil {
		return err
	}
	n.mu.Lock()
	n.mu.used += size
	n.mu.Unlock()
	return nil
}

func (n *Node) unreserve(blocks atoll.BlockNo) { n.unreserveBytes(blocks.Bytes()) }

func (n *Node) unreserveBytes(size int64) {
	n.mu.Lock()
	n.mu.used -= size
	n.mu.Unlock()
}

// unwritten returns how much the files of open segments may still grow. Those from before a crash have lost their writers.
func (n *Node) unwritten() (sum int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.mu.segs.unsealed {
		s.mu.Lock()
		if s.mu.st.flags&(sealed|prewritten|unclean) == 0 {
			sum += s.mu.st.size.Bytes() - s.mu.tail.next.Bytes()
		}
		s.mu.Unlock()
	}
	return sum
}

// lookForRoom lets a node that met a full disk try again once the disk says that
// it has room: others may have freed it.
func (n *Node) lookForRoom() {
	n.checkRefusal(time.Now())
	if n.full.Load() && !n.refusal.active.Load() && n.showsFreeSpace() && !n.lacksInodes() {
		n.full.Store(false)
	}
}

// Held returns the bytes of the node's own files that Stat does not count as free.
func (n *Node) Held() int64 {
	held := -n.slots.bytes()
	if n.opts.Limit == 0 { // A limit does not count the ballast.
		held += n.ballast.size.Load()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return held + n.mu.used
}
