package api

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

// Grant says how long the access lasts that a user has got by authenticating. All its contexts end
// when the user is removed or is no longer an administrator.
type Grant struct {
	// Account ends for no other reason.
	Account context.Context
	// Login also ends with the user's password.
	Login context.Context
	// Attachments bounds mounts and block devices. It is Login, except for a user with a directory,
	// for whom it is Account: a new password takes minutes to reach all the machines of a CSI driver.
	Attachments context.Context
	// Stamp is a secret that identifies the account, and the password if Attachments ends with that.
	Stamp string
	// ByToken says that the grant and its stamp are those of a server's root token, and not of a user.
	ByToken bool
}

// ended reports whether a login is over. It is always false for a nil grant.
func (g *Grant) ended() bool { return g != nil && g.Login.Err() != nil }

type connectionKey struct{}

// WithConnection returns a context for the requests of a connection, which is then closed if
// the grant of a request ends before the request does.
func WithConnection(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, c)
}

// closeOnRevocation closes the connection of a request when its grant ends, until stop is called.
// Calls about users and sign-on are spared, because they may end their own caller's grant; the interceptor
// refuses one whose body arrives after that.
func closeOnRevocation(r *http.Request, g *Grant) (stop func() bool) {
	c, ok := r.Context().Value(connectionKey{}).(net.Conn)
	service, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	if !ok || g == nil || service == atollv1connect.UserServiceName || service == atollv1connect.SignOnServiceName {
		return func() bool { return false }
	}
	life := g.Login
	if r.Header.Get("Upgrade") != "" {
		life = g.Attachments
	}
	return context.AfterFunc(life, func() { _ = c.Close() })
}

type requestKey struct{}

// serving is an HTTP request that is being served, with the rights that it holds.
type serving struct {
	mu   sync.Mutex // mu guards held, and is held during a cut, which must not follow the end of the request.
	held map[any]func()
	over bool

	conn   net.Conn
	stream http.ResponseWriter // stream is nil unless the connection carries other requests too.
}

// withRequest returns a request's context, in which HoldForRequest has an effect until served is called.
func withRequest(w http.ResponseWriter, r *http.Request, who Caller) (_ context.Context, served func()) {
	conn, ok := r.Context().Value(connectionKey{}).(net.Conn)
	if who.Root || !ok {
		return r.Context(), func() {}
	}
	s := &serving{conn: conn}
	if r.ProtoMajor > 1 {
		s.stream = w
	}
	return context.WithValue(r.Context(), requestKey{}, s), s.end
}

func (s *serving) end() {
	s.mu.Lock()
	held := s.held
	s.held, s.over = nil, true
	s.mu.Unlock()
	for _, release := range held {
		release()
	}
}

// cut ends the request. Another server's HTTP/2 connection carries the requests of many users, so only a stream of
// that is reset, which a deadline in the past does.
func (s *serving) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over || s.stream != nil && http.NewResponseController(s.stream).SetWriteDeadline(time.Unix(1, 0)) == nil {
		return
	}
	conn := s.conn
	if wrapped, ok := conn.(*tls.Conn); ok { // TLS would wait for a client that does not read.
		conn = wrapped.NetConn()
	}
	_ = conn.Close() // It may be closed already.
}

// HoldForRequest calls hold, once for each right, if ctx belongs to a user's HTTP request. cut ends that request,
// and release is called when it has been served. right must be comparable.
func HoldForRequest(ctx context.Context, right any, hold func(cut func()) (release func())) {
	s, ok := ctx.Value(requestKey{}).(*serving)
	if !ok {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over || s.held[right] != nil {
		return
	}
	if s.held == nil {
		s.held = map[any]func(){}
	}
	s.held[right] = hold(s.cut)
}
