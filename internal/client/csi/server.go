package csi

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

const (
	// stopGrace is how long running calls may go on when the driver stops.
	stopGrace = 10 * time.Second
	// maxSocketPath is the longest path of a Unix socket on Linux.
	maxSocketPath = 107
)

// Options configure a Server.
type Options struct {
	Endpoint   string // Endpoint is the socket's path, with or without unix://.
	Cluster    *driver.Cluster
	Controller bool            // Controller enables the Controller, GroupController and SnapshotMetadata services.
	Node       spec.NodeServer // Node is nil to run without the Node service.
	// RegistrationDir, if set, is kubelet's directory of plugins to register.
	RegistrationDir string
	// KubeletEndpoint is Endpoint as kubelet sees it; empty if it is the same.
	KubeletEndpoint string
	// LostAfter is how long DeleteVolume waits for a disconnected node before it fences it; 0 is 20 s.
	LostAfter   time.Duration
	CallTimeout time.Duration
	Version     string
	Log         *slog.Logger
}

// Server is a running driver.
type Server struct {
	servers []*grpc.Server
	failed  chan error
}

// Start listens and serves. It does not contact the cluster, which may start later.
func Start(o Options) (*Server, error) {
	calls := interceptor{timeout: o.CallTimeout, log: o.Log}
	services := grpc.NewServer(grpc.UnaryInterceptor(calls.unary), grpc.StreamInterceptor(calls.stream), grpc.WaitForHandlers(true))
	spec.RegisterIdentityServer(services, &identity{version: o.Version})
	if o.Controller {
		c := &controller{cluster: o.Cluster, api: o.Cluster.API, lostAfter: cmp.Or(o.LostAfter, defaultLostAfter)}
		spec.RegisterControllerServer(services, c)
		spec.RegisterGroupControllerServer(services, c)
		spec.RegisterSnapshotMetadataServer(services, c)
	}
	if o.Node != nil {
		spec.RegisterNodeServer(services, o.Node)
	}
	s := &Server{failed: make(chan error, 1)}
	if err := s.serve(services, socketPath(o.Endpoint)); err != nil {
		return nil, err
	}
	if o.RegistrationDir != "" { // Register last, because kubelet calls the endpoint immediately.
		if err := s.register(o); err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// Failed delivers the reason if the driver cannot go on.
func (s *Server) Failed() <-chan error { return s.failed }

func (s *Server) fail(err error) {
	select {
	case s.failed <- err:
	default:
	}
}

// Close removes the sockets and waits for the running calls, which it cancels after stopGrace.
func (s *Server) Close() {
	for _, server := range s.servers {
		late := time.AfterFunc(stopGrace, server.Stop)
		server.GracefulStop()
		late.Stop()
	}
}

func (s *Server) serve(server *grpc.Server, path string) error {
	listener, err := listen(path)
	if err != nil {
		return fmt.Errorf("listen on %s: %w", path, err)
	}
	s.servers = append(s.servers, server)
	go func() {
		if err := server.Serve(listener); err != nil {
			s.fail(fmt.Errorf("serve %s: %w", path, err))
		}
	}()
	return nil
}

func socketPath(endpoint string) string {
	return strings.TrimPrefix(strings.TrimPrefix(endpoint, "unix://"), "unix:")
}

// listen makes a socket for this user and group. It replaces only a socket on which nobody listens.
func listen(path string) (net.Listener, error) {
	if !filepath.IsAbs(path) || len(path) > maxSocketPath {
		return nil, fmt.Errorf("want the absolute path of a Unix socket, at most %d bytes long: %w", maxSocketPath, atoll.ErrInvalid)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return nil, err
	}
	if info, err := os.Lstat(path); err == nil {
		if info.Mode().Type() != fs.ModeSocket {
			return nil, fmt.Errorf("a file that is not a socket %w", atoll.ErrExist)
		}
		conn, err := net.DialTimeout("unix", path, 5*time.Second)
		if err == nil {
			return nil, errors.Join(fmt.Errorf("another process listens there: %w", atoll.ErrBusy), conn.Close())
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return nil, err
		}
		if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	listener, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o660); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}
