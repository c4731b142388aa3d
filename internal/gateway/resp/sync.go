package resp

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

// SYNC gives "redis-cli --rdb" a file with the user's numbered databases, each from a snapshot
// of its own, and ends the connection. No changes follow, so real replicas are refused.
//
//	to a client       "$EOF:" mark CRLF file mark          the mark is 40 random characters
//	to another server (library | "$" size CRLF keys CRLF)… "+OK" CRLF, for the selected database
//	library           "*2" CRLF name text, as bulk strings

// syncMemory covers the buffers of one SYNC.
const syncMemory = 2 << 20

func (c *conn) replconf(_ *db.Tx, a [][]byte) {
	if len(a)%2 == 0 {
		c.fail(msgSyntax)
		return
	}
	for i := 1; i < len(a); i += 2 {
		switch {
		case is(a[i], "rdb-only"):
			c.snapshotOnly = is(a[i+1], "1")
		case !is(a[i], "capa"):
			c.fail("ERR Unrecognized REPLCONF option: " + string(a[i]))
			return
		}
	}
	c.ok()
}

func (c *conn) sync(_ *db.Tx, _ [][]byte) {
	if !c.snapshotOnly && !c.relayed {
		c.fail("ERR Atoll feeds no replicas; for a snapshot, use redis-cli --rdb of Redis 6.2 or later")
		return
	}
	if c.subs.count() > 0 {
		c.fail("ERR SYNC is not allowed while subscribed")
		return
	}
	s := c.l.s
	socket, err := c.l.poller.Duplicate(c.fd) // The duplicate is for a goroutine that may block.
	if err != nil {
		c.err(err)
		return
	}
	c.leaveFar()
	ctx, cancel := context.WithCancel(s.life)
	c.endFar = cancel // Closing the connection calls this.
	context.AfterFunc(ctx, func() { _ = socket.Close() })
	earlier, g, relayed, share := c.copyUnsent(), guest{User: c.user, DB: c.dbName, Proto: 2}, c.relayed, c.mem.share
	c.leaveFor(func() func() {
		claim := share.Claim()
		defer claim.Release()
		out := &syncOutput{w: pacedWriter{socket, idleAfter}}
		_, err := out.w.Write(earlier)
		if err == nil {
			err = claimSpare(ctx, &claim, syncMemory)
		}
		if err == nil && relayed {
			err = s.syncForServer(ctx, cancel, g, out)
		} else if err == nil {
			err = s.syncForClient(ctx, cancel, g.User, out)
		}
		if err != nil {
			s.log.Warn("snapshot not sent to a client", "user", g.User, "err", err)
			if relayed || !out.begun { // A file has no place for an error; it just lacks its end mark.
				_, _ = fmt.Fprintf(out, "-ERR %s\r\n", oneLine(err.Error()))
			}
		}
		return func() {
			// Closing does not deregister the socket while the duplicate is open.
			c.l.poller.Unwatch(c.fd)
			c.close()
		}
	})
}

// syncOutput knows whether anything was written.
type syncOutput struct {
	w     io.Writer
	begun bool
}

// Write implements io.Writer.
func (o *syncOutput) Write(p []byte) (int, error) {
	o.begun = true
	return o.w.Write(p)
}

// section receives one database of a SYNC.
type section struct {
	library func(name, text string) error
	keys    *rdb.Writer
}

func (s *Server) syncForClient(ctx context.Context, abort func(), user string, out io.Writer) error {
	checkNames, err := s.watchNames(ctx, user)
	if err != nil {
		return err
	}
	mark := (rand.Text() + rand.Text())[:rdb.EndMarkSize]
	head := bufio.NewWriter(out) // The header is buffered, so that an early error can still be reported.
	fmt.Fprintf(head, "$EOF:%s\r\n", mark)
	w := rdb.NewWriter(head)
	w.Begin()
	libraries := make(map[string]string)
	to := section{keys: w, library: func(name, text string) error {
		if known, ok := libraries[name]; !ok {
			libraries[name] = text
			w.Library([]byte(text))
		} else if known != text {
			return fmt.Errorf("two databases have different libraries named %s, and Redis has one for all: %w", name, atoll.ErrConflict)
		}
		return nil
	}}
	for n := range databases {
		g := guest{User: user, DB: "db" + strconv.Itoa(n), Proto: 2}
		life, end := context.WithCancel(ctx)
		o, f, err := s.openAnywhere(life, g, false)
		if f != nil {
			err = f.section(to)
		} else if err == nil {
			err = s.section(ctx, abort, o, int64(n), to)
		}
		end()
		if err != nil {
			return fmt.Errorf("%s: %w", g.DB, err)
		}
	}
	if err := checkNames(); err != nil {
		return err
	}
	if err := w.End(); err != nil {
		return err
	}
	head.WriteString(mark)
	return head.Flush()
}

// section writes a database that was opened here, and lets go of it. If that is closed meanwhile,
// abort ends a write that waits.
func (s *Server) section(ctx context.Context, abort func(), o opened, number int64, to section) error {
	defer o.leave()
	return o.DB.Snapshot(ctx, func(ctx context.Context, snap *db.Snapshot) error {
		defer context.AfterFunc(ctx, abort)()
		for name, text := range snap.Libraries() {
			if err := to.library(name, text); err != nil {
				return err
			}
		}
		_, err := saveKeys(to.keys, o.DB, snap, number, snap.Keys)
		return err
	})
}

func (s *Server) syncForServer(ctx context.Context, abort func(), g guest, out io.Writer) error {
	o, err := s.open(g.User, g.DB, false)
	if err != nil {
		return err
	}
	to := section{keys: rdb.NewWriter(bulkWriter{out}), library: func(name, text string) error {
		_, err := out.Write(appendRequest(nil, words(name, text)...))
		return err
	}}
	err = s.section(ctx, abort, o, int64(max(number(strings.TrimPrefix(g.DB, "db")), 0)), to)
	if err = cmp.Or(err, to.keys.Flush()); err == nil {
		_, err = io.WriteString(out, "+OK\r\n")
	}
	return err
}

// bulkWriter makes a bulk string of each write.
type bulkWriter struct{ w io.Writer }

// Write implements io.Writer.
func (b bulkWriter) Write(p []byte) (int, error) {
	parts := net.Buffers{fmt.Appendf(nil, "$%d\r\n", len(p)), p, []byte("\r\n")}
	_, err := parts.WriteTo(b.w)
	return len(p), err
}

// section fetches the database of a session from its primary.
func (f *far) section(to section) error {
	if _, err := (pacedWriter{f.socket, syncLimit}).Write(appendRequest(nil, words("SYNC")...)); err != nil {
		return err
	}
	var reply []byte
	for to.keys.Err() == nil {
		err := f.socket.SetReadDeadline(time.Now().Add(2 * idleAfter))
		if err == nil {
			reply, err = appendReply(reply[:0], f.r)
		}
		if err != nil {
			return fmt.Errorf("read from its primary: %w", err)
		}
		switch line, rest, _ := bytes.Cut(reply, []byte("\r\n")); line[0] {
		case '+':
			return nil
		case '$':
			to.keys.Raw(bytes.TrimSuffix(rest, []byte("\r\n")))
		case '*':
			a, err := rdb.NewReader(bytes.NewReader(reply)).Command()
			if err == nil && len(a) == 2 {
				err = to.library(string(a[0]), string(a[1]))
			}
			if err != nil {
				return err
			}
		default:
			return errors.New("its primary answers: " + string(line[1:]))
		}
	}
	return to.keys.Err()
}
