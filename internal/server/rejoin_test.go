package server

import (
	"net"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/listen"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func etcdMembers(t *testing.T, s *Server) []kv.Member {
	t.Helper()
	members, err := s.membership.Etcd().Members(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return members
}

// A server that joined without the controller role is started without --roles.
func TestRestartWithoutRoles(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t), "--redis", "none"), Options{})
	create(t, first, "disk", "writethrough")
	dir := testDir(t)
	mustStop(t, start(t, testConfig(t, dir, "--redis", "none", "--roles", "node,gateway", "--join", first.cfg.Listen, "--token", token(t, first, 0)), Options{}))
	second := start(t, testConfig(t, dir, "--redis", "none"), Options{})
	if _, err := second.cat.MediumByName(t.Context(), "disk"); err != nil || second.membership.Controls() {
		t.Fatalf("controller: %v; the cluster's volume: %v", second.membership.Controls(), err)
	}
}

// A controller comes back at another address, and a second one joins immediately.
func TestJoinAfterChangeOfAddress(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	dir := testDir(t)
	first := start(t, testConfig(t, dir, "--redis", "none"), Options{})
	tok := token(t, first, 0)
	mustStop(t, first)
	first = start(t, testConfig(t, dir, "--redis", "none"), Options{})
	second := start(t, testConfig(t, testDir(t), "--redis", "none", "--join", first.cfg.Listen, "--token", tok), Options{})
	if members := etcdMembers(t, first); len(members) != 2 || !second.membership.Controls() {
		t.Fatalf("members: %+v", members)
	}
}

// A joiner is admitted and then cannot start. It leaves no member behind, and its next
// start makes it a controller.
func TestFailedJoinLeavesNoMember(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	first := start(t, testConfig(t, testDir(t), "--redis", "none"), Options{})
	cfg := testConfig(t, testDir(t), "--redis", "none", "--join", first.cfg.Listen, "--token", token(t, first, 0))
	taken, err := net.Listen("tcp", listen.PortAfter(cfg.Listen, 2))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	if s, err := Start(t.Context(), cfg, Options{Log: testLog(t)}); err == nil {
		mustStop(t, s)
		t.Fatal("started on a port that is taken")
	}
	if members := etcdMembers(t, first); len(members) != 1 {
		t.Fatalf("members after the failed join: %+v", members)
	}
	taken.Close()
	second := start(t, cfg, Options{})
	if members := etcdMembers(t, first); len(members) != 2 || !second.membership.Controls() {
		t.Fatalf("members after the second start: %+v", members)
	}
}

// A controller loses its data directory, and joins with a new token at its old address and with its old disk.
func TestReinstalledControllerJoins(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	first, disk := start(t, testConfig(t, testDir(t), "--host", "a", "--disk", testDir(t)), Options{}), testDir(t)
	joinHost(t, first, "b", "controller,node")
	install := func(args ...string) *Server {
		args = append(args, "--host", "c", "--disk", disk, "--join", first.cfg.Listen, "--token", token(t, first, 0))
		s := start(t, testConfig(t, testDir(t), args...), Options{})
		eventually(t, "three voters", func() bool {
			voters, err := first.membership.Voters(t.Context())
			return err == nil && len(voters) == 3 && slices.Contains(voters, s.session().Process().Member)
		})
		return s
	}
	old := install()
	mustStop(t, old)
	eventually(t, "it is down", func() bool { return len(first.cat.State().Processes) == 2 })
	install("--listen", old.cfg.Listen)
	awaitHealthy(t, first)
	is(t, 3)(len(first.cat.State().Nodes), nil)
}
