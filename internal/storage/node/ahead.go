package node

import (
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// A run that makes its file grow costs a commit of the file system's journal, which takes two flushes on most disks.
// So the committer writes zeros ahead of such a run, and the run's sync makes them part of the file. The next runs then
// go into blocks that the file has, and share one flush. Their bytes are written twice, which small runs always gain
// from, and medium ones only where flushes are slow.

// These sizes are in blocks.
const (
	smallRun    = 16
	smallAhead  = 256
	mediumRun   = 72
	mediumAhead = 1024
)

const (
	// steadyRuns is how many small or medium runs in a row a segment needs for mediumAhead. A stream of large runs
	// with a shorter one now and then would only write its bytes twice.
	steadyRuns = 4
	// mediumPerRound is how many runs of a round get mediumAhead, since all of its writers wait for the zeros.
	mediumPerRound = 3
	// slowFlush is the least time that counts as slow for a round's syncs.
	slowFlush = 2 * time.Millisecond
	// zeroByteCost is how long a slow disk takes for a byte of zeros (200 MB/s).
	zeroByteCost = 5 * time.Nanosecond
	// zeroPiece is the size of the buffer that a write of zeros repeats.
	zeroPiece = 256 << 10
)

// flushTimes remembers how long the syncs of the last rounds took. It belongs to whoever has the committer's turn.
type flushTimes struct {
	last [8]time.Duration
	next int
}

func (f *flushTimes) add(took time.Duration) {
	f.last[f.next] = took
	f.next = (f.next + 1) % len(f.last)
}

// slowFor reports whether syncs are slow, and take longer than writing a round of so many bytes again. It allows for
// one quick sync only, since busy processors make many look slow.
func (f *flushTimes) slowFor(bytes int) bool {
	limit, quick := max(slowFlush, time.Duration(bytes)*zeroByteCost), 0
	for _, took := range f.last {
		if took < limit {
			quick++
		}
	}
	return quick <= 1
}

// planAhead decides how many zeros a run gets, in a node whose flushes are shared. It also marks the medium runs whose
// sync has to be timed: those of a growing file, to find out that flushes are slow, and all while they are.
// Of the round's runs, so many more may get mediumAhead.
func (n *Node) planAhead(r *part, slow bool, medium *int) {
	s, blocks := r.seg, len(r.crcs)
	if blocks > mediumRun {
		s.steady = 0
		return
	}
	s.steady = min(s.steady+1, steadyRuns)
	r.timed = blocks > smallRun && !r.prewritten && (slow || !r.shared)
	switch {
	case r.shared:
	case blocks <= smallRun:
		r.ahead = min(smallAhead, r.size-r.end())
	case s.predatesOpen.Load(): // Batches beyond its tail may be the evidence of damage (segment rule Z5).
	case slow && s.steady == steadyRuns && *medium > 0 && n.hasAmpleSpace():
		*medium--
		r.ahead = min(mediumAhead, r.size-r.end())
	}
}

// hasAmpleSpace reports whether the disk would be far from the high-water mark even if all open segments were full.
// Zeros stay within their segment, so they then take no space that a write needs.
func (n *Node) hasAmpleSpace() bool {
	if n.full.Load() || n.refusal.active.Load() {
		return false
	}
	sp, err := n.space()
	return err == nil && sp.free-n.unwritten() >= 2*atoll.ReservesFor(sp.total).Users
}

// writeAhead writes the zeros of a round. They come after all of its runs, which thus get the last free space.
func writeAhead(list []*haul) {
	var writes host.Queue
	for _, h := range list {
		for _, r := range h.runs {
			if r.ahead == 0 || r.err != nil {
				continue
			}
			writes.Go(func() {
				if r.writeZeros() == nil { // After a failure, the file grows with each run.
					r.seg.filled = r.end() + r.ahead
				}
			})
		}
	}
	writes.Wait()
}

// writeZeros writes the zeros that follow a run. The run's sync makes them durable.
func (r *part) writeZeros() error {
	buf := host.Alloc(zeroPiece)
	defer buf.Release()
	clear(buf.Bytes())
	size := int(r.ahead.Bytes())
	vec := slices.Repeat([][]byte{buf.Bytes()}, size/zeroPiece)
	if rest := size % zeroPiece; rest > 0 {
		vec = append(vec, buf.Bytes()[:rest])
	}
	return r.seg.handle.file.WriteVec(vec, r.end().Bytes(), false)
}
