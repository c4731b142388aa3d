package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// ClusterHeader carries the cluster's ID in an answer to /healthz.
const ClusterHeader = "Atoll-Cluster"

// FencingHeader comes with a volume's addresses. Without it, clients of 0.5.0 never leave a silent gateway.
const FencingHeader = "Atoll-Fencing"

const (
	// freshFor is how long a probe's answer is trusted.
	freshFor = time.Second
	// headStart is how long one server's probe runs before the next server's begins.
	headStart = 500 * time.Millisecond
	// probeTimeout bounds a probe, and maxProbeBytes its answer.
	probeTimeout  = 10 * time.Second
	maxProbeBytes = 64 << 10
)

var errOtherCluster = errors.New("it is not a server of this cluster")

// report is the outcome of a probe.
type report struct {
	server  Address
	healthy bool
	err     error
}

// probe asks a server whether it can serve. A server of another cluster yields an error.
func (t *Transport) probe(ctx context.Context, a Address) report {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	health, err := t.fetchHealth(ctx, a)
	if err != nil {
		return report{server: a, err: err}
	}
	id := health.Header.Get(ClusterHeader)
	configuredWithTLS := a.usesTLS() && slices.Contains(t.o.Servers, a)
	behindProxy := id == "" && (a == t.o.Servers[0] || configuredWithTLS)
	if !behindProxy && !t.o.Memory.adopt(id) {
		return report{server: a, err: errOtherCluster}
	}
	return report{server: a, healthy: health.StatusCode < http.StatusInternalServerError}
}

// fetchHealth asks for /healthz without a credential, and returns the closed response.
func (t *Transport) fetchHealth(ctx context.Context, a Address) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.URL+"/healthz", nil)
	if err != nil {
		return nil, err
	}
	resp, err := t.direct[a.Socket].RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, maxProbeBytes))
	return resp, err
}

// find returns the first server to prove healthy. Failing that, it returns the first that has answered at all, which
// can say what is wrong with the cluster.
func (t *Transport) find(caller context.Context, list []Address) report {
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithCancel(context.Background()) // The caller's context may trace its own request.
	defer cancel()
	defer context.AfterFunc(caller, cancel)()
	reports := make(chan report, len(list))
	var unhealthy []report
	var failures []string
	for next := 0; len(unhealthy)+len(failures) < len(list); next++ {
		if next < len(list) {
			a := list[next]
			probes.Go(func() { reports <- t.probe(ctx, a) })
		}
		select {
		case r := <-reports:
			switch {
			case r.healthy:
				return r
			case r.err != nil:
				failures = append(failures, fmt.Sprintf("%v: %v", r.server, r.err))
			default:
				unhealthy = append(unhealthy, r)
			}
		case <-time.After(headStart):
			if next >= len(list)-1 && len(unhealthy) > 0 {
				return unhealthy[0]
			}
		}
	}
	if len(unhealthy) > 0 {
		return unhealthy[0]
	}
	return report{err: fmt.Errorf("no server answers (%s)", strings.Join(failures, "; "))}
}
