package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	rpcs "github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// discoverAfter is when a client first asks for the cluster's servers, so that short commands never do.
	discoverAfter = 2 * time.Second
	// discoverEvery is how often it asks again, and discoverTimeout bounds the call.
	discoverEvery   = 5 * time.Minute
	discoverTimeout = 10 * time.Second
)

// NewClusterClient is NewClient for one or more addresses with commas between them. Until Close, the client learns
// the cluster's other gateways, and it continues at one when its server fails. memory may be nil.
func NewClusterClient(addrs string, cred Credential, tlsConf *tls.Config, memory *failover.Memory) (*Client, error) {
	servers, err := failover.ParseList(addrs, tlsConf != nil)
	if err != nil {
		return nil, err
	}
	t := failover.New(failover.Options{Servers: servers, TLS: tlsConf, Memory: memory, Repeatable: onlyReads, Pinned: aboutServer})
	c := newClient(t, servers, cred, tlsConf)
	c.failover = t
	c.stopDiscovery = c.startDiscovery()
	return c, nil
}

// onlyReads reports whether a request changes nothing.
func onlyReads(r *http.Request) bool {
	if r.Method == http.MethodPost && strings.HasPrefix(r.URL.Path, "/atoll.v1.") {
		verb, _, _ := strings.Cut(inWords(r.URL.Path), " ")
		return slices.Contains([]string{"get", "list", "count", "diagnose", "diff", "parse"}, verb)
	}
	return (r.Method == http.MethodGet || r.Method == http.MethodHead) && r.Header.Get("Upgrade") == ""
}

// aboutServer reports whether a request means something else at each server.
func aboutServer(r *http.Request) bool {
	path := r.URL.Path
	return changesServer(path) || strings.HasPrefix(path, "/debug/") || slices.Contains([]string{
		rpcs.ClusterServiceGetConfigProcedure, rpcs.ClusterServiceDiagnoseProcedure, rpcs.MountServiceListMountsProcedure,
		rpcs.ClusterServiceListReplacementWarningsProcedure, CodePath, "/metrics", "/healthz",
	}, path)
}

func changesServer(procedure string) bool {
	return procedure == rpcs.ClusterServiceAddDiskProcedure || procedure == rpcs.MountServiceMountProcedure ||
		procedure == rpcs.MountServiceUnmountProcedure
}

// checkTarget refuses to change whichever of several servers answers.
func (c *Client) checkTarget(procedure string) error {
	if len(c.servers) > 1 && changesServer(procedure) {
		return fmt.Errorf("%s: want the address of one server, not %d: %w", inWords(procedure), len(c.servers), atoll.ErrInvalid)
	}
	return nil
}

// observe learns the gateways in a status, and leaves in any answer the data addresses that can be reached from here.
func (c *Client) observe(response any, h http.Header) {
	if c.failover == nil {
		localize(c.servers[0], response)
		return
	}
	origin := failover.Origin(h)
	localize(origin, response)
	if status, ok := response.(*atollv1.GetStatusResponse); ok {
		var addrs []string
		for _, p := range status.Processes {
			if p.Answering || slices.Contains(p.Roles, "gateway") {
				addrs = append(addrs, p.Api)
			}
		}
		c.failover.Learn(origin, status.ClusterId, addrs)
	}
}

// Learned returns what the client knows of its cluster.
func (c *Client) Learned() (known failover.Cluster) {
	if c.failover != nil {
		known, _ = c.failover.Memory().Cluster()
	}
	return known
}

// Discover asks for the cluster's servers, unless the client has done so lately or cannot use them.
func (c *Client) Discover(ctx context.Context) error {
	if !c.discovers() {
		return nil
	}
	if _, at := c.failover.Memory().Cluster(); time.Since(at) < discoverEvery/2 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, discoverTimeout)
	defer cancel()
	_, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
	return err
}

func (c *Client) discovers() bool {
	return c.failover != nil && slices.ContainsFunc(c.servers, func(a failover.Address) bool { return a.Socket == "" })
}

// startDiscovery calls Discover regularly, until stop is called or the credential is refused.
func (c *Client) startDiscovery() (stop func()) {
	if !c.discovers() {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for backoff := retry.NewBackoff(discoverAfter, discoverEvery); backoff.Wait(ctx) == nil; {
			if err := c.Discover(ctx); err == nil {
				backoff = retry.NewBackoff(discoverEvery, discoverEvery)
			} else if errors.Is(err, atoll.ErrDenied) {
				return
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
