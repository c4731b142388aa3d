package cli

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// unclaimedServer keeps its last request about unclaimed segments.
type unclaimedServer struct {
	fakeServer
	asked atomic.Value
}

func (s *unclaimedServer) AdoptSegments(_ context.Context, r *atollv1.AdoptSegmentsRequest) (*atollv1.Volume, error) {
	s.asked.Store(fmt.Sprint(r.Id, " ", r.Name, " ", r.Kind, " ", r.SizeBytes))
	return &atollv1.Volume{Name: r.Name}, nil
}

func (s *unclaimedServer) DiscardSegments(_ context.Context, r *atollv1.DiscardSegmentsRequest) (*atollv1.DiscardSegmentsResponse, error) {
	s.asked.Store(r.Id)
	return &atollv1.DiscardSegmentsResponse{Bytes: 3 << 20}, nil
}

func TestAdoptAndDiscard(t *testing.T) {
	s := &unclaimedServer{}
	serveFake(t, s)
	for _, c := range []struct {
		flags      string
		code       int
		asked, out string
	}{
		{"--adopt 1a --as disk --kind volume --size 1M", 0, "1a disk volume 1048576", "adopted disk\n"},
		{"--discard 1a --yes", 0, "1a", "deleted 3 MiB of unclaimed segments\n"},
		{"--discard 1a", 2, "", ""},
		{"--discard 1a --adopt 1a --yes", 2, "", ""},
		{"--discard 1a --yes disk", 2, "", ""},
		{"--adopt 1a --size big", 2, "", ""},
		{"--as disk", 2, "", ""},
	} {
		s.asked.Store("")
		var stdout, stderr strings.Builder
		app := &App{App: client.App{In: strings.NewReader(""), Out: &stdout, Err: &stderr}}
		root := New(app, "test")
		root.AddCommand(app.CheckCommand(nil))
		code := Run(t.Context(), app, root, strings.Fields("check "+c.flags))
		out, text := stdout.String(), stderr.String()
		if code != c.code || out != c.out || s.asked.Load() != c.asked {
			t.Errorf("%s: exit code %d, asked %q:\n%s%s", c.flags, code, s.asked.Load(), out, text)
		}
	}
}
