package cli

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/apitest"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m)
}

// fakeParts is all that the transport needs.
type fakeParts interface {
	apitest.Handlers
	api.Logins
	api.Rights
	api.Auditor
	api.Monitor
	Healthy() error
}

// withFake returns o with f for every part.
func withFake(f fakeParts, o api.Options) api.Options {
	o.Services = api.Services{
		Cluster: f, Members: f, Hosts: f, Volumes: f, Versions: f, Names: f, Trash: f, Mirrors: f, Users: f, Tasks: f, Remotes: f, Mounts: f, Insight: f, Keys: f, S3: f,
	}
	o.Logins, o.Rights, o.Auditor, o.Monitor, o.Healthy = f, f, f, f, f.Healthy
	return o
}

// fakeServer is a server's API without a server.
type fakeServer struct {
	fakeParts // what is not needed panics
	volumes   []*atollv1.Volume
	check     *atollv1.CheckVolumeResponse
	wait      chan struct{} // holds answers back
}

func (f *fakeServer) Healthy() error { return nil }

func (*fakeServer) HasQuorum() bool { return true }

func (*fakeServer) Problems(context.Context) (string, []*atollv1.Problem) { return "healthy", nil }

func (f *fakeServer) Noted(context.Context, api.Call) {}

func (f *fakeServer) ListVolumes(ctx context.Context, _ *atollv1.ListVolumesRequest) (*atollv1.ListVolumesResponse, error) {
	if f.wait != nil {
		select {
		case <-f.wait:
		case <-ctx.Done():
		}
	}
	return &atollv1.ListVolumesResponse{Volumes: f.volumes}, nil
}

func (f *fakeServer) CountMedia(context.Context, *atollv1.CountMediaRequest) (*atollv1.CountMediaResponse, error) {
	out := &atollv1.CountMediaResponse{}
	for _, v := range f.volumes {
		out.Volumes = append(out.Volumes, &atollv1.Volume{Id: v.Id, MappedBytes: new(int64), Versions: new(int32)})
	}
	return out, nil
}

func (f *fakeServer) GetVolume(_ context.Context, r *atollv1.GetVolumeRequest) (*atollv1.Volume, error) {
	for _, v := range f.volumes {
		if v.Name == r.Name {
			return v, nil
		}
	}
	return nil, fmt.Errorf("volume %q: %w", r.Name, atoll.ErrNotExist)
}

func (f *fakeServer) CreateVolume(_ context.Context, r *atollv1.CreateVolumeRequest) (*atollv1.Volume, error) {
	return &atollv1.Volume{Name: r.Name, SizeBytes: r.SizeBytes, Replicas: max(1, r.Replicas), Urls: []string{"nbd+unix:///" + r.Name + "?socket=/x/nbd.sock"}}, nil
}

func (f *fakeServer) DeleteVolume(ctx context.Context, r *atollv1.DeleteVolumeRequest) (*atollv1.DeleteVolumeResponse, error) {
	if _, err := f.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: r.Name}); err != nil {
		return nil, err
	}
	return &atollv1.DeleteVolumeResponse{Bytes: 5 << 20}, nil
}

func (f *fakeServer) CheckVolume(context.Context, *atollv1.CheckVolumeRequest) (*atollv1.CheckVolumeResponse, error) {
	return f.check, nil
}

func (f *fakeServer) SetNode(_ context.Context, r *atollv1.SetNodeRequest) (*atollv1.Node, error) {
	return &atollv1.Node{Id: r.Id, State: r.State, Heir: r.Heir}, nil
}

func (f *fakeServer) ListNodes(context.Context, *atollv1.ListNodesRequest) (*atollv1.ListNodesResponse, error) {
	return &atollv1.ListNodesResponse{Nodes: []*atollv1.Node{
		{Id: 2, Condition: "down", Address: "10.0.0.2:7401", TotalBytes: 1 << 40, FreeBytes: 1 << 39, Segments: 12345, Errors: 77},
		{Id: 1, Up: true, Condition: "read-only", Directory: "/mnt/a", TotalBytes: 1 << 40, FreeBytes: 1 << 40, AppendP99: durationpb.New(1234567 * time.Nanosecond)},
	}}, nil
}

func (f *fakeServer) GetStatus(context.Context, *atollv1.GetStatusRequest) (*atollv1.GetStatusResponse, error) {
	return &atollv1.GetStatusResponse{
		ClusterId: strings.Repeat("ab", 16), Health: "degraded", Causes: []*atollv1.Problem{{Text: "node 2 (b) is down"}}, Version: "v1", NodesUp: 1, NodesTotal: 2, Volumes: 1,
		Durability: "nothing is lost", Availability: "all media work",
		RawTotalBytes: 30 << 30, RawFreeBytes: 15 << 30, UsableTotalBytes: 10 << 30, UsableFreeBytes: 5 << 30,
		Processes: []*atollv1.Process{{Host: "host-a", Pid: 4711, Roles: []string{"controller", "node", "gateway"}, Api: "127.0.0.1:7400", Nbd: "127.0.0.1:10809", Started: timestamppb.Now(), Answering: true}},
		Now:       timestamppb.Now(),
	}, nil
}

func (f *fakeServer) GetConfig(context.Context, *atollv1.GetConfigRequest) (*atollv1.GetConfigResponse, error) {
	return &atollv1.GetConfigResponse{Settings: []*atollv1.Setting{{Key: "memory", Value: "1G", Origin: "default"}}}, nil
}

// serveFake serves f on a Unix socket, which it makes the default server.
func serveFake(t *testing.T, f fakeParts) {
	t.Helper()
	dir, err := os.MkdirTemp("", "cli-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	_, unix := api.NewHandlers(withFake(f, api.Options{}))
	l, err := net.Listen("unix", filepath.Join(dir, "api.sock"))
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: unix}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = srv.Serve(l)
	}()
	t.Cleanup(func() {
		_ = srv.Close()
		<-done
	})
	t.Setenv("ATOLL_SERVER", "unix:"+filepath.Join(dir, "api.sock"))
}

// RBDCommand is set by frontends_test.go.
var RBDCommand func(*App) *cobra.Command

// run runs a command line and returns its exit code and what it printed.
func run(t *testing.T, args ...string) (code int, out, err string) {
	t.Helper()
	return runApp(t, &App{completeTime: time.Minute}, args...)
}

// runApp is run with the options of app.
func runApp(t *testing.T, app *App, args ...string) (code int, out, err string) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	app.App = client.App{In: strings.NewReader(""), Out: &stdout, Err: &stderr}
	root := New(app, "test")
	root.AddCommand(RBDCommand(app))
	code = Run(t.Context(), app, root, args)
	return code, stdout.String(), stderr.String()
}
