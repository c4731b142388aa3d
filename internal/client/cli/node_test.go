package cli

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// drainingServer has a node that is drained when it is listed for the second time.
type drainingServer struct {
	fakeServer
	listed atomic.Bool
}

func (s *drainingServer) ListNodes(context.Context, *atollv1.ListNodesRequest) (*atollv1.ListNodesResponse, error) {
	if s.listed.Swap(true) {
		return &atollv1.ListNodesResponse{Nodes: []*atollv1.Node{{Id: 1, State: "draining"}}}, nil
	}
	return &atollv1.ListNodesResponse{Nodes: []*atollv1.Node{{Id: 1, State: "draining", Copysets: 3}, {Id: 2, CopyBytes: 8 << 20, CopyRate: 1 << 20}}}, nil
}

func TestDrainProgress(t *testing.T) {
	tiertest.Standard(t)
	serveFake(t, &drainingServer{})
	const want = "node 1: draining, 8 MiB to copy, 1 MiB/s, 8s\nnode 1 is drained\n"
	if code, _, text := run(t, "node", "drain", "1", "--wait"); code != 0 || !strings.HasSuffix(text, want) {
		t.Errorf("exit code %d:\n%s", code, text)
	}
}

// twoHostsServer has a disk of its own, and knows one of another host.
type twoHostsServer struct{ fakeServer }

func (*twoHostsServer) ListNodes(context.Context, *atollv1.ListNodesRequest) (*atollv1.ListNodesResponse, error) {
	return &atollv1.ListNodesResponse{Nodes: []*atollv1.Node{
		{Id: 1, Condition: "up", Host: "h1", Path: "/mnt/a", Directory: "/mnt/a"},
		{Id: 2, Condition: "up", Host: "h2", Address: "10.0.0.2:7401", Directory: "/mnt/b"},
	}}, nil
}

func TestDisksAreNamedByHostAndDirectory(t *testing.T) {
	serveFake(t, &twoHostsServer{})
	for args, text := range map[string]string{"node ls": "  h2    /mnt/b\n", "node info 2": " /mnt/b\n"} {
		if _, out, _ := run(t, strings.Fields(args)...); !strings.Contains(out, text) {
			t.Errorf("%s does not print %q:\n%s", args, text, out)
		}
	}
}

// lossyServer has a node without which two media lose data.
type lossyServer struct {
	fakeServer
	removed atomic.Bool
}

func (s *lossyServer) ListLosses(context.Context, *atollv1.ListLossesRequest) (*atollv1.ListLossesResponse, error) {
	return &atollv1.ListLossesResponse{Losses: []*atollv1.Loss{
		{Name: "a", Kind: "volume", State: "live", Extent: "part", Bytes: 8 << 20}, {Name: "b", Kind: "fs", State: "trashed", Extent: "all"},
	}}, nil
}

func (s *lossyServer) SetNode(_ context.Context, r *atollv1.SetNodeRequest) (*atollv1.Node, error) {
	s.removed.Store(r.Lost)
	return &atollv1.Node{Id: r.Id}, nil
}

func TestRemoveLostNodeAsks(t *testing.T) {
	s := &lossyServer{}
	serveFake(t, s)
	const want = "KIND    LOSES        NAME\nvolume  about 8 MiB  a\nfs      everything   b (in the trash)\n"
	for _, c := range []struct {
		flags   string
		code    int
		removes bool
	}{{"-n", 0, false}, {"--lost", 2, false}, {"--lost -y -n", 0, false}, {"--lost -y", 0, true}} {
		code, out, text := run(t, strings.Fields("node remove 3 "+c.flags)...)
		if code != c.code || out != want || s.removed.Load() != c.removes {
			t.Errorf("%s: exit code %d, removed %v:\n%s%s", c.flags, code, s.removed.Load(), out, text)
		}
	}
}

// deadlineServer notes whether a removal may go without progress for more than a minute.
type deadlineServer struct {
	fakeServer
	long atomic.Bool
}

func (s *deadlineServer) SetNode(ctx context.Context, r *atollv1.SetNodeRequest) (*atollv1.Node, error) {
	s.long.Store(progress.Timeout(ctx) > time.Minute)
	return &atollv1.Node{Id: r.Id}, nil
}

func TestRemovalWaitsForLossSearch(t *testing.T) {
	s := &deadlineServer{}
	serveFake(t, s)
	for flags, long := range map[string]bool{"": true, "--timeout 1m": false} {
		if code, _, text := run(t, strings.Fields("node remove 3 "+flags)...); code != 0 || s.long.Load() != long {
			t.Errorf("%q: exit code %d, long deadline %v: %s", flags, code, s.long.Load(), text)
		}
	}
}
