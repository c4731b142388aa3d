package csi

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/attach"
	"github.com/atollstore/atoll/internal/client/csi/driver"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/servertest"
)

const (
	mib      = 1 << 20
	patience = 2 * time.Minute
)

var (
	// All tests share one server, each with a user and a directory of its own.
	serverAddress string
	root          *api.Client
	fixtures      atomic.Int64
)

func TestMain(m *testing.M) {
	os.Exit(servertest.Run(func(s *server.Server) int {
		var err error
		serverAddress = s.APIAddr()
		if root, err = api.NewClient("unix:"+api.DefaultSocket(), api.Credential{}, nil); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer root.Close()
		return m.Run()
	}))
}

// fixture is a driver that reaches the server through a proxy, as a user with a directory.
type fixture struct {
	spec.ControllerClient
	spec.GroupControllerClient
	spec.SnapshotMetadataClient
	t         *testing.T
	ctx       context.Context
	user      string // user also names the user's directory.
	cluster   *driver.Cluster
	lostAfter time.Duration
	// intercept, if set, gets the driver's requests, and passes them to next if it likes.
	intercept atomic.Pointer[func(w http.ResponseWriter, r *http.Request, next http.Handler)]
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, ctx: t.Context(), user: fmt.Sprint("kubernetes", fixtures.Add(1)), lostAfter: time.Nanosecond}
	call(t, root.Users.CreateUser, &atollv1.CreateUserRequest{Name: f.user, Password: "secret", Directory: f.user})
	next := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: strings.TrimPrefix(serverAddress, "http://")})
	next.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if intercept := f.intercept.Load(); intercept != nil {
			(*intercept)(w, r, next)
		} else {
			next.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(proxy.Close)
	client := must(api.NewClient(proxy.URL, api.Credential{User: f.user, Password: "secret"}, nil))(t)
	t.Cleanup(client.Close)
	f.cluster = &driver.Cluster{API: client, Directory: f.user}
	f.start(patience)
	return f
}

// start directs the fixture's calls to a new driver.
func (f *fixture) start(timeout time.Duration) {
	_, conn := startDriver(f.t, Options{Cluster: f.cluster, Controller: true, CallTimeout: timeout, LostAfter: f.lostAfter})
	f.ControllerClient, f.GroupControllerClient, f.SnapshotMetadataClient = spec.NewControllerClient(conn), spec.NewGroupControllerClient(conn), spec.NewSnapshotMetadataClient(conn)
}

// socketDir makes a directory whose path is short enough for sockets.
func socketDir(t *testing.T) string {
	dir := must(os.MkdirTemp("", "csi-"))(t)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func startDriver(t *testing.T, o Options) (*Server, *grpc.ClientConn) {
	if o.Endpoint == "" {
		o.Endpoint = "unix://" + filepath.Join(socketDir(t), "csi.sock")
	}
	o.Log = slog.New(slog.DiscardHandler)
	s := must(Start(o))(t)
	t.Cleanup(s.Close)
	conn := must(Dial(o.Endpoint))(t)
	t.Cleanup(func() { conn.Close() })
	return s, conn
}

// must(f())(t) returns the result of f, and ends the test if f has failed.
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func call[Q, R any](t *testing.T, method func(context.Context, *Q) (*R, error), request *Q) *R {
	t.Helper()
	return must(method(t.Context(), request))(t)
}

// refused(f())(t, code, text) checks that f has failed with that code, and that text in its message.
func refused[T any](_ T, err error) func(*testing.T, codes.Code, string) {
	return func(t *testing.T, code codes.Code, text string) {
		t.Helper()
		if status.Code(err) != code || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %v with %q", err, code, text)
		}
	}
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func mountCapability(mode spec.VolumeCapability_AccessMode_Mode, fsType string) []*spec.VolumeCapability {
	return []*spec.VolumeCapability{{
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: mode},
		AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{FsType: fsType}},
	}}
}

func blockClaim(name string, size int64) *spec.CreateVolumeRequest {
	return &spec.CreateVolumeRequest{Name: name, CapacityRange: &spec.CapacityRange{RequiredBytes: size}, VolumeCapabilities: []*spec.VolumeCapability{{
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
		AccessType: &spec.VolumeCapability_Block{Block: &spec.VolumeCapability_BlockVolume{}},
	}}}
}

func sharedClaim(name string, size int64) *spec.CreateVolumeRequest {
	r := blockClaim(name, size)
	r.VolumeCapabilities = mountCapability(spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, "")
	return r
}

// from gives a claim a source, which is the ID of a snapshot or a volume.
func from(source string, r *spec.CreateVolumeRequest) *spec.CreateVolumeRequest {
	r.VolumeContentSource = &spec.VolumeContentSource{Type: &spec.VolumeContentSource_Volume{Volume: &spec.VolumeContentSource_VolumeSource{VolumeId: source}}}
	if strings.Contains(source, "@") {
		r.VolumeContentSource.Type = &spec.VolumeContentSource_Snapshot{Snapshot: &spec.VolumeContentSource_SnapshotSource{SnapshotId: source}}
	}
	return r
}

// with gives a claim parameters, as KEY=VALUE.
func with(r *spec.CreateVolumeRequest, parameters ...string) *spec.CreateVolumeRequest {
	r.Parameters = map[string]string{}
	for _, p := range parameters {
		key, value, _ := strings.Cut(p, "=")
		r.Parameters[key] = value
	}
	return r
}

func (f *fixture) create(r *spec.CreateVolumeRequest) string {
	f.t.Helper()
	return must(f.CreateVolume(f.ctx, r))(f.t).Volume.VolumeId
}

func (f *fixture) delete(volumes ...string) {
	f.t.Helper()
	for _, id := range volumes {
		must(f.DeleteVolume(f.ctx, &spec.DeleteVolumeRequest{VolumeId: id}))(f.t)
	}
}

func (f *fixture) snapshot(volume, name string) string {
	f.t.Helper()
	return must(f.CreateSnapshot(f.ctx, &spec.CreateSnapshotRequest{SourceVolumeId: volume, Name: name}))(f.t).Snapshot.SnapshotId
}

func (f *fixture) deleteSnapshots(ids ...string) {
	f.t.Helper()
	for _, id := range ids {
		must(f.DeleteSnapshot(f.ctx, &spec.DeleteSnapshotRequest{SnapshotId: id}))(f.t)
	}
}

// medium describes a volume's medium, as an administrator sees it.
func (f *fixture) medium(id string) *atollv1.Volume {
	f.t.Helper()
	name := call(f.t, root.Names.GetEntry, &atollv1.GetEntryRequest{Id: id}).Path
	return call(f.t, root.Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: name, Open: true})
}

// attach opens a volume as a node does.
func (f *fixture) attach(id, host string) *attach.Volume {
	f.t.Helper()
	return must(attach.Open(f.ctx, attach.Options{API: root, Volume: f.medium(id), Host: host, Exclusive: true, Timeout: patience}))(f.t)
}

func (f *fixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// write fills a range of a volume with a byte.
func (f *fixture) write(id string, offset int64, length int, value byte) {
	f.t.Helper()
	v := f.attach(id, "writer")
	f.check(v.WriteAt(f.ctx, bytes.Repeat([]byte{value}, length), offset))
	f.check(v.Close())
}

func (f *fixture) firstByte(id string) byte {
	f.t.Helper()
	v, p := f.attach(id, "reader"), make([]byte, 1)
	f.check(v.ReadAt(f.ctx, p, 0))
	f.check(v.Close())
	return p[0]
}

// checkEmpty checks that the user has no medium, nothing in the trash, and no entry in the index.
func (f *fixture) checkEmpty() {
	f.t.Helper()
	for _, v := range call(f.t, f.cluster.API.Volumes.ListVolumes, &atollv1.ListVolumesRequest{Kind: "all"}).Volumes {
		f.t.Errorf("%s is left", v.Name)
	}
	for _, e := range call(f.t, f.cluster.API.Trash.ListTrash, &atollv1.ListTrashRequest{}).Entries {
		f.t.Errorf("%s is in the trash", e.Path)
	}
	for _, name := range must((&controller{cluster: f.cluster, api: root}).indexed(f.ctx, ""))(f.t) {
		f.t.Errorf("%s is left in the index", name)
	}
}
