package api

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// Plain HTTP beside the calls: files of file systems.

// problem is how an error crosses plain HTTP: {"error": {…}}, as the command line
// prints it with -o json.
type problem struct {
	Error struct {
		Code    string `json:"code"`
		Message string `json:"message"`
		Hint    string `json:"hint,omitempty"`

		Loss      string   `json:"loss,omitempty"`
		LossItems []string `json:"lossItems,omitempty"`
	} `json:"error"`
}

// WriteError answers a request of plain HTTP with an error.
func WriteError(w http.ResponseWriter, status int, err error) {
	var p problem
	p.Error.Code, p.Error.Message, p.Error.Hint = KindName(err), err.Error(), Hint(err)
	if loss, ok := errors.AsType[*Loss](err); ok {
		p.Error.Loss, p.Error.LossItems = loss.Summary, loss.Items
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(p) // the client may have gone
}

// readError gives an error that came over plain HTTP its kind back.
func readError(resp *http.Response) error {
	text, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return fmt.Errorf("%s: %v: %w", resp.Status, err, atoll.ErrUnreachable)
	}
	var p problem
	if json.Unmarshal(text, &p) == nil && p.Error.Code != "" {
		if p.Error.Loss != "" {
			return WithHint(&Loss{Summary: p.Error.Loss, Items: p.Error.LossItems}, p.Error.Hint)
		}
		return Told(p.Error.Code, p.Error.Message, p.Error.Hint)
	}
	switch {
	case resp.StatusCode == http.StatusUnauthorized:
		return fmt.Errorf("%w: %w", errNoCredential, atoll.ErrDenied)
	case resp.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		return fmt.Errorf("%s: %w", resp.Status, atoll.ErrInvalid)
	case resp.StatusCode == http.StatusPreconditionFailed:
		return fmt.Errorf("%s: %w", resp.Status, atoll.ErrConflict)
	}
	return fmt.Errorf("%s %s: %s", resp.Status, p.Error.Message, p.Error.Hint)
}

// Told makes an error again that another server has told of: KindName, text and Hint.
func Told(kind, text, hint string) error {
	err := errors.New(text)
	known := KindByName(kind)
	if known != nil {
		err = &remote{text: text, kind: known, whole: true}
	}
	if hint == "" {
		return err
	}
	return WithHint(err, hint)
}

// Do sends a plain request: address is escaped and begins with a slash, size is that of
// the body, -1 if it is not known. Errors, also those that the server tells, are of
// atoll's kinds. The caller closes the answer's body.
func (c *Client) Do(ctx context.Context, method, address string, h http.Header, body io.Reader, size int64) (*http.Response, error) {
	if method != http.MethodPatch && method != "COPY" || body != nil { // Only a change of settings and a restore have a Loss.
		return c.do(ctx, method, address, h, body, size)
	}
	header := http.Header{}
	maps.Copy(header, h)
	return withConfirmation(ctx, header, func() (*http.Response, error) { return c.do(ctx, method, address, header, nil, size) })
}

func (c *Client) do(ctx context.Context, method, address string, h http.Header, body io.Reader, size int64) (*http.Response, error) {
	req, err := http.NewRequestWithContext(relayProgress(ctx), method, c.base+address, body)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %v: %w", method, address, err, atoll.ErrInvalid)
	}
	for k, v := range h {
		req.Header[k] = v
	}
	if size >= 0 && body != nil {
		req.ContentLength = size
		if size == 0 {
			req.Body = http.NoBody
		}
	}
	if b, ok := body.(interface{ Trailer() http.Header }); ok { // which it fills in at its end
		req.Trailer = b.Trailer()
	}
	c.cred.set(req.Header)
	if body == nil {
		c.askForProgress(ctx, req.Header)
	}
	if Forwarded(ctx) {
		markForwarded(ctx, req.Header)
	}
	resp, err := c.send(req)
	if err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if u := new(url.Error); errors.As(err, &u) {
			err = u.Err // without the address, which says nothing to people
		}
		unsent := errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ENOENT)
		return nil, &remote{text: err.Error(), kind: atoll.ErrUnreachable, unsent: unsent}
	}
	if resp.StatusCode >= 400 {
		return nil, readError(resp)
	}
	return resp, nil
}

// stall is how long a connection of Switch may have bytes under way that nobody takes.
const stall = 30 * time.Second

// Switch asks for another protocol at an address, which is escaped, and returns the
// connection when the server speaks that. It breaks when the server's machine is gone.
func (c *Client) Switch(ctx context.Context, address, protocol string) (net.Conn, error) {
	s := &switched{}
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) { s.Conn = i.Conn }})
	h := http.Header{"Connection": {"Upgrade"}, "Upgrade": {protocol}}
	resp, err := c.Do(ctx, http.MethodGet, address, h, nil, 0)
	if err != nil {
		return nil, err
	}
	body, ok := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode != http.StatusSwitchingProtocols || !ok {
		return nil, errors.Join(fmt.Errorf("the server does not support %s: %w", protocol, atoll.ErrUnsupported), resp.Body.Close())
	}
	s.body, s.stopDiscovery = body, c.startDiscovery() // The connection may outlive the client.
	conn := s.Conn
	if t, ok := conn.(*tls.Conn); ok {
		conn = t.NetConn()
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		raw, err := tcp.SyscallConn()
		if err == nil {
			cerr := raw.Control(func(fd uintptr) { err = setUserTimeout(fd, stall) })
			err = errors.Join(err, cerr)
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("set up the connection: %w", err), s.Close())
		}
	}
	return s, nil
}

// switched is a connection that HTTP has left: what it read ahead is in the body.
type switched struct {
	net.Conn
	body          io.ReadWriteCloser
	stopDiscovery func()
}

// Read implements net.Conn.
func (s *switched) Read(p []byte) (int, error) { return s.body.Read(p) }

// Write implements net.Conn.
func (s *switched) Write(p []byte) (int, error) { return s.body.Write(p) }

// Close implements net.Conn.
func (s *switched) Close() error {
	defer s.stopDiscovery()
	return s.body.Close()
}

// Local reports whether the client was given one server, whose address is on this machine.
func (c *Client) Local() bool { return len(c.servers) == 1 && c.servers[0].Local() }

// DialThrough has the client connect through another network than the kernel's. Call it before
// WrapConnections and the first request, and only on a client from NewClient.
func (c *Client) DialThrough(network host.Net) {
	c.http.Transport.(*http.Transport).DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
		if socket := c.servers[0].Socket; socket != "" {
			addr = "unix:" + socket
		}
		return network.Dial(ctx, addr)
	}
}

// WrapConnections has the client use what wrap makes of each connection, below TLS. Call it
// before the first request, and only on a client from NewClient.
func (c *Client) WrapConnections(wrap func(net.Conn) net.Conn) {
	transport := c.http.Transport.(*http.Transport)
	dial := transport.DialContext
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return wrap(conn), nil
	}
}

// ProxyOr passes a request of plain HTTP on to the client's server, which serves it with
// the permissions of the caller who was identified here.
// It calls fail to answer when the server does not.
func (c *Client) ProxyOr(w http.ResponseWriter, r *http.Request, fail func(error)) {
	to, err := url.Parse(c.base)
	if err != nil {
		fail(err)
		return
	}
	p := httputil.ReverseProxy{
		Rewrite: func(pr *httputil.ProxyRequest) {
			pr.SetURL(to)
			pr.Out.Trailer = pr.In.Trailer // not a copy: it is filled in when the body has come
			pr.Out.Header.Del("Authorization")
			markForwarded(r.Context(), pr.Out.Header)
			ActForCaller(r.Context(), pr.Out.Header)
		},
		Transport: c.http.Transport,
		ErrorHandler: func(_ http.ResponseWriter, _ *http.Request, err error) {
			fail(fmt.Errorf("server %s: %v: %w", to.Host, err, atoll.ErrUnreachable))
		},
		ErrorLog: log.New(io.Discard, "", 0), // the client is told
	}
	defer proxyProgress(r.Context())()
	p.ServeHTTP(w, r)
}
