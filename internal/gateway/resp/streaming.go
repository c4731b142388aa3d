package resp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"runtime/debug"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/medium/db"
)

// A read of a range or of a whole key is aborted when its reply grows large. It then runs again on a snapshot from the same
// turn, in a goroutine and for a conn of its own, whose output goes to a pipe. The loop sends that in parts (transfer.go).

const (
	// streamBytes is the size from which a reply is streamed, and the memory that a stream claims.
	streamBytes = wholeBytes
	// streamHeartbeat is how often a stream without output shows that it makes progress.
	streamHeartbeat = time.Second
)

// errStream aborts a command whose reply is to be streamed.
var errStream = errors.New("the reply is too large to be kept in memory")

// streamedReply is the loop's end of the pipe.
type streamedReply struct {
	pipe   *io.PipeReader
	cancel context.CancelFunc
}

// Read fills p, unless the reply ends or there is a heartbeat.
func (r streamedReply) Read(p []byte) (n int, err error) {
	for more := 1; more > 0 && n < len(p) && err == nil; n += more {
		more, err = r.pipe.Read(p[n:])
	}
	return n, err
}

// Close ends the command.
func (r streamedReply) Close() {
	r.cancel()
	_ = r.pipe.Close()
}

// sink takes the output of a command on a snapshot.
type sink struct {
	c        *conn
	ctx      context.Context
	pipe     *io.PipeWriter
	snapshot *db.Snapshot
	tx       *db.Tx
	beat     time.Time // The last heartbeat was at this time.
	counting bool      // The output is dropped.
	began    bool      // Some output has left.
}

// streamReply answers a command that was aborted with errStream.
func (c *conn) streamReply(cmd *command, tx *db.Tx, a [][]byte) {
	d, l, stats := c.db.DB, c.l, c.stats()
	snapshot, err := tx.Snapshot()
	if err != nil {
		c.err(err)
		return
	}
	a = slices.Clone(a)
	cloneAll(a)
	ctx, cancel := context.WithCancel(context.Background())
	r, w := io.Pipe()
	c.sendInParts(streamedReply{r, cancel}, streamBytes+int64(c.mem.largest)+sizeOf(a))
	// As in a transaction, the command does not wait.
	own := &conn{l: l, db: &opened{Database: Database{DB: d}}, proto: c.proto, last: c.last, multi: &multi{running: true},
		parser: parser{limit: c.parser.limit}, userStats: &userStats{here: tally{codes: map[string]int64{}}}}
	l.wg.Go(func() {
		err := snapshot.Use(ctx, func(ctx context.Context, snapshot *db.Snapshot) error {
			defer context.AfterFunc(ctx, func() { w.CloseWithError(context.Cause(ctx)) })()
			own.sink = &sink{c: own, ctx: ctx, pipe: w, snapshot: snapshot, beat: time.Now()}
			return own.sink.run(cmd, a)
		})
		l.post(func() { stats.keys = stats.keys.plus(own.userStats.keys) })
		w.CloseWithError(err)
	})
}

// run writes the whole reply of a command, or fails.
func (k *sink) run(cmd *command, a [][]byte) (err error) {
	c := k.c
	defer func() {
		if p := recover(); p != nil {
			if err = fmt.Errorf("stream a reply: %v", p); c.db.DB.Err() == nil {
				c.l.s.log.Error("internal error in a command; please report it", "cmd", c.last, "err", p, "stack", string(debug.Stack()))
			}
		}
	}()
	err = k.snapshot.Read(k, func(tx *db.Tx) {
		k.tx = tx
		cmd.run(c, tx, a)
	})
	if err != nil && k.began {
		return err
	}
	if err != nil {
		c.out, k.counting = nil, false
		c.err(err)
	}
	return k.write(c.out)
}

// write passes output on, and waits until the loop has taken it. The records of a database that has failed read as missing.
func (k *sink) write(p []byte) error {
	if err := errors.Join(k.ctx.Err(), k.c.db.DB.Err()); err != nil || k.counting || len(p) == 0 {
		return err
	}
	k.began = true
	_, err := k.pipe.Write(p)
	return err
}

// flush passes on the output so far and then a value. It aborts the command if the stream has ended.
func (k *sink) flush(value []byte) {
	for _, p := range [][]byte{k.c.out, value} {
		if err := k.write(p); err != nil {
			k.tx.Abort(err)
		}
	}
	k.c.out = k.c.out[:0]
	k.snapshot.Forget()
}

// counted is conn.counted with two passes, since the head leaves first.
func (k *sink) counted(fn func() int) int {
	if k.counting {
		return fn()
	}
	k.flush(nil)
	k.counting = true
	n := fn()
	k.counting, k.c.out = false, k.c.out[:0]
	if k.c.array(n); fn() != n { // A replay has begun or ended, which changes what has expired.
		k.tx.Abort(db.ErrReplaying)
	}
	return n
}

// Yield implements db.Scheduler. It aborts the command if the stream has ended.
func (k *sink) Yield() {
	if err := k.ctx.Err(); err != nil {
		k.tx.Abort(err)
	}
	if time.Since(k.beat) > streamHeartbeat {
		_, _ = k.pipe.Write(nil) // The next output meets the error too.
		k.beat = time.Now()
	}
}

// Offload implements db.Scheduler.
func (k *sink) Offload(work func()) { work() }

// Patience implements db.Scheduler. Nobody else waits for a stream.
func (k *sink) Patience() time.Duration { return math.MaxInt64 }

// readStreamed is conn.read for XREAD on a snapshot. It finds the streams that have entries before it answers.
func (c *conn) readStreamed(tx *db.Tx, r *reading) bool {
	var found []func()
	for i, key := range r.keys {
		s, _ := tx.Entries(key, false) // The caller has checked the types.
		if s == nil || s.State().Last.Compare(r.from[i]) <= 0 {
			continue
		}
		s.Each(r.from[i].Next(), db.MaxStreamID(), false, func(first db.StreamID, _ [][]byte) bool {
			found = append(found, func() {
				c.ofStream(key)
				c.entries(s, first, db.MaxStreamID(), false, r.count)
			})
			return false
		})
	}
	if len(found) > 0 {
		c.head(c.streamsKind(), len(found))
	}
	for _, answer := range found {
		answer()
	}
	return len(found) > 0
}
