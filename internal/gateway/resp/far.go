package resp

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/mux"
)

// A database that another server has open is used there: commands that need it go to
// that server's door, many at once if they come so, and the replies come back as they
// are. All else of a session (who it is, MULTI until EXEC, subscriptions) stays here.

// Elsewhere is what Options.Open fails with when another server has the database open.
type Elsewhere struct {
	// Connect makes a connection that the other server's ServePeers accepts as a *tls.Conn.
	Connect func(ctx context.Context) (net.Conn, error)
	// Server names that server, and changes when it restarts. Sessions with the same Server share one
	// connection. If it is empty, each has its own.
	Server string
	// Hold, if not nil, calls end if the user loses the permissions with which the database was found, until release.
	Hold func(end func()) (release func())

	local *Server // local replaces Connect for a server in this process.
}

// Error implements error.
func (e *Elsewhere) Error() string {
	return fmt.Sprintf("the database is open at another server: %v", atoll.ErrFenced)
}

// Unwrap returns the kind of the error.
func (e *Elsewhere) Unwrap() error { return atoll.ErrFenced }

const (
	// farPause and farPauseMax are the pauses before a link or key tracking connects again.
	farPause    = 20 * time.Millisecond
	farPauseMax = 200 * time.Millisecond
	// keptRequestBytes is the largest buffer that a session keeps between requests, without a
	// claim. One read of pipelined commands fits.
	keptRequestBytes = 2 * readSize
	// farRetries is how often in a row reads and waiting commands are sent again.
	farRetries = 5
	// movedOn is how a command for another server is answered when the database is not
	// there any more. Neither it nor what came after it was done, and the session ends.
	movedOn = "MOVEDON the database is not here any more"
)

// guest is the line of JSON with which another server begins a connection for a client.
type guest struct {
	User  string `json:"user"`
	DB    string `json:"db"`
	Proto int    `json:"proto"`
	Link  bool   `json:"link,omitempty"`  // for the subscribers of the user (links.go)
	Waits bool   `json:"waits,omitempty"` // it wants to know when a command waits (remotewait.go)
	Mux   int    `json:"mux,omitempty"`   // Mux offers a link of this version instead (muxdial.go).
	Addr  string `json:"addr,omitempty"`  // Addr is the client's address, for events.

	shared   bool     // The session may be a stream of a link.
	tracking [][]byte // the first request, if the client tracks keys
}

// far is a client's session at the server that has its database open. What gathers is of
// the loop, the rest of whoever works for the client.
type far struct {
	primary *Elsewhere
	nc      io.ReadWriteCloser
	r       *bufio.Reader
	wait    *remoteWait // nil unless a blocking request is under way

	socket    net.Conn    // socket is nc, if the session has a connection of its own.
	stream    *mux.Stream // stream is nc, if the session is on a link.
	onReplies func()      // onReplies calls takeReplies, and is allocated once.
	sent      bool        // The primary may have the request, so it must not be written again.
	sentAt    time.Time

	// Of a session that tracks keys (remotetracking.go); else nil.
	replies chan begunReply
	ended   chan struct{} // closed when no more replies come
	stale   bool          // it is to be left as soon as its requests are answered

	writing sync.WaitGroup // for request, which may outlast a call of ask

	request  []byte
	starts   []int           // where each command begins in request; each leads to a reply
	ids      []int           // under which each is counted
	failures []remoteFailure // that ask has met
	skip     int             // of the replies, those at the beginning that nobody wants
	answered int             // commands whose replies were passed on while those of others are still to come
	multi    *multi          // the transaction with which request begins, up to EXEC; nil if with none
	watched  bool            // keys were watched for it there
	mixed    bool            // it has commands that run here (remoteexec.go), and none follows it in request
	unsafe   int             // the commands up to here include the last that must not run twice
	scripts  []*script       // whose text is in request
	mute     bool
	reads    bool // it has commands whose replies the client may cache
	blocking bool // it is one command, which may wait for other clients
	watching bool // keys are watched there

	holds int          // If this is not 0, ask reads a large reply only until it has so many bytes (remotereply.go).
	rest  *replyReader // This is the rest of that reply.

	firstWatch int // This is 1 plus the index in request of the WATCH that set watching, or 0.
}

// openAnywhere opens a database here or begins a session where it is open. While it moves
// it is looked for until there is no hope. The session ends with life.
func (s *Server) openAnywhere(life context.Context, g guest, create bool) (o opened, f *far, err error) {
	ctx, cancel := context.WithTimeout(life, await.Limit)
	defer cancel()
	err = await.Primary(ctx, true, func() (_ await.Outcome, err error) {
		o, err = s.open(g.User, g.DB, create)
		var there *Elsewhere
		if !errors.As(err, &there) {
			return await.Done, err
		}
		session, err := s.beginSession(ctx, there, g)
		if err != nil {
			return await.NotSent, fmt.Errorf("%v: %w", err, atoll.ErrUnavailable)
		}
		f = session
		context.AfterFunc(life, func() { _ = session.nc.Close() })
		return await.Done, nil
	})
	return o, f, err
}

// runOnce sends one command in a session of its own. ctx bounds the connecting, and the session ends with life.
func (e *Elsewhere) runOnce(ctx, life context.Context, g guest, command [][]byte) ([]byte, await.Outcome, error) {
	f, err := e.begin(ctx, g)
	if err != nil {
		return nil, await.NotSent, err
	}
	defer f.nc.Close()
	defer context.AfterFunc(life, func() { _ = f.nc.Close() })()
	f.add(command)
	reply, answered, _, err := f.ask()
	switch {
	case err != nil:
		return nil, await.Unknown, err
	case answered == 0:
		return nil, await.NotSent, fmt.Errorf("the primary has changed: %w", atoll.ErrFenced)
	}
	return reply, await.Done, nil
}

// connect returns a connection on which the other server serves g.
func (e *Elsewhere) connect(ctx context.Context, g guest) (net.Conn, error) {
	if e.local != nil {
		return e.local.connectInProcess(g)
	}
	nc, err := e.Connect(ctx)
	if err != nil {
		return nil, err
	}
	line, err := json.Marshal(g)
	if err == nil {
		_, err = nc.Write(append(line, '\n'))
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("greet the server of a database: %w", err), nc.Close())
	}
	return nc, nil
}

// begin begins a session.
func (e *Elsewhere) begin(ctx context.Context, g guest) (*far, error) {
	nc, err := e.connect(ctx, g)
	if err != nil {
		return nil, err
	}
	f := &far{primary: e, nc: nc, socket: nc, r: bufio.NewReaderSize(nc, readSize)}
	if g.tracking != nil {
		err = f.beginTracking(ctx, g.tracking)
	}
	return f, err
}

// readGuest reads what begin has sent.
func readGuest(r *bufio.Reader) (g guest, err error) {
	line, err := r.ReadSlice('\n')
	if err != nil {
		return g, err
	}
	return parseGuest(line)
}

func parseGuest(greeting []byte) (g guest, err error) {
	err = json.Unmarshal(greeting, &g)
	if err == nil && g.Proto != 2 && g.Proto != 3 {
		err = fmt.Errorf("protocol %d: %w", g.Proto, atoll.ErrVersion)
	}
	return g, err
}

// leaveFar ends the client's session at another server.
func (c *conn) leaveFar() {
	if c.endFar != nil {
		c.endFar()
		c.endFar = nil
	}
	if c.far != nil && c.far.watching {
		c.watched = append(c.watched, watch{}) // nobody knows what happens to these keys
	}
	if c.far != nil && c.tracker != nil {
		c.tracker.loseRemote()
	}
	c.far = nil
}

// forwarded reports whether a command goes to the primary while the client has a session there.
// Messages do so too, or they could overtake those of the client's scripts and transactions.
func (cmd *command) forwarded() bool {
	return cmd.flags&(read|write) != 0 || cmd.name == "publish" || cmd.name == "spublish"
}

// waits reports whether a request may wait for other clients.
func (cmd *command) waits(a [][]byte) bool {
	if !strings.HasPrefix(cmd.name, "xread") {
		return cmd.flags&blocking != 0
	}
	for i := 1; i < len(a) && !is(a[i], "streams"); i++ {
		if is(a[i], "group") {
			i += 2
		} else if is(a[i], "block") {
			return true
		}
	}
	return false
}

// passes reports whether a command may join those that gather for the other server.
func (c *conn) passes(a [][]byte) bool {
	cmd := c.l.s.find(a[0])
	return cmd != nil && c.far.takes(cmd) && !c.far.mixed && (cmd.arity == len(a) || cmd.arity < 0 && len(a) >= -cmd.arity) &&
		cmd.subcommandProblem(a) == "" &&
		c.multi == nil && c.subs.count() == 0 && c.mute == muting{} && !c.far.mute && !cmd.waits(a)
}

// forward has the other server run a command, when sendFar is called.
func (c *conn) forward(cmd *command, a [][]byte) {
	f := c.far
	if c.half && cmd.waits(a) { // nobody may be there to take the element
		c.leave()
		return
	}
	f.add(c.withScript(cmd, a, false))
	c.passCaching()
	c.noteForwarded(cmd, a)
	if (cmd.flags&(read|write) != read || runsLua(cmd)) && !cmd.waits(a) { // any script may publish
		f.unsafe = len(f.starts)
	}
	f.blocking = cmd.waits(a)
	if cmd.name == "watch" && !f.watching {
		f.watching, f.firstWatch = true, len(f.starts)
	}
	f.mute = c.silent
}

// withScript turns EVALSHA into EVAL, as the other server may not know the script. Once in a
// request is enough, and keeps its size bounded. The script of an EVAL becomes known here too.
func (c *conn) withScript(cmd *command, a [][]byte, queued bool) [][]byte {
	scripts := &c.l.s.scripts
	switch cmd.name {
	case "eval", "eval_ro":
		scripts.loadForwarded(a[1])
	case "evalsha", "evalsha_ro":
		s := scripts.bySum[string(bytes.ToLower(a[1]))]
		if s != nil && (queued || !s.forwarded) && !slices.Contains(c.far.scripts, s) {
			c.far.scripts = append(c.far.scripts, s)
			return append([][]byte{[]byte(strings.Replace(cmd.name, "sha", "", 1)), []byte(s.text)}, a[2:]...)
		}
	}
	return a
}

func (f *far) add(a [][]byte) {
	f.starts, f.ids = append(f.starts, len(f.request)), append(f.ids, uncounted)
	f.request = appendRequest(f.request, a...)
}

// noteForwarded shows the command that was just added to monitors, and has it counted when it is answered.
func (c *conn) noteForwarded(cmd *command, a [][]byte) {
	c.far.ids[len(c.far.ids)-1] = cmd.idFor(a)
	if t := c.tracker; t != nil && (cmd.flags&read != 0 || runsLua(cmd)) {
		t.remote, c.far.reads = true, true
	}
	if len(c.l.monitors) > 0 {
		c.show(cmd, a)
	}
}

func appendRequest(p []byte, a ...[]byte) []byte {
	p = append(strconv.AppendInt(append(p, '*'), int64(len(a)), 10), "\r\n"...)
	for _, arg := range a {
		p = append(strconv.AppendInt(append(p, '$'), int64(len(arg)), 10), "\r\n"...)
		p = append(append(p, arg...), "\r\n"...)
	}
	return p
}

// sendFar sends the commands that have gathered for the other server, and lets the client
// wait for their replies.
func (c *conn) sendFar() {
	f := c.far
	if f == nil || len(f.starts) == 0 || f.wait != nil || c.away || c.closed || c.leaving || c.long.going != nil {
		return
	}
	if f.answered > 0 && c.end() > 0 { // the client takes these replies first
		return
	}
	if f.blocking {
		c.waitRemotely(f, c.exchange(f))
	} else if !c.forwardInLoop(f) {
		c.leaveFor(c.exchange(f))
	}
}

// answer holds the results of far.ask, and how long they took.
type answer struct {
	out  []byte
	done int
	more bool
	err  error
	took time.Duration
}

// exchange returns the work of a goroutine that sends the gathered commands, unless they have been
// sent, and waits for their replies.
func (c *conn) exchange(f *far) func() func() {
	invalidates := c.mayInvalidateOwnCache(f)
	if f.holds = outPause; c.subs.count() > 0 { // A message cannot be sent in the middle of a reply, and would end the connection.
		f.holds = hearLimit
	}
	return func() func() {
		if !f.sent && f.over() {
			return func() { c.takeBack(f, 0) }
		}
		if !f.sent || f.answered > 0 {
			f.sentAt = time.Now()
		}
		var a answer
		a.out, a.done, a.more, a.err = f.ask()
		a.took = time.Since(f.sentAt)
		switch {
		case !invalidates || a.done < len(f.starts):
		case f.rest == nil:
			f.awaitInvalidations()
		default:
			f.rest.beforeEnd = f.awaitInvalidations
		}
		return func() { c.finishExchange(f, a) }
	}
}

// finishExchange gives the client the primary's replies, and decides what becomes of unanswered commands.
func (c *conn) finishExchange(f *far, a answer) {
	done, err := a.done, a.err
	if done > f.skip { // else a transaction has not run
		c.countForwarded(f, f.answered, done, a.took)
	}
	f.answered, f.sent = 0, a.more
	from := c.end()
	if f.mixed && done == len(f.starts) {
		c.finishMixed(f.multi, a.out)
	} else {
		c.putOutput(a.out)
	}
	if f.mute {
		c.truncate(from)
	}
	if f.rest != nil {
		c.sendInParts(f.rest, 0)
		f.rest = nil
	}
	if done > 0 {
		c.retries = 0
	}
	switch {
	case err != nil && done >= f.unsafe && c.retries < farRetries:
		c.retries++
		c.takeBack(f, done)
	case err != nil: // as with a Redis that dies: clients reconnect, but many exit on an error
		c.l.s.log.Debug("client disconnected: the outcome of its command is unknown", "peer", c.peer, "err", err)
		c.leave()
	case a.more:
		f.answered = done
	case done < len(f.starts): // it has moved on
		c.takeBack(f, done)
	default:
		f.request, f.starts, f.skip, f.blocking, f.multi = f.request[:0], f.starts[:0], 0, false, nil
		f.mixed, f.unsafe, f.scripts, f.ids, f.reads = false, 0, nil, f.ids[:0], false
		f.firstWatch = 0
		if cap(f.request) > keptRequestBytes {
			f.request, f.starts, f.ids = nil, nil, nil
		}
	}
}

// takeBack has the commands that gathered for a session run where the database is now,
// but for those at the beginning that are done.
func (c *conn) takeBack(f *far, done int) {
	if done < f.firstWatch { // The WATCH runs again, so no watch is lost.
		f.watching = false
	}
	c.leaveFar()
	m := f.multi
	if m != nil && done > f.skip {
		m = nil
	} else if m != nil { // all of it
		done = f.skip + 1
	}
	if done < len(f.starts) {
		p := &c.parser
		p.rest, p.pos, p.left = append(f.request[f.starts[done]:], p.rest...), 0, 0
		if f.mute && f.multi == nil && !c.mute.off { // a muted command is alone in its request
			c.mute.skip = true
		}
	}
	if m != nil {
		if f.watched { // nobody knows what has happened to these keys
			c.watched = append(c.watched, watch{})
		}
		from := c.end()
		c.multi = m
		if c.exec(nil, nil); f.mute {
			c.truncate(from)
		}
	}
}

// over reports whether the other server has ended the session, which is all that it says
// without being asked.
func (f *far) over() (over bool) {
	if f.ended != nil {
		select {
		case <-f.ended:
			return true
		default:
			return false
		}
	}
	if f.stream != nil {
		return f.stream.Dead()
	}
	t, ok := f.socket.(interface{ NetConn() net.Conn })
	if !ok {
		return false
	}
	s, ok := t.NetConn().(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := s.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			_, _, err := unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
			over = !errors.Is(err, unix.EAGAIN)
		})
	}
	return over || err != nil
}

// ask sends what has gathered and returns the replies, on an error those that came. done is
// how many commands were carried out: not all when the database is not there any more.
//
// It stops early, with more set, when the replies exceed outPause or one has a rest. The next call goes on
// from f.answered.
func (f *far) ask() (out []byte, done int, more bool, err error) {
	defer func() {
		if !more {
			f.writing.Wait()
		}
	}()
	if f.answered == 0 && !f.sent {
		f.writing.Go(func() { // at the same time, as the other side may want its replies to be taken first
			if _, err := f.nc.Write(f.request); err != nil {
				_ = f.nc.Close() // which the reader notices
			}
		})
	}
	for i := f.answered; i < len(f.starts); i++ {
		if i > f.skip && len(out) > outPause {
			return out, i, true, nil
		}
		if i == f.skip {
			out = out[:0]
		}
		from := len(out)
		n := from // what is for the client
		if i < f.skip {
			n = 0
		}
		if out, f.rest, err = f.appendAnswer(out); f.rest != nil {
			out, f.rest, err = f.holdRest(out, f.rest)
		}
		if err != nil {
			_ = f.nc.Close()
			return out[:n], i, false, fmt.Errorf("the server that has the database open: %v: %w", err, atoll.ErrUnreachable)
		}
		if bytes.HasPrefix(out[from:], []byte("-"+movedOn)) {
			_ = f.nc.Close()
			return out[:n], i, false, nil
		}
		if out[from] == '-' {
			f.failures = append(f.failures, remoteFailure{i, errorCode(string(out[from+1 : min(len(out), from+2+maxCodeBytes)]))})
		}
		if f.rest != nil {
			return out, i + 1, i+1 < len(f.starts), nil
		}
	}
	return out, len(f.starts), false, nil
}

// flush clears a database at the server that has it open.
func (e *Elsewhere) flush(ctx context.Context, g guest) error {
	out, _, err := e.runOnce(ctx, ctx, g, words("FLUSHDB"))
	if err == nil && out[0] == '-' {
		err = fmt.Errorf("%s: %w", bytes.TrimSpace(out[1:]), atoll.ErrUnavailable)
	}
	return err
}
