package mimei

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/formats/value"
)

// Client makes the calls of MiMei. Its methods may be called concurrently; they run
// beside one another on one connection, which is made anew when it is lost.
type Client struct {
	url     string
	dialer  websocket.Dialer
	timeout time.Duration
	ctx     context.Context // of WithContext
	link    *link
}

// link is the connection that a client and those made of it share.
type link struct {
	turn chan struct{} // one at a time dials
	wg   sync.WaitGroup
	mu   struct {
		sync.Mutex
		conn   *conn
		closed bool
	}
}

// conn is a connection with the calls that wait on it.
type conn struct {
	ws    *websocket.Conn
	write sync.Mutex
	mu    struct {
		sync.Mutex
		next  int64
		waits map[int64]chan reply
		err   error // why it has ended
	}
}

type reply struct {
	result any
	err    error
}

const (
	defaultTimeout = 2 * time.Minute
	maxReply       = 512 << 20
)

// Dial prepares a client of a server: https://HOST:PORT, http://… on this machine,
// unix:PATH, or "" for the one that runs here. HOST:PORT is https with conf, http without.
// Passwords and passports do not go to other machines in clear, unless the address is
// clear:http://…, for networks that nobody else can listen to. The first call connects.
func Dial(address string, conf *tls.Config) (*Client, error) {
	if address == "" {
		address = "unix:" + api.DefaultSocket()
	}
	c := &Client{timeout: defaultTimeout, ctx: context.Background(), link: &link{turn: make(chan struct{}, 1)}}
	c.dialer = websocket.Dialer{HandshakeTimeout: 10 * time.Second, TLSClientConfig: conf, ReadBufferSize: 64 << 10, WriteBufferSize: 64 << 10}
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		c.url = "ws://localhost/mimei/ws"
		c.dialer.NetDialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", path)
		}
		return c, nil
	}
	address, clear := strings.CutPrefix(address, "clear:")
	if !strings.Contains(address, "://") {
		scheme := "http://"
		if conf != nil {
			scheme = "https://"
		}
		address = scheme + address
	}
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, &Error{ErrArg, fmt.Sprintf("address %q: want https://HOST:PORT, HOST:PORT or unix:PATH", address)}
	}
	if u.Scheme == "http" && !clear && !atoll.Loopback(u.Hostname()) {
		return nil, &Error{ErrArg, fmt.Sprintf("%s would get passwords and passports in clear; use https://%s, or clear:%s if nobody else can listen", address, u.Host, address)}
	}
	c.url = strings.Replace(u.Scheme, "http", "ws", 1) + "://" + u.Host + "/mimei/ws"
	return c, nil
}

// WithContext returns the same client, whose calls end with ctx.
func (c *Client) WithContext(ctx context.Context) *Client {
	d := *c
	d.ctx = ctx
	return &d
}

// Close ends the connection. Sessions stay until they are logged out or idle.
func (c *Client) Close() error {
	l := c.link
	l.mu.Lock()
	l.mu.closed = true
	old := l.mu.conn
	l.mu.conn = nil
	l.mu.Unlock()
	if old != nil {
		old.end(errors.New("the client was closed"))
	}
	l.wg.Wait()
	return nil
}

// Call makes any call by name. Results are nil, bool, int64, float64, string, []byte,
// time.Time, []any or map[string]any.
func (c *Client) Call(name string, args ...any) (any, error) {
	ctx, cancel := context.WithTimeout(c.ctx, c.timeout)
	defer cancel()
	n, err := c.connect(ctx)
	if err != nil {
		return nil, &Error{ErrUnavailable, fmt.Sprintf("connect to %s: %v", c.url, err)}
	}
	return n.call(ctx, name, args)
}

// connect returns the connection, or makes one.
func (c *Client) connect(ctx context.Context) (*conn, error) {
	l := c.link
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	l.mu.Lock()
	n, closed := l.mu.conn, l.mu.closed
	l.mu.Unlock()
	if closed {
		return nil, errors.New("the client was closed")
	}
	if n != nil && n.alive() {
		return n, nil
	}
	ws, resp, err := c.dialer.DialContext(ctx, c.url, http.Header{})
	if err != nil {
		if resp != nil {
			err = fmt.Errorf("%w: %s", err, resp.Status)
		}
		return nil, err
	}
	ws.SetReadLimit(maxReply)
	n = &conn{ws: ws}
	n.mu.waits = map[int64]chan reply{}
	l.mu.Lock()
	if closed = l.mu.closed; !closed {
		l.mu.conn = n
		l.wg.Go(n.read)
	}
	l.mu.Unlock()
	if closed {
		return nil, errors.Join(errors.New("the client was closed"), ws.Close())
	}
	return n, nil
}

func (n *conn) alive() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.err == nil
}

// end closes a connection. Whether calls that wait were done is not known.
func (n *conn) end(why error) {
	n.mu.Lock()
	if n.mu.err == nil {
		n.mu.err = why
	}
	waits := n.mu.waits
	n.mu.waits = map[int64]chan reply{}
	n.mu.Unlock()
	_ = n.ws.Close()
	for _, w := range waits {
		w <- reply{err: &Error{ErrUnavailable, fmt.Sprintf("the connection was lost, and whether the call was done is unknown: %v", why)}}
	}
}

// read hands replies to those who wait for them.
func (n *conn) read() {
	last := 0
	for {
		_, msg, err := n.ws.NextReader()
		var text []byte
		if err == nil {
			text, err = value.ReadAll(msg, last)
		}
		if err != nil {
			n.end(err)
			return
		}
		last = len(text)
		var m struct {
			ID     int64
			Result any
			Error  *struct{ Code, Message string }
		}
		x, err := value.Unpack(text)
		if err == nil {
			err = value.Assign(&m, x)
		}
		if err != nil {
			n.end(err)
			return
		}
		r := reply{result: m.Result}
		if m.Error != nil {
			r = reply{err: &Error{Code(m.Error.Code), m.Error.Message}}
		}
		n.mu.Lock()
		w := n.mu.waits[m.ID]
		delete(n.mu.waits, m.ID)
		n.mu.Unlock()
		if w != nil {
			w <- r
		}
	}
}

func (n *conn) call(ctx context.Context, name string, args []any) (any, error) {
	if args == nil {
		args = []any{}
	}
	w := make(chan reply, 1)
	n.mu.Lock()
	if err := n.mu.err; err != nil {
		n.mu.Unlock()
		return nil, &Error{ErrUnavailable, err.Error()}
	}
	n.mu.next++
	id := n.mu.next
	n.mu.waits[id] = w
	n.mu.Unlock()
	parts, err := value.PackParts(map[string]any{"id": id, "call": name, "args": args})
	if err != nil {
		n.forget(id)
		return nil, &Error{ErrArg, err.Error()}
	}
	if err := n.send(ctx, parts); err != nil {
		n.end(err)
	}
	select {
	case r := <-w:
		return r.result, r.err
	case <-ctx.Done():
		n.forget(id)
		return nil, &Error{ErrUnavailable, fmt.Sprintf("%s: whether it was done is unknown: %v", name, ctx.Err())}
	}
}

// send writes a message.
func (n *conn) send(ctx context.Context, parts [][]byte) error {
	n.write.Lock()
	defer n.write.Unlock()
	deadline, _ := ctx.Deadline()
	_ = n.ws.SetWriteDeadline(deadline)
	w, err := n.ws.NextWriter(websocket.BinaryMessage)
	if err != nil {
		return err
	}
	for _, p := range parts {
		if _, err := w.Write(p); err != nil {
			return err
		}
	}
	return w.Close()
}

func (n *conn) forget(id int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.mu.waits, id)
}

// slow is the same client for calls that read or write whole media.
func (c *Client) slow() *Client {
	d := *c
	d.timeout = 6 * time.Hour
	return &d
}

// As turns a value that a call returned into a type of yours: numbers, texts, slices,
// maps, and structs by the names of their fields or JSON tags.
func As[T any](x any, err error) (T, error) {
	var out T
	if err != nil {
		return out, err
	}
	if x, err = value.Plain(x); err == nil {
		err = value.Assign(&out, x)
	}
	if err != nil {
		return out, &Error{ErrType, err.Error()}
	}
	return out, nil
}

// ask makes a call whose result has a type.
func ask[T any](c *Client, name string, args ...any) (T, error) {
	return As[T](c.Call(name, args...))
}

// tell makes a call without a result.
func tell(c *Client, name string, args ...any) error {
	_, err := c.Call(name, args...)
	return err
}

// flat puts the elements of a list behind other arguments.
func flat[T any](list []T, before ...any) []any {
	for _, x := range list {
		before = append(before, x)
	}
	return before
}
