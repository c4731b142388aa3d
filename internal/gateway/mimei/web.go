package mimei

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	machine "github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/mimei"
)

const (
	// maxRequest bounds the bytes of a request.
	maxRequest = 64 << 20
	// maxValues bounds the values in it.
	maxValues = value.Limit(1 << 20)
	// maxAtOnce bounds the calls that one connection has under way.
	maxAtOnce = 64
	// silence is how long a WebSocket may say nothing; it is asked at half time.
	silence = 2 * time.Minute
	// bodyTimeout is how long a client may take to send the body of an HTTP request.
	bodyTimeout = 5 * time.Minute
)

// Paths lists what the handler serves; those that end in "/" with all below.
func Paths() []string { return []string{"/mimei/", "/ws/", "/webapi/", "/mm/", "/mf", "/getvar"} }

// Shown returns nil for a path that has calls. For one that has files it returns what
// reports whether an address is known only to those who were told: the name of a medium
// can be guessed, a digest, ticket or handle cannot.
func Shown(path string) func(*http.Request) bool {
	switch path {
	case "/mf":
		return func(*http.Request) bool { return true }
	case "/mm/":
		return func(r *http.Request) bool {
			where, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, path), "/")
			mid, _, _ := strings.Cut(where, ":")
			return isDigest(mid) || strings.Contains(where, "@")
		}
	}
	return nil
}

// Handler serves the calls. With local, whoever calls is the user of the server.
func (s *Service) Handler(local bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /mimei/{call}", s.serveCall)
	mux.HandleFunc("GET /mimei/ws", s.serveSocket)
	mux.HandleFunc("GET /mimei/", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, s.Names(), nil)
	})
	mux.HandleFunc("GET /mm/{mid}/{path...}", s.serveMedium)
	mux.HandleFunc("GET /mf", s.serveOpen)
	mux.HandleFunc("GET /getvar", s.serveVar)
	mux.HandleFunc("/ws/", s.serveHprose)
	mux.HandleFunc("/webapi/", s.postHprose)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mux.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), localKey{}, local)))
	})
}

type localKey struct{}

// isLocal reports whether a call came by the server's own socket.
func isLocal(ctx context.Context) bool {
	local, _ := ctx.Value(localKey{}).(bool)
	return local
}

// status is what HTTP says of an error.
func status(code mimei.Code) int {
	switch code {
	case mimei.ErrSession, mimei.ErrAuth:
		return http.StatusUnauthorized
	case mimei.ErrRight:
		return http.StatusForbidden
	case mimei.ErrNotExist, mimei.ErrVersion:
		return http.StatusNotFound
	case mimei.ErrExist, mimei.ErrConflict, mimei.ErrReleased, mimei.ErrReferenced, mimei.ErrTx, mimei.ErrTxTimeout, mimei.ErrNotEmpty, mimei.ErrReadOnly:
		return http.StatusConflict
	case mimei.ErrTooLarge:
		return http.StatusRequestEntityTooLarge
	case mimei.ErrQuota:
		return http.StatusInsufficientStorage
	case mimei.ErrUnavailable, mimei.ErrFenced:
		return http.StatusServiceUnavailable
	case mimei.ErrIntegrity, mimei.ErrInternal:
		return http.StatusInternalServerError
	case mimei.ErrUnsupported:
		return http.StatusNotImplemented
	}
	return http.StatusBadRequest
}

// reply is what all doors for JSON answer.
func replyOf(result any, err error) map[string]any {
	if err != nil {
		e := convert(err)
		return map[string]any{"error": map[string]any{"code": string(e.Code), "message": e.Text}}
	}
	return map[string]any{"result": result}
}

// Unreachable is the answer, as JSON, of a server that cannot reach the one with the
// sessions.
func Unreachable(server string, err error) []byte {
	text, _ := value.Marshal(replyOf(nil, fail(mimei.ErrUnavailable, "server %s has the sessions and does not answer, so whether the call was done is unknown: %v", server, err)))
	return text
}

func answer(w http.ResponseWriter, result any, err error) {
	code := http.StatusOK
	if err != nil {
		code = status(convert(err).Code)
	}
	text, merr := value.Marshal(replyOf(result, err))
	if merr != nil {
		code = http.StatusInternalServerError
		text, _ = value.Marshal(replyOf(nil, merr))
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(text)
}

// serveCall answers POST /mimei/CALL with the arguments as a list.
func (s *Service) serveCall(w http.ResponseWriter, r *http.Request) {
	c, err := s.admit(r.Context())
	if err != nil {
		answer(w, nil, err)
		return
	}
	defer c.release()
	result, err := s.httpCall(w, r.WithContext(withCharge(r.Context(), c)))
	answer(replyWriter{w, c}, result, err)
}

// replyWriter sends a reply that holds memory of the budget, and gives up a client that
// stops reading it.
type replyWriter struct {
	http.ResponseWriter
	charge *charge
}

// Write implements io.Writer.
func (w replyWriter) Write(p []byte) (n int, err error) {
	control := http.NewResponseController(w.ResponseWriter)
	w.charge.holdReply(len(p))
	for k := 0; n < len(p) && err == nil; n += k {
		_ = control.SetWriteDeadline(time.Now().Add(silence)) // Write reports a dead connection
		stop := w.charge.watch(func() { _ = control.SetWriteDeadline(time.Now()) })
		k, err = w.ResponseWriter.Write(p[n:min(len(p), n+budget.StallBytes)])
		stop()
	}
	return n, err
}

func (s *Service) httpCall(w http.ResponseWriter, r *http.Request) (any, error) {
	text, err := s.readBody(w, r)
	if err != nil {
		return nil, err
	}
	args := []any{}
	if len(text) > 0 {
		x, err := maxValues.Unmarshal(text)
		if err != nil {
			return nil, err
		}
		list, ok := x.([]any)
		if !ok {
			return nil, fail(mimei.ErrArg, `want the arguments as a list, as in ["sid","key"]`)
		}
		args = list
	}
	return s.Call(r.Context(), r.PathValue("call"), args)
}

func (s *Service) readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(bodyTimeout)) // Read reports a dead connection
	abort := func() { _ = control.SetReadDeadline(time.Now()) }
	text, err := io.ReadAll(&chargedReader{ctx: r.Context(), s: s, abort: abort, r: http.MaxBytesReader(w, r.Body, maxRequest)})
	if err == nil {
		_ = control.SetReadDeadline(time.Time{}) // or it would cancel a long call
	}
	if errors.Is(err, mimei.ErrUnavailable) {
		return nil, err
	}
	var big *http.MaxBytesError
	if errors.As(err, &big) {
		return nil, fail(mimei.ErrTooLarge, "a request may have %d MiB; send files in slices", maxRequest>>20)
	}
	if err != nil {
		return nil, fail(mimei.ErrArg, "the request was cut short: %v", err)
	}
	return text, nil
}

// socket is a WebSocket on which calls run beside one another.
type socket struct {
	s     *Service
	conn  *websocket.Conn
	write sync.Mutex    // a message at a time
	moved atomic.Uint64 // pieces of messages that were sent
	known bool          // the last message was long and showed a user's session; of the reader
	slots chan struct{}
	wg    sync.WaitGroup
}

// accept makes a WebSocket of a request. Pages of other origins are refused. It
// counts as a call until serve returns.
func (s *Service) accept(w http.ResponseWriter, r *http.Request) (*socket, error) {
	if err := s.enter(); err != nil {
		answer(w, nil, err)
		return nil, err
	}
	up := websocket.Upgrader{ReadBufferSize: 4096, WriteBufferSize: 4096, HandshakeTimeout: 10 * time.Second}
	conn, err := up.Upgrade(w, r, nil)
	if err != nil {
		s.calls.Done()
		return nil, err
	}
	if u, ok := conn.NetConn().(*net.UnixConn); ok { // whose buffers do not grow by themselves
		_ = u.SetWriteBuffer(maxLoan)
	}
	conn.SetReadLimit(maxRequest)
	return &socket{s: s, conn: conn, slots: make(chan struct{}, maxAtOnce)}, nil
}

// serve reads messages and has each answered in a kind, with 0 in its own, until the client
// or the service ends.
func (c *socket) serve(ctx context.Context, answer int, handle func(ctx context.Context, kind int, msg []byte) [][]byte) {
	ctx, cancel := context.WithCancel(ctx)
	defer c.s.calls.Done()
	c.wg.Go(func() { c.ping(ctx) })
	defer func() {
		cancel()
		c.wg.Wait()
		_ = c.conn.Close()
	}()
	alive := func(string) error { return c.conn.SetReadDeadline(time.Now().Add(silence)) }
	c.conn.SetPongHandler(alive)
	last := 0
	for alive("") == nil {
		kind, r, err := c.conn.NextReader()
		if err != nil {
			return
		}
		c.slots <- struct{}{} // first, so that a charged message never waits for the calls before it
		msg, charge, err := c.read(ctx, r, last)
		if err != nil {
			return
		}
		last = len(msg)
		reply := cmp.Or(answer, kind)
		c.wg.Go(func() {
			defer func() { <-c.slots }()
			defer charge.release()
			defer c.s.survive(c.conn)
			if c.s.displaced(ctx) { // Only a new connection can reach the other server.
				c.end(websocket.CloseTryAgainLater, "another server has taken over the sessions; connect again")
				return
			}
			var l loan
			defer func() { l.buf.Release() }()
			if out := handle(context.WithValue(withCharge(ctx, charge), loanKey{}, &l), kind, msg); out != nil {
				size := 0
				for _, part := range out {
					size += len(part)
				}
				charge.holdReply(size)
				c.send(reply, out, charge)
			}
		})
	}
}

// read reads a message within the budget; last is the length of the one before. On success
// the caller releases the charge. If no memory comes, the client is told to try again later.
func (c *socket) read(ctx context.Context, r io.Reader, last int) (msg []byte, charge *charge, err error) {
	ahead := min(last, maxLoan) // what ReadAll allocates before it reads
	if !c.known {
		ahead = min(ahead, unchargedBytes/copies)
	}
	if charge, err = c.s.admit(ctx); err == nil {
		if err = charge.grow(ctx, copies*int64(ahead)); err == nil {
			_ = c.conn.SetReadDeadline(time.Now().Add(silence)) // Read reports a dead connection
			in := &chargedReader{ctx: withCharge(ctx, charge), s: c.s, r: r, prepaid: ahead, abort: c.abort}
			msg, err = value.ReadAll(in, ahead)
			c.known = in.known
		}
		if err != nil {
			charge.release()
		}
	}
	if errors.Is(err, mimei.ErrUnavailable) {
		_ = c.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(websocket.CloseTryAgainLater, "the server has no memory for the request; retry"), time.Now().Add(time.Second))
	}
	return msg, charge, err
}

// survive ends a connection, not the process, when a call met a fault of ours. It is deferred.
func (s *Service) survive(conn io.Closer) {
	p := recover()
	if p == nil {
		return
	}
	if _, ok := p.(atoll.AssertionError); ok {
		panic(p)
	}
	s.log.Error("internal error in a call; please report it", "err", p, "stack", string(debug.Stack()))
	_ = conn.Close()
}

// loan is memory that a call has until its reply is sent.
type loan struct{ buf *machine.Buffer }

type loanKey struct{}

// maxLoan is its greatest size.
const maxLoan = 8 << 20

// resultBytes returns memory for the result of a call, with anything in it. It waits for
// the budget.
func resultBytes(ctx context.Context, n int64) ([]byte, error) {
	if err := chargeOf(ctx).grow(ctx, copies*n); err != nil {
		return nil, err
	}
	l, _ := ctx.Value(loanKey{}).(*loan)
	if l == nil || l.buf != nil || n > maxLoan {
		return make([]byte, n), nil
	}
	l.buf = machine.Alloc(int(n))
	return l.buf.Bytes(), nil
}

// send writes a message of several parts; a client that does not take it is given up.
func (c *socket) send(kind int, parts [][]byte, charge *charge) {
	// A reply that waits for its turn holds memory too, and stalls with the one before it.
	var moved atomic.Uint64
	moved.Store(c.moved.Load())
	defer charge.watch(func() {
		if now := c.moved.Load(); moved.Swap(now) == now {
			c.abort()
		}
	})()
	c.write.Lock()
	defer c.write.Unlock()
	_ = c.conn.SetWriteDeadline(time.Now().Add(silence))
	w, err := c.conn.NextWriter(kind)
	for _, p := range parts {
		for piece := range slices.Chunk(p, budget.StallBytes) {
			if err == nil {
				_, err = w.Write(piece)
				c.moved.Add(1)
			}
		}
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		_ = c.conn.Close()
	}
}

// abort ends the connection of a client that stalls while others wait for its memory.
func (c *socket) abort() { _ = c.conn.Close() }

// end tells the client why its connection ends, and closes it.
func (c *socket) end(code int, why string) {
	_ = c.conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, why), time.Now().Add(time.Second))
	_ = c.conn.Close()
}

// ping asks whether the client is there, and ends the connection with the service.
func (c *socket) ping(ctx context.Context) {
	t := time.NewTicker(silence / 2)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.s.quit:
			c.end(websocket.CloseGoingAway, "the server is stopping")
			return
		case <-t.C:
			_ = c.conn.WriteControl(websocket.PingMessage, nil, time.Now().Add(10*time.Second))
		}
	}
}

// serveSocket answers {"id": 1, "call": "Hget", "args": […]} on a WebSocket with
// {"id": 1, "result": …}, in the order in which calls are done. Binary messages are the
// same as packed values, which is quicker for files.
func (s *Service) serveSocket(w http.ResponseWriter, r *http.Request) {
	c, err := s.accept(w, r)
	if err != nil {
		return // the client was told
	}
	c.serve(r.Context(), 0, s.message)
}

func (s *Service) message(ctx context.Context, kind int, text []byte) [][]byte {
	read, write := maxValues.Unmarshal, func(x any) ([][]byte, error) {
		text, err := value.Marshal(x)
		return [][]byte{text}, err
	}
	if kind == websocket.BinaryMessage {
		read, write = maxValues.Unpack, value.PackParts
	}
	var q struct {
		ID   any
		Call string
		Args []any
	}
	x, err := read(text)
	if err == nil {
		err = value.Assign(&q, x)
	}
	var result any
	if err == nil {
		result, err = s.Call(ctx, q.Call, q.Args)
	}
	out := replyOf(result, err)
	out["id"] = q.ID
	reply, err := write(out)
	if err != nil {
		out = replyOf(nil, fmt.Errorf("answer %s: %w", q.Call, err))
		if _, err := value.Plain([]any{q.ID}); err == nil {
			out["id"] = q.ID
		}
		reply, _ = write(out)
	}
	return reply
}
