package virtualtest

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// The exported functions in this file use the network in memory in virtual time, and the kernel's otherwise.

// DialContext is the method of net.Dialer.
func DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	if !Active() {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	if network == "unix" {
		addr = "unix:" + addr
	}
	return current.net.Dial(ctx, addr)
}

// Dial is net.Dial.
func Dial(network, addr string) (net.Conn, error) {
	return DialContext(context.Background(), network, addr)
}

// Listen accepts connections at a TCP address.
func Listen(addr string) (net.Listener, error) {
	if !Active() {
		return net.Listen("tcp", addr)
	}
	return current.net.Listen(addr)
}

// DialNBD is nbd.Dial.
func DialNBD(ctx context.Context, uri string, o nbd.DialOptions) (*nbd.Client, error) {
	o.DialContext = DialContext
	return nbd.Dial(ctx, uri, o)
}

// NewAPIClient is api.NewClient.
func NewAPIClient(addr string, cred api.Credential, conf *tls.Config) (*api.Client, error) {
	c, err := api.NewClient(addr, cred, conf)
	if err == nil && Active() {
		c.DialThrough(current.net)
	}
	return c, err
}

// sockets is a network in memory whose connections pass for the kernel's.
type sockets struct{ host.Net }

func (s sockets) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return asSocket(s.Net.Dial(ctx, addr))
}

func (s sockets) Listen(addr string) (net.Listener, error) {
	l, err := s.Net.Listen(addr)
	if err != nil {
		return nil, err
	}
	return listener{l}, nil
}

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) { return asSocket(l.Listener.Accept()) }

func asSocket(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return hosttest.NewSocket(c), nil
}
