package signon

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
)

const (
	maxHostSteps = 4           // One host gets this many of maxSteps.
	refusalPause = time.Second // A code that the provider refuses keeps its host's slot this much longer.
	ipv6HostBits = 64          // A host can use any address of such a network.
)

// hostLimiter keeps one host from taking all slots for the steps of sign-ins. The zero value is ready.
type hostLimiter struct {
	mu sync.Mutex
	by map[netip.Prefix]*hostSlots
}

type hostSlots struct {
	slots chan struct{}
	users int // This many steps have a slot or wait for one.
}

// take waits for a slot of the client in ctx. It returns nil if ctx ends first.
func (h *hostLimiter) take(ctx context.Context) (release func()) {
	address, _ := netip.ParseAddrPort(api.OriginOf(ctx).Address) // Clients without one share the zero prefix.
	ip := address.Addr().Unmap()
	host, _ := ip.Prefix(min(ip.BitLen(), ipv6HostBits))
	h.mu.Lock()
	if h.by == nil {
		h.by = map[netip.Prefix]*hostSlots{}
	}
	entry := h.by[host]
	if entry == nil {
		entry = &hostSlots{slots: make(chan struct{}, maxHostSteps)}
		h.by[host] = entry
	}
	entry.users++
	h.mu.Unlock()
	leave := func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if entry.users--; entry.users == 0 {
			delete(h.by, host)
		}
	}
	select {
	case entry.slots <- struct{}{}:
		return func() { <-entry.slots; leave() }
	case <-ctx.Done():
		leave()
		return nil
	}
}
