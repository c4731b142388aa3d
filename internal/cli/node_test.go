package cli

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/tiertest"
)

// drainingServer has a node that is drained when it is listed for the second time.
type drainingServer struct {
	fakeServer
	listed atomic.Bool
}

func (s *drainingServer) Nodes(context.Context) ([]*atollv1.Node, error) {
	if s.listed.Swap(true) {
		return []*atollv1.Node{{Id: 1, State: "draining"}}, nil
	}
	return []*atollv1.Node{{Id: 1, State: "draining", Copysets: 3}, {Id: 2, CopyBytes: 8 << 20, CopyRate: 1 << 20}}, nil
}

func TestDrainProgress(t *testing.T) {
	tiertest.Standard(t)
	serveFake(t, &drainingServer{})
	const want = "node 1: draining, 8 MiB to copy, 1 MiB/s, 8s\nnode 1 is drained\n"
	if code, _, text := run(t, "node", "drain", "1", "--wait"); code != 0 || !strings.HasSuffix(text, want) {
		t.Errorf("exit code %d:\n%s", code, text)
	}
}
