package resp

import (
	"bytes"
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// A command that may wait for other clients, such as BLPOP, goes to a remote primary by itself.
// Meanwhile its client is not away but blocked, as at the primary: it gets earlier replies and
// messages. The primary says when the wait begins, in a notice before the reply.

// waitNotice begins the notice. Two strings follow: the id of the session at the primary, and the request to send if
// the wait has to begin again, which is empty if that is the same.
const waitNotice = ">3\r\n$7\r\nblocked\r\n"

// remoteWait is a forwarded blocking command between its request and its reply.
type remoteWait struct {
	id     atomic.Int64 // id comes from the notice. It is 0 before that, and after the reply.
	again  []byte       // again comes from the notice. The loop reads it after the exchange.
	ending *time.Timer  // ending limits the wait after endRemoteWait.
}

// waitsRemotely reports whether the primary owes the reply to a command that may wait.
func (c *conn) waitsRemotely() bool { return c.far != nil && c.far.wait != nil }

// isBlocked reports whether the client is known to wait for others, here or at the primary.
func (c *conn) isBlocked() bool {
	return c.wait != nil || c.waitsRemotely() && c.far.wait.id.Load() != 0
}

// waitRemotely is leaveFor for the exchange of a command that may wait.
func (c *conn) waitRemotely(f *far, exchange func() func()) {
	c.releaseBeforeBlocking()
	f.wait = &remoteWait{}
	c.l.wg.Go(func() {
		then := exchange()
		c.l.post(func() {
			if c.far != f { // The connection has ended.
				return
			}
			defer c.survive()
			if again := f.wait.again; len(again) > 0 {
				f.request = again
				c.passCaching()
			}
			if f.wait.ending != nil {
				f.wait.ending.Stop()
			}
			f.wait = nil
			c.join()
			then()
			c.l.again = append(c.l.again, c)
		})
	})
}

// endRemoteWait closes the session's sending side. The primary then ends a wait without a reply,
// and still answers if it has served the client.
func (c *conn) endRemoteWait() {
	if !c.waitsRemotely() || c.far.wait.ending != nil {
		return
	}
	nc := c.far.nc
	c.far.wait.ending = time.AfterFunc(syncLimit, func() { _ = nc.Close() })
	c.l.wg.Go(func() {
		half, ok := nc.(interface{ CloseWrite() error })
		if !ok || half.CloseWrite() != nil {
			_ = nc.Close() // The reader notices the close.
		}
	})
}

// announceWait tells the server that has forwarded a command that it waits.
func (c *conn) announceWait(a [][]byte) {
	if !c.announcesWaits {
		return
	}
	var again []byte
	if is(a[0], "xread") { // The arguments now have IDs in place of "$".
		again = appendRequest(nil, a...)
	}
	c.out = append(c.out, waitNotice...)
	c.text(strconv.FormatInt(c.id, 10))
	c.bulk(again)
}

// appendAnswer appends the next reply of a session, and takes the notices before it.
func (f *far) appendAnswer(out []byte) (_ []byte, rest *replyReader, err error) {
	for from := len(out); ; out = out[:from] {
		if out, rest, err = f.appendNext(out); f.wait == nil {
			return out, rest, err
		}
		if err != nil || !bytes.HasPrefix(out[from:], []byte(waitNotice)) {
			f.wait.id.Store(0)
			return out, rest, err
		}
		if notice := bulkStrings(out[from:]); len(notice) == 3 {
			id, _ := db.ParseInt(notice[1]) // An invalid ID gives 0, which means unknown.
			f.wait.again = bytes.Clone(notice[2])
			f.wait.id.Store(id)
		}
	}
}

// unblockRemote answers CLIENT UNBLOCK for a client that waits at a remote primary. Its session
// reads nothing meanwhile, so the request takes another connection.
func (c *conn) unblockRemote(blocked *conn, failing bool) {
	primary, g := blocked.far.primary, guest{User: blocked.user, DB: blocked.dbName, Proto: 2}
	request := words("CLIENT", "UNBLOCK", strconv.FormatInt(blocked.far.wait.id.Load(), 10))
	if failing {
		request = append(request, []byte("ERROR"))
	}
	ask := func() ([]byte, error) {
		ctx, cancel := context.WithTimeout(c.l.s.running, syncLimit)
		defer cancel()
		return primary.run(ctx, g, request)
	}
	if c.multi != nil { // A transaction cannot wait for the answer.
		if blocked.far.wait.id.Swap(0) == 0 {
			c.int(0)
			return
		}
		c.l.wg.Go(func() {
			if _, err := ask(); err != nil {
				c.l.s.log.Warn("client not unblocked at the primary", "err", err)
			}
		})
		c.int(1)
		return
	}
	c.leaveFor(func() func() {
		reply, err := ask()
		return func() {
			if err != nil {
				c.fail("TRYAGAIN the primary of the client's database cannot be reached")
				return
			}
			c.out = append(c.out, reply...)
		}
	})
}
