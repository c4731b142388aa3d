package resp

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// errLink is the kind of all failures of a connection to a Redis server.
var errLink = fmt.Errorf("the connection to the other server failed: %w", atoll.ErrUnreachable)

// maxOutboundReply is the length of the longest reply that is taken from another server.
const maxOutboundReply = 1 << 20

// endpoint is a Redis server that an administrator has named.
type endpoint struct {
	host  string
	port  int64
	login [][]byte // login holds the arguments of AUTH, if any.
}

// endpointOf reads a host and a port, and replies with an error if they are invalid.
func (c *conn) endpointOf(host, port []byte) (e endpoint, ok bool) {
	n, ok := db.ParseInt(port)
	if !ok || n < 1 || n > 65535 || len(host) == 0 || len(host) > 255 || bytes.ContainsFunc(host, func(r rune) bool { return r <= ' ' }) {
		c.fail("ERR Invalid host or port")
		return e, false
	}
	return endpoint{host: string(host), port: n}, true
}

func (e endpoint) address() string { return net.JoinHostPort(e.host, strconv.FormatInt(e.port, 10)) }

// takeLogin reads AUTH password or AUTH2 user password at the start of a, and returns how many
// arguments that is; 0 if it is neither.
func (e *endpoint) takeLogin(a [][]byte) (n int) {
	switch {
	case is(a[0], "auth") && len(a) > 1:
		n = 2
	case is(a[0], "auth2") && len(a) > 2:
		n = 3
	default:
		return 0
	}
	e.login = append([][]byte{}, a[1:n]...)
	cloneAll(e.login)
	return n
}

// mayDial reports whether the client may make the server connect to another, and replies with an error if not. A server
// that forwards a command has checked that.
func (c *conn) mayDial() bool {
	may := c.admin || c.relayed && !isReplay(c.user)
	if !may {
		c.fail("NOPERM this user has no permissions to run the '" + c.last + "' command")
	}
	return may
}

// outbound is a connection to a Redis server, on which each read and write has a deadline.
type outbound struct {
	nc      net.Conn
	in      *bufio.Reader
	timeout time.Duration
	unwatch func() bool
}

// refusal is an error reply of another server.
type refusal string

func (r refusal) Error() string { return string(r) }

// dial connects and logs in. The connection ends with ctx.
func (e endpoint) dial(ctx context.Context, timeout time.Duration) (*outbound, error) {
	nc, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", e.address())
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, errLink)
	}
	o := &outbound{nc: nc, timeout: timeout, unwatch: context.AfterFunc(ctx, func() { _ = nc.Close() })}
	o.in = bufio.NewReader(o)
	if e.login != nil {
		if _, err := o.ask(append(words("AUTH"), e.login...)...); err != nil {
			o.close()
			return nil, err
		}
	}
	return o, nil
}

func (o *outbound) close() {
	o.unwatch()
	_ = o.nc.Close() // Everything that matters was acknowledged.
}

// Read implements io.Reader. The end of the connection is a failure too.
func (o *outbound) Read(p []byte) (n int, err error) {
	if err = o.nc.SetReadDeadline(time.Now().Add(o.timeout)); err == nil {
		n, err = o.nc.Read(p)
	}
	if err != nil {
		return n, fmt.Errorf("%v: %w", err, errLink)
	}
	return n, nil
}

// send writes a command.
func (o *outbound) send(a ...[]byte) error {
	if _, err := (pacedWriter{o.nc, o.timeout}).Write(appendRequest(nil, a...)); err != nil {
		return fmt.Errorf("%v: %w", err, errLink)
	}
	return nil
}

// ask sends a command and returns its reply.
func (o *outbound) ask(a ...[]byte) (string, error) {
	if err := o.send(a...); err != nil {
		return "", err
	}
	return o.reply()
}

// line reads a line. Empty ones are how a busy primary shows that it lives.
func (o *outbound) line() (string, error) {
	for {
		line, err := o.in.ReadSlice('\n')
		if err == bufio.ErrBufferFull {
			err = fmt.Errorf("it is no Redis server: %w", errLink)
		}
		line = bytes.TrimRight(line, "\r\n")
		if err != nil || len(line) > 0 {
			return string(line), err
		}
	}
}

// reply reads a status or a short string. An error reply is a refusal.
func (o *outbound) reply() (string, error) {
	line, err := o.line()
	if err != nil {
		return "", err
	}
	switch size, err := strconv.Atoi(line[1:]); {
	case line[0] == '+':
		return line[1:], nil
	case line[0] == '-':
		return "", refusal(line[1:])
	case line[0] == '$' && err == nil && size >= 0 && size <= maxOutboundReply:
		p := make([]byte, size+2)
		_, err := io.ReadFull(o.in, p)
		return string(p[:size]), err
	}
	return "", fmt.Errorf("it is no Redis server: %w", errLink)
}

// pacedWriter gives each part of what it writes a deadline.
type pacedWriter struct {
	nc interface {
		io.Writer
		SetWriteDeadline(time.Time) error
	}
	timeout time.Duration
}

// Write implements io.Writer.
func (w pacedWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		if err = w.nc.SetWriteDeadline(time.Now().Add(w.timeout)); err == nil {
			var n int
			n, err = w.nc.Write(p[written:min(written+partBytes, len(p))])
			written += n
		}
	}
	return written, err
}
