package resp

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

const (
	// replayUser begins the name of a replay's user. No real one has a control character.
	replayUser = "\x01replay-"
	// replayWindow is how many commands may await their replies.
	replayWindow = 4096
	// replayTimeout is how long a reply may take: a command may wait for memory, space and the disks.
	replayTimeout = 4 * syncLimit
)

// replay runs recorded commands on a database that is replaying. It is a client of its own server,
// over a pair of sockets, whose user has that database as db0. One goroutine at a time may use it.
type replay struct {
	s    *Server
	user string
	nc   net.Conn
	out  *bufio.Writer

	steps  chan replayStep
	failed chan struct{} // failed is closed when err is set.
	err    error
	reader sync.WaitGroup
	// reached is the last position that was marked and is durable.
	reached atomic.Int64
}

// replayStep is a command that was sent, or a mark between commands.
type replayStep struct {
	command *command      // command is nil for a mark.
	offset  int64         // This is the command's offset or the mark's position, or -1.
	done    chan struct{} // If set, done is closed when the mark is reached.
}

func (s *Server) newReplay(d *db.DB) (*replay, error) {
	inner, outer, err := s.l.poller.Pair()
	if err != nil {
		return nil, fmt.Errorf("connect a replay: %w", err)
	}
	r := &replay{s: s, user: replayUser + strconv.FormatInt(s.nextID.Add(1), 10), nc: outer, out: bufio.NewWriterSize(outer, readSize),
		steps: make(chan replayStep, replayWindow), failed: make(chan struct{})}
	s.replays.Store(r.user, d)
	r.reader.Go(r.readReplies)
	if err := s.add(inner, inner, &guest{User: r.user, DB: "db0", Proto: 2}); err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

// openReplayed is open for the user of a replay.
func (s *Server) openReplayed(user, name string) (opened, error) {
	d, ok := s.replays.Load(user)
	if !ok || name != "db0" || d.(*db.DB).Err() != nil {
		return opened{}, atoll.ErrClosed
	}
	return opened{Database: Database{DB: d.(*db.DB), Writer: true}, replays: true, used: time.Now()}, nil
}

func isReplay(user string) bool { return strings.HasPrefix(user, replayUser) }

// writable reports whether commands may change an opened database.
func (o *opened) writable() bool { return o.Writer && o.DB.Replaying() == o.replays }

// send submits the command found at an offset. An error may be that of an earlier one.
func (r *replay) send(a [][]byte, offset int64) error {
	cmd := r.s.find(a[0])
	if cmd == nil || !replayable(cmd) {
		return &rdb.Error{Offset: offset, Err: fmt.Errorf("command %.40q: Atoll cannot replay it: %w", bytes.ToUpper(a[0]), atoll.ErrUnsupported)}
	}
	if err := r.push(replayStep{command: cmd, offset: offset}); err != nil {
		return err
	}
	_, err := r.out.Write(appendRequest(r.out.AvailableBuffer(), a...))
	return r.failure(err)
}

// replayable reports whether a server can have recorded a command.
func replayable(cmd *command) bool {
	switch cmd.name {
	case "multi", "exec", "script", "pfcount":
		return true
	}
	return cmd.flags&write != 0 && (cmd.flags&blocking == 0 || cmd.name == "xreadgroup")
}

// mark sets reached to a position, once the commands so far are durable.
func (r *replay) mark(position int64) error { return r.push(replayStep{offset: position}) }

func (r *replay) push(step replayStep) error {
	select {
	case <-r.failed:
		return r.err
	case r.steps <- step:
		return nil
	default:
	}
	if err := r.flush(); err != nil {
		return err
	}
	select {
	case <-r.failed:
		return r.err
	case r.steps <- step:
		return nil
	}
}

// flush sends the commands that have gathered. A reply is awaited for a limited time, so it must
// be called before waiting for more input.
func (r *replay) flush() error { return r.failure(r.out.Flush()) }

// failure returns the cause of a write's error: the connection ends only with the reader.
func (r *replay) failure(err error) error {
	if err == nil {
		return nil
	}
	<-r.failed
	return r.err
}

// drain waits until all commands are durable.
func (r *replay) drain() error {
	done := make(chan struct{})
	if err := cmp.Or(r.push(replayStep{offset: -1, done: done}), r.flush()); err != nil {
		return err
	}
	select {
	case <-r.failed:
		return r.err
	case <-done:
		return nil
	}
}

func (r *replay) readReplies() {
	in := bufio.NewReaderSize(r.nc, readSize)
	var reply []byte
	for step := range r.steps {
		if step.command == nil {
			if step.done != nil {
				close(step.done)
			} else {
				r.reached.Store(step.offset)
			}
			continue
		}
		err := r.nc.SetReadDeadline(time.Now().Add(replayTimeout))
		if err == nil {
			reply, err = appendReply(reply[:0], in)
		}
		if err != nil {
			err = fmt.Errorf("%v: %w", err, atoll.ErrUnavailable)
		} else {
			err = refusalIn(reply)
		}
		if err != nil {
			r.err = &rdb.Error{Offset: step.offset, Err: fmt.Errorf("command %q: %w", strings.ToUpper(step.command.name), err)}
			close(r.failed)
			_ = r.nc.Close() // Closing ends a blocked write.
			return
		}
	}
}

// refusalIn returns the first error in a reply of RESP2, also inside that of EXEC.
func refusalIn(reply []byte) error {
	for len(reply) > 0 {
		line, rest, _ := bytes.Cut(reply, []byte("\r\n"))
		switch reply = rest; line[0] {
		case '$':
			if n, _ := strconv.Atoi(string(line[1:])); n >= 0 {
				reply = reply[n+2:]
			}
		case '-':
			kind := atoll.ErrInvalid
			switch code, _, _ := strings.Cut(string(line[1:]), " "); code {
			case "OOM":
				kind = atoll.ErrNoSpace
			case "TRYAGAIN", "MOVEDON":
				kind = atoll.ErrUnavailable
			}
			return fmt.Errorf("%.300s: %w", line[1:], kind)
		}
	}
	return nil
}

// close ends the replay without waiting for its commands. Those that have not run when the
// database stops replaying are refused.
func (r *replay) close() {
	r.s.replays.Delete(r.user)
	_ = r.nc.Close() // The connection is discarded either way.
	close(r.steps)
	r.reader.Wait()
	r.s.l.post(func() {
		key := r.s.key(r.user, "db0")
		if o := r.s.dbs[key]; o != nil {
			r.s.drop(key, o)
		}
	})
}

// flushing is a source of commands that lets a replay flush before each wait for more.
type flushing struct {
	source io.Reader
	replay *replay
}

// Read implements io.Reader.
func (f flushing) Read(p []byte) (int, error) {
	if err := f.replay.flush(); err != nil {
		return 0, err
	}
	return f.source.Read(p)
}
