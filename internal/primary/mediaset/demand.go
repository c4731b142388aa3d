package mediaset

import (
	"crypto/tls"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/pki"
)

const (
	// requestBytes is how many bytes count as one more request.
	requestBytes = 64 << 10
	// maxOrigins bounds the servers that are counted apart. Further ones count as this server.
	maxOrigins = 1024
)

// demand counts a medium's requests by the server that their clients are connected to.
type demand struct {
	local  atomic.Int64
	mu     sync.Mutex
	remote map[string]int64
}

// Origin returns the member name of the server at the other end of a connection. It returns "" if the peer
// is a client, or if state is nil.
func Origin(state *tls.ConnectionState) string {
	if state == nil || len(state.PeerCertificates) == 0 || !pki.IsServer(state.PeerCertificates[0]) {
		return ""
	}
	return state.PeerCertificates[0].Subject.CommonName
}

// CountRequest counts a client's request that came from an Origin. o is nil for a version, which counts nothing.
func (o *Handle) CountRequest(origin string, bytes int) {
	if o == nil {
		return
	}
	d, n := &o.demand, int64(1+bytes/requestBytes)
	if origin == "" {
		d.local.Add(n)
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.remote == nil {
		d.remote = map[string]int64{}
	}
	if len(d.remote) >= maxOrigins {
		origin = ""
	}
	d.remote[origin] += n
}

// TakeRequests returns the counts since its last call by Origin, or nil if no other server has sent a request.
func (o *Handle) TakeRequests() map[string]int64 {
	d := &o.demand
	d.mu.Lock()
	defer d.mu.Unlock()
	counts, local := d.remote, d.local.Swap(0)
	d.remote = nil
	if counts != nil {
		counts[""] += local
	}
	return counts
}
