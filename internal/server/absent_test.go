package server

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Three hosts with a fast and a slow disk each lose one server, and then a second one with the quorum.
func TestStatusOfAbsentServers(t *testing.T) {
	if !virtualtest.Available() {
		t.Skip("only the catalog in memory can be cut off")
	}
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testStatusOfAbsentServers)
}

func testStatusOfAbsentServers(t *testing.T) {
	store, ctx := kv.NewMemory(kv.MemoryOptions{}), t.Context()
	t.Cleanup(func() { noError(t, store.Close()) })
	servers := map[string]*Server{}
	for _, host := range []string{"a", "b", "c"} {
		flags := []string{"--host", host, "--disk", testDir(t), "--disk", testDir(t), "--disk-limit", "1G"}
		if first := servers["a"]; first != nil {
			flags = append(flags, "--join", first.cfg.Listen, "--token", token(t, first, 0))
		}
		servers[host] = start(t, testConfig(t, testDir(t), flags...), Options{Machine: Machine{Store: store.Client(host)}})
	}
	a := servers["a"]
	awaitHealthy(t, a)
	nodes, err := a.control.Cluster.ListNodes(ctx, nil)
	noError(t, err)
	for _, n := range nodes.Nodes {
		disk := slices.Index(servers[n.Host].cfg.disks(), n.Directory)
		if disk < 0 || (n.Path != "") != (n.Host == "a") {
			t.Fatalf("the wrong directory or path: %v", n)
		}
		succeeds(t)(a.control.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: n.Id, DiskClass: &[]string{"fast", "slow"}[disk]}))
	}
	succeeds(t)(a.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "coded", SizeBytes: 64 << 20, Redundancy: "ec=2+1"}))
	succeeds(t)(a.control.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "fast", SizeBytes: 64 << 20, DiskClass: "fast"}))
	awaitHealthy(t, a)

	succeeds(t)(a.control.Hosts.StartMaintenance(ctx, &atollv1.StartMaintenanceRequest{Host: "c", Duration: durationpb.New(time.Hour)}))
	mustStop(t, servers["c"])
	for _, name := range []string{"coded", "fast"} {
		dev := open(t, a, name)
		noise(t, dev, 1, 1)
		export.Release(dev)
	}
	for _, want := range []string{"server c is down for maintenance", "server c is down"} {
		time.Sleep(10 * time.Second)
		st := statusOf(t, a)
		if text := fmt.Sprint(st.Causes); len(st.Causes) != 1 || st.Causes[0].Text != want || strings.Contains(text, "join a server") || strings.Contains(text, "add a disk") {
			t.Errorf("want only %q: %s", want, text)
		}
		if strings.HasSuffix(want, "maintenance") {
			succeeds(t)(a.control.Hosts.EndMaintenance(ctx, &atollv1.EndMaintenanceRequest{Host: "c"}))
		}
	}

	store.Cut("a", true)
	defer store.Cut("a", false)
	eventually(t, "the quorum is lost", func() bool { return statusOf(t, a).Stale })
	wantReachable(t, a, "a b")
	mustStop(t, servers["b"])
	time.Sleep(3 * time.Second)
	wantReachable(t, a, "a")
	if first := statusOf(t, a).Causes[0]; first.Code != "catalog-no-quorum" || !strings.Contains(fmt.Sprint(first.Consequences), "server b (") {
		t.Errorf("the first cause: %v", first)
	}
	c := client(t, a)
	defer c.Close()
	_, listErr := c.Names.ListDirectory(ctx, &atollv1.ListDirectoryRequest{})
	_, _, openErr := a.router.Open(ctx, route.Request{Credential: auth.Trusted(), Action: auth.Read, Kind: catalog.KindVolume, Name: "fast"})
	for _, err := range []error{listErr, openErr} {
		if !errors.Is(err, atoll.ErrTimeout) || !strings.HasPrefix(err.Error(), "no quorum: ") || !strings.Contains(api.Hint(err), "atoll status") {
			t.Errorf("a call without a quorum: %v", err)
		}
	}
}

// wantReachable checks which hosts a server without a quorum shows as up, in status and in the list of nodes.
func wantReachable(t *testing.T, s *Server, hosts string) {
	t.Helper()
	st := statusOf(t, s)
	var got []string
	for _, p := range st.Processes {
		if p.GetReachable() {
			got = append(got, p.Host)
		}
	}
	if strings.Join(got, " ") != hosts || int(st.NodesUp) != 2*len(got) {
		t.Errorf("%v answer with %d nodes, want %s", got, st.NodesUp, hosts)
	}
	nodes, err := s.control.Cluster.ListNodes(t.Context(), nil)
	noError(t, err)
	for _, n := range nodes.Nodes {
		if n.Up != slices.Contains(got, n.Host) {
			t.Errorf("%v answer, but: %v", got, n)
		}
	}
}
