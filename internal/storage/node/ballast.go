package node

import (
	"errors"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	ballastFile = slotsDir + "/ballast"
	maxBallast  = 128 << 20
	ballastStep = 16 << 20 // This many bytes are written at a time.
	// ballastSlack is released beyond what is needed, for the file system's own records.
	ballastSlack = 1 << 20
)

// ballast is a file that sets space aside for reclaim, which has to write before it frees anything. Unlike
// the reserves, it also protects against other programs that fill the file system. It is created when the
// disk is too full for new slots, which serve the purpose until then. It is released in pieces, so that a
// program that is still writing gets little of it.
type ballast struct {
	n    *Node
	lock chan struct{} // The lock is held while the file is changed.
	size atomic.Int64

	spent    atomic.Bool  // A piece was released, and the ballast has not been whole since.
	creating atomic.Int64 // Segments of this many bytes are being created.
}

func openBallast(n *Node) (*ballast, error) {
	b := &ballast{n: n, lock: make(chan struct{}, 1)}
	files, err := n.fs.List(slotsDir)
	for _, f := range files {
		if slotsDir+"/"+f.Name == ballastFile {
			b.size.Store(f.Size)
			b.spent.Store(true) // The first refill finds out.
		}
	}
	return b, err
}

// lend returns a file system's free space as the node counts it, given its size for the node.
// The ballast counts as free only below the limit for admitted writes, so that only what frees
// space gets it.
func (b *ballast) lend(total, free int64) int64 {
	return max(free, min(free+b.size.Load(), atoll.ReservesFor(total).Admitted))
}

// whole returns the full size of the ballast on a disk of the given size.
func (b *ballast) whole(disk int64) int64 {
	return min(atoll.ReservesFor(b.n.capacity(disk)).Admitted, maxBallast)
}

// grow adds a piece if the ballast is wanted and not whole, and far from being needed.
func (b *ballast) grow() error {
	disk, free, err := b.n.fs.Space()
	if err != nil || b.n.opts.NoPrewrite || b.n.refuseWrites() != nil || (space{disk, free}).fits(0, slotLimit()) {
		return err
	}
	b.lock <- struct{}{}
	defer func() { <-b.lock }()
	keep, size := min(atoll.ReservesFor(b.n.capacity(disk)).Users, 4*maxBallast), b.size.Load()
	return b.extend(min(b.whole(disk)-size, free-keep, ballastStep))
}

// refill gives a spent ballast up to n bytes that the node has just freed. Otherwise each compaction
// would turn a piece of it into free space, which other programs can take.
func (b *ballast) refill(n int64) {
	if !b.wantsRefill() {
		return
	}
	b.lock <- struct{}{}
	defer func() { <-b.lock }()
	keep := ballastSlack + b.creating.Load() + b.n.unwritten()
	disk, free, err := b.n.fs.Space()
	if err == nil {
		err = b.extend(min(n, b.whole(disk)-b.size.Load(), free-keep))
		if b.whole(disk)-b.size.Load() < atoll.BlockSize {
			b.spent.Store(false)
		}
	}
	if err != nil {
		b.n.log.Debug("ballast not refilled", "err", err)
	}
}

func (b *ballast) wantsRefill() bool { return b.spent.Load() && !b.n.opts.NoPrewrite }

// extend adds the whole blocks of a piece to the file. The lock is held.
func (b *ballast) extend(piece int64) error {
	piece &^= atoll.BlockSize - 1
	if piece <= 0 {
		return nil
	}
	size := b.size.Load()
	f, err := b.n.fs.Open(ballastFile)
	if errors.Is(err, atoll.ErrNotExist) {
		if b.spent.Swap(false) { // The file was removed by hand, to free its space.
			b.size.Store(0)
			return nil
		}
		f, err = b.n.fs.Create(ballastFile)
	}
	if err != nil {
		return err
	}
	if err = writeZeros(f, size, size+piece, nil); err == nil {
		b.size.Add(piece)
	} else if written, sizeErr := f.Size(); sizeErr == nil { // Another program was faster, but the file keeps what it got.
		b.size.Store(written &^ (atoll.BlockSize - 1))
	}
	return errors.Join(err, f.Close())
}

// release gives the file system n bytes, and reports whether it got any.
func (b *ballast) release(n int64) bool {
	b.lock <- struct{}{}
	defer func() { <-b.lock }()
	size := b.size.Load()
	if size == 0 {
		return false
	}
	left := max(size-n, 0) &^ (atoll.BlockSize - 1)
	f, err := b.n.fs.Open(ballastFile)
	if errors.Is(err, atoll.ErrNotExist) { // The file was removed by hand.
		b.size.Store(0)
		return false
	}
	if err == nil {
		if err = f.Truncate(left); err == nil {
			b.size.Store(left)
			b.spent.Store(true)
			err = f.Sync() // Some file systems reuse the blocks only after a sync.
		}
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		b.n.log.Warn("ballast not released cleanly", "err", err)
	}
	return b.size.Load() < size
}

// cover releases what a segment of n bytes takes, if that leaves the file system less than a whole
// ballast. What it has free then may be about to be filled by segments that were made before.
func (b *ballast) cover(n int64) {
	if b.size.Load() == 0 {
		return
	}
	disk, free, err := b.n.fs.Space()
	if err == nil && free-n < b.whole(disk) {
		b.release(n + max(ballastSlack-free, 0))
	}
}
