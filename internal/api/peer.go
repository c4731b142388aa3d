package api

import "context"

// Peer is the other end of a client's connection to this server. Unlike an Origin, it is never forwarded.
type Peer struct {
	Address  string
	Loopback bool
	// UID owns the socket of a peer on loopback. It is UnknownUID if the kernel has not reported it.
	UID uint32
	// Trusted is set for a peer on loopback whose account needs no login. Otherwise Distrust may say why it does.
	Trusted  bool
	Distrust error
}

// UnknownUID is no user's ID.
const UnknownUID = ^uint32(0)

type peerKey struct{}

// WithPeer returns a context for the work of a connection.
func WithPeer(ctx context.Context, p Peer) context.Context {
	return context.WithValue(ctx, peerKey{}, p)
}

// PeerOf returns the zero Peer, which is not trusted, unless ctx belongs to a client's connection.
func PeerOf(ctx context.Context) Peer {
	p, _ := ctx.Value(peerKey{}).(Peer)
	return p
}
