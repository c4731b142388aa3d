package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/pki"
)

// Unreached reports whether an error says nothing but that a server did not
// answer.
func Unreached(err error) bool {
	return errors.Is(err, atoll.ErrUnreachable) || errors.Is(err, atoll.ErrTimeout)
}

// Peers are clients of the other servers' APIs, made when they are needed.
type Peers struct {
	net   host.Net
	id    *pki.Identity
	slots chan struct{} // slots holds a token for each running forwarded call younger than forwardSlotLife.
	mu    struct {
		sync.Mutex
		clients map[string]*api.Client
	}
}

// NewPeers returns a set of clients that authenticate with id.
func NewPeers(network host.Net, id *pki.Identity) *Peers {
	n := &Peers{net: network, id: id, slots: make(chan struct{}, forwardSlots)}
	n.mu.clients = map[string]*api.Client{}
	return n
}

// Client returns a client of the API at addr.
func (n *Peers) Client(addr string) (*api.Client, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.mu.clients[addr]; c != nil {
		return c, nil
	}
	c, err := n.NewClient(addr)
	if err != nil {
		return nil, err
	}
	n.mu.clients[addr] = c
	return c, nil
}

// NewClient returns a client of the API at addr that the caller closes.
func (n *Peers) NewClient(addr string) (*api.Client, error) {
	return newAPIClient(n.net, addr, n.id.ClientTLS(""))
}

func newAPIClient(network host.Net, addr string, conf *tls.Config) (*api.Client, error) {
	c, err := api.NewClient("https://"+addr, api.Credential{}, conf)
	if err != nil {
		return nil, err
	}
	c.AssumeClusterTLS()
	// The client's own dialer keeps the kernel's error numbers, which show that a request was not sent.
	if _, kernel := network.(host.TCP); !kernel {
		c.DialThrough(network)
	}
	return c, nil
}

// Each concurrent forwarded call needs a connection, and a thousand concurrent TLS handshakes starve the
// renewal of leases. So calls take turns and reuse connections. A long call gives its slot up while it runs.
const (
	forwardSlots    = 32
	forwardSlotLife = time.Second
)

// Pace waits for a slot. The caller calls release when its call has ended.
func (n *Peers) Pace(ctx context.Context) (release func(), err error) {
	wait, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	select {
	case n.slots <- struct{}{}:
	case <-wait.Done():
		return nil, fmt.Errorf("wait behind other forwarded calls: %w: %w", wait.Err(), atoll.ErrTimeout)
	}
	free := sync.OnceFunc(func() { <-n.slots })
	timer := time.AfterFunc(forwardSlotLife, free)
	return func() { timer.Stop(); free() }, nil
}

// Close drops the connections.
func (n *Peers) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.mu.clients {
		c.Close()
	}
	n.mu.clients = map[string]*api.Client{}
	return nil
}

// Method is the signature of an API call that can be forwarded.
type Method[Q, R any] = func(context.Context, *Q) (*R, error)
