package node

import "time"

// Nothing of a round is answered before all of it is durable. So a round that took a long queue whole would look like
// a disk that stands still, and would keep the catalog's log, which may lie on the same disk, waiting as long.
const (
	// minWidth is the least number of segments, and of widthBytes, that a node may have in a round.
	minWidth = 32
	// maxWidth is the greatest such number.
	maxWidth = 4096
	// widthBytes take a hard disk as long as the seek to one more segment.
	widthBytes = 1 << 20
	// roundTime is how long the writes of a round should take at most. Its flush does not count, since a smaller round
	// would need one too.
	roundTime = 500 * time.Millisecond
)

// width limits the rounds of a disk to what it writes in roundTime. It belongs to whoever has the committer's turn.
type width struct {
	doublings int
	reached   bool // This round has left something in a queue.
}

// limit returns how many segments, and how many times widthBytes, a node may have in a round.
func (w *width) limit() int { return minWidth << w.doublings }

// learn adapts the limit to the time that a round's writes took.
func (w *width) learn(took time.Duration) {
	switch {
	case took > roundTime:
		w.doublings = max(w.doublings-1, 0)
	case w.reached && took < roundTime/2 && w.limit() < maxWidth:
		w.doublings++
	}
	w.reached = false
}
