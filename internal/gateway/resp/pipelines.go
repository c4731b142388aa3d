package resp

import "github.com/atollstore/atoll/internal/medium/db"

// Clients with pipelines bring so many commands that the loop, not the disk, limits their rate.

const (
	// overlapWrites is how many writes make a round worth committing while the loop runs the next.
	overlapWrites = 256
	// threadedOverlapWrites is the same where there are cores to spare. It ends no round early.
	threadedOverlapWrites = 16
	// maxScoutArgs and maxScoutKey keep prefetch from the requests whose time goes elsewhere.
	maxScoutArgs = 16
	maxScoutKey  = 256
)

// prefetch has the database prefetch the keys of the next requests in data, and returns how many those are.
// It takes the first argument for the key, because a wrong guess costs less than a look at the command.
func (c *conn) prefetch(data []byte) int {
	l := c.l
	if c.db == nil || l.at != c.db.DB {
		return 1
	}
	return c.prefetchIn(l.tx, &l.scout, data)
}

// prefetchIn is prefetch in a given turn, with a parser that it may use.
func (c *conn) prefetchIn(tx *db.Tx, p *parser, data []byte) int {
	if !tx.Prefetches() {
		return 1
	}
	keys, count := make([][]byte, 0, db.PrefetchKeys), 0
	p.pos, p.left, p.limit = 0, 0, c.parser.limit
	p.limit.args = maxScoutArgs
	for ; count < db.PrefetchKeys; count++ {
		a, n, err := p.next(data)
		if err != nil {
			break
		}
		data = data[n:]
		if len(a) > 1 && len(a[1]) <= maxScoutKey {
			keys = append(keys, a[1])
		}
	}
	clear(p.args[:cap(p.args)]) // They would keep the client's buffer.
	tx.Prefetch(keys)
	return max(count, 1)
}

// overlapFullRound ends a round with many writes early, if no other is being committed. Its clients then
// alternate with those that come later. The caller is between two connections.
func (l *loop) overlapFullRound() {
	if l.round.writes >= overlapWrites && l.overlapped == 0 {
		l.finish() // The loop does not wait for such a round, and so stays the leader.
		l.flushLinks()
	}
}

// overlaps reports whether the loop goes on while a round is committed.
func (l *loop) overlaps(r *round) bool {
	writes := r.writes + l.overlapped
	return writes >= overlapWrites || l.threads.worthwhile(writes, threadedOverlapWrites)
}
