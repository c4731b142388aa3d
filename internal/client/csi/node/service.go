//go:build linux

package node

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// askTimeout bounds a question to the cluster whose answer a call can do without.
const askTimeout = 5 * time.Second

// Options configure a Service.
type Options struct {
	Cluster *driver.Cluster
	NodeID  string
	// StateDir holds the helpers' program, their credential, and a directory for each staged volume.
	// It has the same path on the host, and outlasts the plugin.
	StateDir string
	// HostPID is a process in whose namespaces and cgroups helpers run. 0 leaves them in the plugin's.
	HostPID int
	// FenceAfter is how long another node's attachment must be disconnected before it is fenced.
	FenceAfter time.Duration
	// IOTimeout is how long the requests of a device or a mount wait for the cluster.
	IOTimeout time.Duration

	// HelperArgs make this program call BeginJob with a further argument, and do that job.
	HelperArgs []string
	// Env is the helpers' environment. Files has more variables, and the contents of the files
	// that they name.
	Env   []string
	Files map[string][]byte

	Log *slog.Logger
}

// Service implements the CSI Node service.
type Service struct {
	spec.UnimplementedNodeServer
	o     Options
	locks driver.Locks
	life  context.Context // Close cancels life.
	stop  context.CancelFunc
	wg    sync.WaitGroup

	mu       sync.Mutex
	probes   map[string]*probe // probes holds the running probes by volume ID.
	freezers map[string]func() // freezers maps a volume ID to a function that stops serveFreezes and waits.
}

// New prepares the state directory, and takes over the volumes that an earlier plugin has staged.
func New(o Options) (*Service, error) {
	if os.Getuid() != 0 {
		return nil, fmt.Errorf("the node service needs root: %w", atoll.ErrDenied)
	}
	if !filepath.IsAbs(o.StateDir) {
		return nil, fmt.Errorf("state directory %q: want an absolute path: %w", o.StateDir, atoll.ErrInvalid)
	}
	if err := os.MkdirAll(filepath.Join(o.StateDir, "volumes"), 0o700); err != nil {
		return nil, fmt.Errorf("make the state directory: %w", err)
	}
	o.StateDir = filepath.Dir(canonical(filepath.Join(o.StateDir, "volumes")))
	s := &Service{o: o, probes: map[string]*probe{}, freezers: map[string]func(){}}
	if err := s.checkHost(); err != nil {
		return nil, err
	}
	if err := s.checkExecutable(); err != nil {
		return nil, err
	}
	if err := s.install(); err != nil {
		return nil, fmt.Errorf("prepare the state directory: %w", err)
	}
	staged, err := os.ReadDir(filepath.Join(o.StateDir, "volumes"))
	if err != nil {
		return nil, fmt.Errorf("list the staged volumes: %w", err)
	}
	s.life, s.stop = context.WithCancel(context.Background())
	for _, entry := range staged {
		if v, err := s.load(entry.Name()); err != nil {
			o.Log.Warn("staged volume not taken over", "volume", entry.Name(), "err", err)
		} else if v != nil && v.Ready && v.helperAlive() {
			s.serveFreezes(v)
		}
	}
	return s, nil
}

// Close thaws what is frozen. Staged volumes stay as they are. Without any, it leaves no credential
// on the node.
func (s *Service) Close() error {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.wg.Wait()
	if staged, err := os.ReadDir(filepath.Join(s.o.StateDir, "volumes")); err != nil || len(staged) > 0 {
		return nil
	}
	return s.uninstall()
}

// NodeGetInfo implements spec.NodeServer.
func (s *Service) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: s.o.NodeID}, nil
}

// NodeGetCapabilities implements spec.NodeServer.
func (s *Service) NodeGetCapabilities(context.Context, *spec.NodeGetCapabilitiesRequest) (*spec.NodeGetCapabilitiesResponse, error) {
	response := &spec.NodeGetCapabilitiesResponse{}
	for _, call := range []spec.NodeServiceCapability_RPC_Type{
		spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		spec.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		spec.NodeServiceCapability_RPC_EXPAND_VOLUME,
		spec.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		spec.NodeServiceCapability_RPC_GET_VOLUME_HEALTH,
		spec.NodeServiceCapability_RPC_GET_STORAGE_HEALTH,
	} {
		response.Capabilities = append(response.Capabilities, &spec.NodeServiceCapability{
			Type: &spec.NodeServiceCapability_Rpc{Rpc: &spec.NodeServiceCapability_RPC{Type: call}},
		})
	}
	return response, nil
}

// exclusively runs work with a volume's lock, and returns no later than ctx ends. Work that is still in a system call
// then keeps the lock, so each kind of work must ensure that it terminates.
func (s *Service) exclusively(ctx context.Context, id string, work func() error) error {
	unlock, err := s.locks.TryLock(id)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { // Close does not wait for this goroutine, which may block in the kernel.
		var err error
		defer func() {
			if p := recover(); p != nil {
				err = status.Errorf(codes.Internal, "internal error: %v", p)
			}
			unlock()
			done <- err
		}()
		err = work()
		s.markNetworkMounts(id)
	}()
	select {
	case err = <-done:
		if err == nil || ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	return fmt.Errorf("volume %s: %w", id, ctx.Err())
}

// requirePath checks a call's volume ID and one of its paths.
func requirePath(id, what, path string) error {
	switch {
	case id == "":
		return driver.Invalid("the volume ID is missing")
	case path == "":
		return driver.Invalid("the %s is missing", what)
	case !filepath.IsAbs(path) || filepath.Clean(path) == "/":
		return driver.Invalid("the %s %q is not an absolute path below the root", what, path)
	}
	return nil
}

// refuse returns FAILED_PRECONDITION.
func refuse(format string, args ...any) error {
	return status.Errorf(codes.FailedPrecondition, format, args...)
}
