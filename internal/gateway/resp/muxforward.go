package resp

import (
	"bytes"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/mux"
	"github.com/atollstore/atoll/internal/medium/db"
)

// The loop itself forwards requests on a link, so that those of a whole round leave in one write. It also
// takes their replies, if they arrive together and none is an error. A goroutine takes all others (exchange).

// forwardInLoop queues the gathered commands on the session's link, and reports whether it could.
func (c *conn) forwardInLoop(f *far) bool {
	if f.stream == nil || f.replies != nil || f.answered > 0 || f.r.Buffered() > 0 || c.used[0] != nil {
		return false
	}
	if f.onReplies == nil {
		f.onReplies = func() { c.takeReplies(f) }
	}
	if !f.stream.TryRequest(f.request, f.onReplies) {
		return false
	}
	f.sent, f.sentAt = true, c.l.now
	c.l.flushLater(f.stream.Link())
	c.l.gathering = c.l.gathering || f.unsafe > 0 || len(f.starts) == 1
	c.goAway()
	return true
}

// takeReplies continues after forwardInLoop, when the stream has changed.
func (c *conn) takeReplies(f *far) {
	n, err := f.stream.Peek(c.l.buf)
	if n == 0 && err == nil {
		return
	}
	f.stream.Watch(nil)
	wanted, ok := skipReplies(c.l.buf[:n], f.skip)
	if rest, whole := skipReplies(wanted, len(f.starts)-f.skip); !ok || !whole || len(rest) > 0 {
		c.leaveFor(c.exchange(f))
		return
	}
	f.stream.Discard(n)
	if c.needsChunk(len(wanted)) { // The replies would become a chunk, but the buffer is the loop's.
		wanted = bytes.Clone(wanted)
	}
	c.endAway(func() { c.finishExchange(f, answer{out: wanted, done: len(f.starts), took: time.Since(f.sentAt)}) })
}

// skipReplies returns what follows count replies. It returns false if one is incomplete or an error.
func skipReplies(p []byte, count int) (rest []byte, ok bool) {
	for ; count > 0; count-- {
		end := bytes.IndexByte(p, '\n')
		if end < 2 {
			return nil, false
		}
		kind, text := p[0], p[1:end-1]
		switch p = p[end+1:]; kind {
		case '+', ':', '_', ',', '#', '(':
			continue
		}
		n, valid := db.ParseInt(text)
		switch {
		case kind == '-' || !valid || n > int64(len(p)):
			return nil, false
		case n < 0:
		case (kind == '$' || kind == '=') && int(n)+2 <= len(p):
			p = p[n+2:]
		case kind == '*' || kind == '~':
			count += int(n)
		case kind == '%':
			count += 2 * int(n)
		default:
			return nil, false
		}
	}
	return p, true
}

// dispatch has the loop attend to the streams of a link that have changed.
func (l *loop) dispatch(link *mux.Link) { l.post(link.Dispatch) }

// flushLater notes a link for flushLinks.
func (l *loop) flushLater(link *mux.Link) {
	if !slices.Contains(l.unflushed, link) {
		l.unflushed = append(l.unflushed, link)
	}
}

// flushLinks sends what the loop has queued on links. The loop calls it before it waits.
func (l *loop) flushLinks() {
	for _, link := range l.unflushed {
		link.Flush()
	}
	clear(l.unflushed)
	l.unflushed, l.gathering = l.unflushed[:0], false
}
