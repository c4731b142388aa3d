package cli

import (
	"bytes"
	"context"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// interruptedVolumes lets the user interrupt the check of "b".
type interruptedVolumes struct {
	atollv1connect.VolumeServiceClient
	interrupt func()
}

func (v interruptedVolumes) CheckVolume(ctx context.Context, r *atollv1.CheckVolumeRequest) (*atollv1.CheckVolumeResponse, error) {
	if r.Name == "b" {
		progress.From(ctx).Relay(progress.Report{Step: "verifying replicas", Unit: progress.Segments, Done: 3, Total: 40, Problems: []string{"segment 2"}})
		v.interrupt()
	}
	return &atollv1.CheckVolumeResponse{}, ctx.Err()
}

func TestInterruptedCheckSaysHowFar(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var out bytes.Buffer
	a := &App{App: client.App{Out: &out, Err: &out, Output: "table"}}
	s := &checkSum{a: a}
	err := s.end(s.online(ctx, &api.Client{Volumes: interruptedVolumes{interrupt: interrupt}}, []string{"a", "b", "c"}))
	a.PrintError(nil, err)
	const want = `consistent  a: 0 blocks mapped
damaged     b: segment 2
checked 1 of 3 media
interrupted while verifying replicas: 3 of 40 segments
`
	if out.String() != want || client.ExitCode(err) != client.ExitInterrupted {
		t.Errorf("exit code %d:\n%s", client.ExitCode(err), &out)
	}
}
