package failover

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync/atomic"
)

// ErrNotSent marks the failure of a request that no server has carried out.
var ErrNotSent = errors.New("nothing was done")

var errTokenRefused = errors.New("it refuses the token")

// originHeader is added to each response, and names the address that it came from.
const originHeader = "Atoll-Origin"

// Options configure a Transport.
type Options struct {
	// Servers has at least one address. The URLs of requests begin with that of the first.
	Servers []Address
	TLS     *tls.Config
	// Memory may be shared by transports with the same Servers. If it is nil, the transport has its own.
	Memory *Memory
	// Repeatable reports whether a request may be sent again although its outcome is unknown.
	Repeatable func(*http.Request) bool
	// Pinned, if set, reports whether a request is about its server, and so must not go to a learned address.
	Pinned func(*http.Request) bool
}

// Transport is an http.RoundTripper for the servers of one cluster. It may be used concurrently.
type Transport struct {
	o      Options
	direct map[string]*http.Transport // direct has one transport for each socket, and that for TCP under "".
}

// New returns a transport. It connects to nothing yet.
func New(o Options) *Transport {
	if o.Memory == nil {
		o.Memory = NewMemory(Cluster{})
	}
	t := &Transport{o: o, direct: map[string]*http.Transport{}}
	for _, a := range append([]Address{{}}, o.Servers...) {
		t.direct[a.Socket] = Direct(a.Socket, o.TLS)
		t.direct[a.Socket].TLSHandshakeTimeout = 6 * probeTimeout // A handshake outlives the probe that began it.
	}
	return t
}

// Origin returns the address from which a Transport got the response with this header.
func Origin(h http.Header) Address {
	a, _ := Parse(h.Get(originHeader), false) // The transport has written a valid address.
	return a
}

// Learn records the "host:port" addresses of a cluster's servers, as the one at origin has reported them. It ignores
// what comes through a socket, whose clients have rights that they lack elsewhere.
func (t *Transport) Learn(origin Address, cluster string, servers []string) {
	if origin.Socket != "" || cluster == "" {
		return
	}
	if len(servers) == 1 { // This would be only another name for origin.
		servers = nil
	}
	t.o.Memory.learn(origin, cluster, usable(origin, servers[:min(len(servers), maxAddresses)], t.o.TLS != nil))
}

// Memory returns what the transport has learned.
func (t *Transport) Memory() *Memory { return t.o.Memory }

// CloseIdleConnections closes the connections that carry no request.
func (t *Transport) CloseIdleConnections() {
	for _, direct := range t.direct {
		direct.CloseIdleConnections()
	}
}

// RoundTrip implements http.RoundTripper. It tries each server at most once.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	list := t.candidates(req)
	switch {
	case len(list) > 1:
		return t.sendToAny(req.WithContext(req.Context()), list)
	case req.Header.Get("Upgrade") != "" && list[0].Socket == "": // Its connection may outlast the time with one address.
		resp, _, err := t.sendWatched(req, list[0])
		return resp, err
	}
	return t.send(req, list[0])
}

// candidates returns the servers that a request may go to.
func (t *Transport) candidates(req *http.Request) []Address {
	if t.o.Pinned != nil && t.o.Pinned(req) {
		return t.o.Servers
	}
	return t.o.Memory.inOrder(t.o.Servers)
}

// sendToAny is RoundTrip for several servers. It replaces the request's body for each retry.
func (t *Transport) sendToAny(req *http.Request, list []Address) (*http.Response, error) {
	var earlier string
	for onlyRefused := true; ; {
		server, err := t.pick(req, list)
		if err != nil {
			return nil, t.unserved(req, fmt.Errorf("%s%w", earlier, err))
		}
		list = without(list, server)
		resp, sent, err := t.sendWatched(req, server)
		if err == nil {
			if err = t.refusal(req, resp, server, list); err == nil {
				return resp, nil
			}
			sent = false
		} else if req.Context().Err() != nil {
			return nil, err
		}
		t.o.Memory.demote(server)
		last := len(list) == 0 || !rewindable(req)
		onlyRefused = onlyRefused && resp != nil
		if onlyRefused && last {
			return resp, nil
		} else if resp != nil {
			_ = resp.Body.Close() // The response is discarded.
		}
		switch {
		case sent && !t.o.Repeatable(req):
			return nil, fmt.Errorf("%v: %v; the outcome is unknown", server, err)
		case last:
			return nil, t.unserved(req, fmt.Errorf("%s%v: %v", earlier, server, err))
		}
		earlier += fmt.Sprintf("%v: %v; ", server, err)
		if req.GetBody != nil {
			if req.Body, err = req.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// pick returns the server for a request. One that cannot be retried is worth a probe of its own.
func (t *Transport) pick(req *http.Request, list []Address) (Address, error) {
	if rewindable(req) && t.o.Memory.fresh(list[0]) {
		return list[0], nil
	}
	r := t.find(req.Context(), list)
	if r.err == nil {
		t.o.Memory.choose(r.server)
	}
	return r.server, r.err
}

func rewindable(req *http.Request) bool {
	return req.Body == nil || req.Body == http.NoBody || req.GetBody != nil
}

// unserved ends a request for which no server is left.
func (t *Transport) unserved(req *http.Request, cause error) error {
	if req.Body != nil {
		_ = req.Body.Close() // The request has failed anyway.
	}
	switch {
	case req.Context().Err() != nil:
		return req.Context().Err()
	case t.o.Repeatable(req):
		return cause
	}
	return fmt.Errorf("%w; %w", cause, ErrNotSent)
}

// refusal returns the reason to ask one of the others instead of returning a response, or nil.
func (t *Transport) refusal(req *http.Request, resp *http.Response, server Address, others []Address) error {
	switch ctx := req.Context(); {
	case resp.StatusCode == http.StatusUnauthorized && strings.HasPrefix(req.Header.Get("Authorization"), "Bearer "):
		return errTokenRefused
	case resp.StatusCode == http.StatusServiceUnavailable && t.o.Repeatable(req):
		if !t.recovers(ctx, server, headStart) && t.find(ctx, others).healthy {
			return errors.New("it cannot serve")
		}
	}
	return nil
}

// sendWatched sends a request to a server under a watch. After an error, sent reports whether it may have arrived.
func (t *Transport) sendWatched(req *http.Request, server Address) (_ *http.Response, sent bool, err error) {
	var connected atomic.Bool
	ctx, abort := context.WithCancelCause(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GetConn: func(string) { connected.Store(false) }, // net/http takes a second connection only when that is safe.
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	}))
	out := req.WithContext(ctx)
	path := strings.TrimPrefix(req.URL.RequestURI(), t.o.Servers[0].parsed().EscapedPath())
	if out.URL, err = url.Parse(server.URL + path); err != nil {
		abort(nil)
		return nil, false, err
	}
	out.Host = ""
	w := t.startWatch(req, server, abort)
	resp, err := t.send(out, server)
	if err != nil {
		w.end()
		return nil, connected.Load(), err
	}
	resp.Body = w.wrap(resp.Body)
	return resp, true, nil
}

func (t *Transport) send(req *http.Request, server Address) (*http.Response, error) {
	resp, err := t.direct[server.Socket].RoundTrip(req)
	if err == nil {
		resp.Header.Set(originHeader, server.String())
	}
	return resp, err
}
