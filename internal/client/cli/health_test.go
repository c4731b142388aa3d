package cli

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// kindsServer has one medium of each kind.
type kindsServer struct{ checkServer }

func (*kindsServer) ListVolumes(_ context.Context, r *atollv1.ListVolumesRequest) (*atollv1.ListVolumesResponse, error) {
	return &atollv1.ListVolumesResponse{Volumes: []*atollv1.Volume{{Name: "my-" + r.Kind}}}, nil
}

func TestCheckCoversEveryKind(t *testing.T) {
	serveFake(t, &kindsServer{})
	if code, out, _ := runCheck(t, nil); code != 0 || !strings.Contains(out, "my-fs: ") || !strings.Contains(out, "my-db: ") || !strings.Contains(out, "3 media") {
		t.Errorf("exit code %d:\n%s", code, out)
	}
}

// cutOffServer has no quorum.
type cutOffServer struct{ fakeServer }

func (*cutOffServer) GetStatus(context.Context, *atollv1.GetStatusRequest) (*atollv1.GetStatusResponse, error) {
	servers := []*atollv1.Process{{Host: "h1", Answering: true, Reachable: proto.Bool(true)}, {Host: "h2", Reachable: proto.Bool(false)}, {Host: "h3"}}
	return &atollv1.GetStatusResponse{Health: "critical", Stale: true, ServersTotal: 3, Processes: servers, Causes: []*atollv1.Problem{{
		Severity: "critical", Text: strings.Repeat("no quorum ", 12), Fix: strings.Repeat("word ", 13) + `"atoll cluster restore"`,
	}}}, nil
}

// Without a quorum status prints the problem and its fix, and still exits with 7.
func TestStatusWithoutQuorum(t *testing.T) {
	tiertest.Standard(t)
	serveFake(t, &cutOffServer{})
	code, out, _ := run(t, "status")
	if code != client.ExitUnavailable || !strings.HasPrefix(out, "CRITICAL") || !strings.Contains(out, "\n      \"atoll cluster restore\"\n") || len(tooWide(out)) > 0 {
		t.Errorf("exit code %d:\n%s", code, out)
	}
	for _, text := range []string{"1 of 3 answering now: h1\n", "h1, pid 0, up ", "h2, does not answer", "h3, ran before the quorum was lost"} {
		if !strings.Contains(out, text) {
			t.Errorf("status lacks %q:\n%s", text, out)
		}
	}
}

// degradedServer has lost one of three servers.
type degradedServer struct{ fakeServer }

func (*degradedServer) GetStatus(context.Context, *atollv1.GetStatusRequest) (*atollv1.GetStatusResponse, error) {
	effects := []*atollv1.Problem{{Code: "node-down", Text: "node 3 is down"}, {Code: "controller-down", Text: "its controller is down"}}
	return &atollv1.GetStatusResponse{
		Health: "degraded", Problems: effects, Causes: []*atollv1.Problem{{Code: "server-down", Text: "server h3 is down", Fix: "start it", Consequences: effects}},
		Durability: "nothing is lost", Availability: "all media work", NodesUp: 2, NodesTotal: 3, DefaultReplicas: 3,
		RawTotalBytes: 60 << 30, RawUsedBytes: 30 << 30, RawOtherBytes: 29 << 30, UsableTotalBytes: 20 << 30, UsableFreeBytes: 10 << 30,
	}, nil
}

func (*degradedServer) Diagnose(context.Context, *atollv1.DiagnoseRequest) (*atollv1.DiagnoseResponse, error) {
	return &atollv1.DiagnoseResponse{Findings: []*atollv1.Finding{
		{Level: "warn", Code: "node-down", What: "node 3 is down"}, {Level: "warn", Code: "controller-down", What: "its controller is down"}, {Level: "ok", What: "a disk is fast"},
	}}, nil
}

// Status and doctor print a cause once, with its consequences beneath it, and lists mark the media that it affects.
func TestCausesInCommands(t *testing.T) {
	media := twoVolumes()
	media[0].Health, media[1].Health = "healthy", "degraded"
	serveFake(t, &degradedServer{fakeServer{volumes: media}})
	const cause = " server h3 is down\n    · node 3 is down\n    · its controller is down\n    → start it\n"
	for args, texts := range map[string][]string{
		"status": {"  -" + cause + "data       nothing is lost\nservice    all media work\n",
			"15 GiB free of 30 GiB at 2 of 3 replicas", "1 GiB used by media, 29 GiB by other files"},
		"doctor":    {"\n!" + cause + "✓ a disk is fast\n"},
		"volume ls": {" HEALTH\n", " healthy\n", " degraded\n"},
	} {
		_, out, _ := run(t, strings.Fields(args)...)
		for _, text := range texts {
			if strings.Count(out, text) != 1 {
				t.Errorf("%s does not print %q once:\n%s", args, text, out)
			}
		}
	}
}
