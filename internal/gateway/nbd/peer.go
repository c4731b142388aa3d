package nbd

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// Peer is who a connection comes from, as far as that is known.
type Peer struct {
	// Unix tells that it came over a Unix socket, whose file's rights guard it.
	Unix bool
	// TLS is the state of the connection after STARTTLS, with the client's
	// certificate if it showed one that Options.TLS accepts; nil in plain text.
	TLS *tls.ConnectionState
	// Left reports whether it has hung up. What it wanted is not to be begun anew then: it
	// may have come again elsewhere, and written something else.
	Left func() bool
	// Hold calls hold with a function that closes the connection. It calls release once that has ended, or at the
	// next Hold, since a handshake may look at many exports and uses only the last.
	Hold func(hold func(hangup func()) (release func()))
}

type peerKey struct{}

// PeerOf returns the peer whose connection the calls of Exports under ctx are
// made for; ok is false when there is none.
func PeerOf(ctx context.Context) (p Peer, ok bool) {
	p, ok = ctx.Value(peerKey{}).(Peer)
	return p, ok
}

// WithPeer returns a context whose PeerOf is p.
func WithPeer(ctx context.Context, p Peer) context.Context {
	return context.WithValue(ctx, peerKey{}, p)
}

// hangup closes the connection without waiting for its requests.
func (c *conn) hangup() {
	_ = c.raw.Close() // It may be closed already.
	select {
	case c.hurried <- struct{}{}:
	default:
	}
}

// hangupPoll is how often a handshake that waits for an export checks that its client is still there.
const hangupPoll = 250 * time.Millisecond

// openContext bounds a handshake's wait for an export. It also ends when the client hangs up, which nothing else
// notices meanwhile: clients that keep reconnecting would use up all connections.
func (c *conn) openContext() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(c.ctx, c.s.o.OpenTimeout)
	c.s.wg.Go(func() {
		for range retry.Every(ctx, hangupPoll) {
			if c.raw.left() {
				cancel()
			}
		}
	})
	return ctx, cancel
}

// holdRight implements Peer.Hold.
func (c *conn) holdRight(hold func(hangup func()) (release func())) {
	if c.unhold != nil {
		c.unhold()
	}
	release := hold(c.hangup)
	stop := context.AfterFunc(c.ctx, release)
	c.unhold = func() {
		if stop() {
			release()
		}
	}
}

// peerOf describes a connection that was just accepted.
func peerOf(nc net.Conn) Peer {
	_, unix := nc.(*net.UnixConn)
	return Peer{Unix: unix}
}
