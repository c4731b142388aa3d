package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// All servers return at other addresses. Two controllers have swapped theirs, and the third has missed so much
// that it needs a snapshot. The only server with data is no controller, and needs a new certificate.
func TestAllAddressesChange(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	var old []*Server
	for i, roles := range []string{"controller", "controller", "controller", "node,gateway"} {
		flags := []string{"--redis", "none", "--roles", roles}
		if i > 0 {
			flags = append(flags, "--join", old[0].cfg.Listen, "--token", token(t, old[0], 0))
		}
		old = append(old, start(t, testConfig(t, testDir(t), flags...), Options{}))
	}
	create(t, old[3], "disk", "writethrough")
	dev := open(t, old[3], "disk")
	fill(t, dev, 4, true)
	clienttest.Release(old[3], dev)
	mustStop(t, old[3])
	mustStop(t, old[2])
	for i := range 400 {
		succeeds(t)(old[0].membership.Etcd().Txn(t.Context(), kv.Txn{Then: []kv.Op{{Key: fmt.Sprint("/test/", i)}}}))
	}
	var wg sync.WaitGroup
	for _, s := range old[:2] {
		wg.Go(func() { mustStop(t, s) })
	}
	wg.Wait()

	addrs := []string{old[1].cfg.Listen, old[0].cfg.Listen, freePort(t), strings.Replace(freePort(t), "127.0.0.1", "127.0.0.3", 1)}
	servers := make([]*Server, len(old))
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	for i, s := range old {
		cfg := testConfig(t, s.cfg.Data, "--redis", "none", "--roles", strings.Join(s.cfg.Roles, ","), "--listen", addrs[i], "--join", addrs[0])
		wg.Go(func() {
			var err error
			if servers[i], err = StartAndWait(ctx, cfg, Options{Log: testLog(t)}); err != nil {
				t.Errorf("server %d: %v", i, err)
			}
		})
	}
	wg.Wait()
	t.Cleanup(func() {
		for _, s := range servers {
			if s != nil {
				wg.Go(func() { _ = s.Stop() })
			}
		}
		wg.Wait()
	})
	if t.Failed() {
		return
	}
	for i, s := range servers[:3] {
		eventually(t, "the controller is listed at its new address", func() bool {
			return slices.ContainsFunc(etcdMembers(t, s), func(m kv.Member) bool {
				return m.Name == old[i].home.ID() && slices.Equal(m.Peers, []string{listen.PortAfter(addrs[i], 2)})
			})
		})
	}
	eventually(t, "the certificate has the new address", func() bool { return servers[3].membership.Certificate().Names([]string{"127.0.0.3"}) })
	dev = open(t, servers[3], "disk")
	verify(t, dev, 4)
	clienttest.Release(servers[3], dev)
	mustStop(t, servers[3])
}
