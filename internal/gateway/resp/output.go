package resp

import (
	"bytes"
	"slices"

	"github.com/atollstore/atoll/internal/medium/db"
)

// Replies are appended to conn.out. When that is full it joins the older chunks and a new one begins, so a large reply
// is never copied as it grows, and is freed as it is sent. A position counts the bytes of all chunks.

const (
	chunkBytes = 256 << 10
	// chunkSlack stays free for the short parts of replies, which are appended without a check.
	chunkSlack = 1 << 10
)

// chunks is the output before conn.out.
type chunks struct {
	list       [][]byte
	start, end int // These are the positions of the first chunk and of conn.out.
}

// end returns the position after the last reply.
func (c *conn) end() int { return c.older.end + len(c.out) }

// buffered returns how many bytes of output are in memory.
func (c *conn) buffered() int { return c.end() - c.older.start }

// needsChunk reports whether a value of n bytes does not fit the current chunk. Scripts read their replies in one piece.
func (c *conn) needsChunk(n int) bool { return len(c.out)+n > chunkBytes-chunkSlack && c.maxReply == 0 }

// nextChunk continues the output in another buffer.
func (c *conn) nextChunk(next []byte) {
	if len(c.out) > 0 {
		c.older.list, c.older.end = append(c.older.list, c.out), c.end()
	}
	c.out = next
}

// previousChunk drops the current chunk and continues in the one before.
func (c *conn) previousChunk() {
	o := &c.older
	last := len(o.list) - 1
	c.out, o.list[last] = o.list[last], nil
	o.list, o.end = o.list[:last], o.end-len(c.out)
}

// chunkedBulk answers with a value that needs more chunks. It may abort the command.
func chunkedBulk[T string | []byte](c *conn, p T) {
	if c.sink != nil {
		c.head('$', len(p))
		c.sink.flush([]byte(p))
		c.out = append(c.out, '\r', '\n')
		return
	}
	c.claimChunks(len(p))
	c.head('$', len(p))
	for len(p) > 0 {
		if len(c.out) >= chunkBytes-chunkSlack {
			if tx := c.mem.tx; tx != nil {
				tx.Step(chunkBytes / db.StepBytes)
			}
			c.nextChunk(make([]byte, 0, chunkBytes))
		}
		n := min(len(p), chunkBytes-chunkSlack-len(c.out))
		c.out, p = append(c.out, p[:n]...), p[n:]
	}
	c.out = append(c.out, '\r', '\n')
}

// truncate drops the output from a position on.
func (c *conn) truncate(from int) {
	for from < c.older.end && len(c.older.list) > 0 {
		c.previousChunk()
	}
	c.out = c.out[:max(from-c.older.end, 0)]
}

// takeOutput removes the output from a position on, and returns it for putOutput.
func (c *conn) takeOutput(from int) (taken [][]byte) {
	for from < c.older.end {
		taken = append(taken, c.out)
		c.previousChunk()
	}
	taken = append(taken, bytes.Clone(c.out[from-c.older.end:]))
	c.truncate(from)
	slices.Reverse(taken)
	return taken
}

// putOutput appends buffers, which it may keep.
func (c *conn) putOutput(list ...[]byte) {
	for _, p := range list {
		if len(c.out)+len(p) <= chunkBytes {
			c.out = append(c.out, p...)
		} else {
			c.nextChunk(p)
		}
	}
}

// insertHead puts the head of an aggregate before the output from a position on.
func (c *conn) insertHead(from int, kind byte, n int) {
	if from < c.older.end {
		rest := c.takeOutput(from)
		c.head(kind, n)
		c.putOutput(rest...)
		return
	}
	var buf [24]byte
	c.out = slices.Insert(c.out, from-c.older.end, appendHead(buf[:0], kind, n)...)
}

// unsent frees the chunks that were sent, and returns the next bytes to send.
func (c *conn) unsent() []byte {
	for o := &c.older; len(o.list) > 0; {
		if at := c.sent - o.start; at < len(o.list[0]) {
			return o.list[0][at:]
		}
		o.start += len(o.list[0])
		o.list[0], o.list = nil, o.list[1:]
	}
	return c.out[c.sent-c.older.end:]
}

// dropSent makes positions count from the first byte that was not sent.
func (c *conn) dropSent() {
	if p, o := c.unsent(), &c.older; len(o.list) > 0 {
		o.list[0], o.start, o.end = p, 0, o.end-c.sent
	} else {
		c.out, c.older = c.out[:copy(c.out, p)], chunks{}
	}
	c.sent = 0
}

// copyUnsent returns all output that was not sent.
func (c *conn) copyUnsent() []byte {
	c.awaitWrite()
	return append(slices.Concat(c.older.list...), c.out...)[c.sent-c.older.start:]
}
