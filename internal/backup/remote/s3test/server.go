// Package s3test starts real S3 servers on loopback for tests and benchmarks, and a proxy that
// injects faults.
package s3test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// Kind names a server's software.
type Kind string

// These are the kinds of server, in the order in which Start prefers them.
const (
	Garage  Kind = "garage"
	RadosGW Kind = "radosgw"
	MinIO   Kind = "minio"
)

// Bucket is the bucket that every server has.
const Bucket = "atoll"

// startTimeout bounds the start of a server.
const startTimeout = 3 * time.Minute

// Server is a running S3 server.
type Server struct {
	Kind Kind
	// Endpoint is http://127.0.0.1:PORT.
	Endpoint                     string
	Region, AccessKey, SecretKey string

	dir     string
	env     []string
	daemons []daemon
	exited  chan struct{} // exited gets a value for each daemon that ends.
}

type daemon struct {
	process *os.Process
	done    chan struct{}
}

// Program returns the path of a program on PATH or where scripts/packages.sh puts it, or "".
func Program(name string) string {
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	cache, _ := os.UserCacheDir()
	path, _ := exec.LookPath(filepath.Join(cache, "atoll", "tools", name, "bin", name))
	return path
}

// Installed returns the kinds that can be started here. ATOLL_STORE restricts them to one.
func Installed() []Kind {
	var kinds []Kind
	for _, k := range []Kind{Garage, RadosGW, MinIO} {
		if only := os.Getenv("ATOLL_STORE"); Program(string(k)) != "" && (only == "" || only == string(k)) {
			kinds = append(kinds, k)
		}
	}
	return kinds
}

// Start runs the first installed server until the test ends, or skips the test.
func Start(t testing.TB) *Server {
	t.Helper()
	kinds := Installed()
	if len(kinds) == 0 {
		t.Skip("no S3 server is installed (garage or radosgw); run make packages")
	}
	return StartKind(t, kinds[0])
}

// StartKind runs a server until the test ends.
func StartKind(t testing.TB, kind Kind) *Server {
	t.Helper()
	s, err := Run(kind, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Stop)
	return s
}

// Run starts a server with its data in an empty directory. The caller stops it.
func Run(kind Kind, dir string) (*Server, error) {
	var err error
	for attempt := range 3 { // Another process may take a port before the server does.
		s := &Server{
			Kind: kind, Region: "us-east-1",
			AccessKey: "GK" + randomHex(12), SecretKey: randomHex(32),
			dir: filepath.Join(dir, fmt.Sprint(attempt)), exited: make(chan struct{}, 8),
		}
		if err = s.start(); err == nil {
			return s, nil
		}
		s.Stop()
		log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
		err = fmt.Errorf("start %s: %w\n%s", kind, err, log[max(0, len(log)-4000):])
		if errors.Is(err, context.DeadlineExceeded) {
			break
		}
	}
	return nil, err
}

func (s *Server) start() error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	ports, err := freePorts(2)
	if err != nil {
		return err
	}
	s.Endpoint = fmt.Sprintf("http://127.0.0.1:%d", ports[0])
	switch s.Kind {
	case Garage:
		err = s.startGarage(ctx, ports)
	case RadosGW:
		err = s.startRadosGW(ctx, ports)
	case MinIO:
		err = s.startMinIO(ctx)
	default:
		err = errors.New("unknown kind of server")
	}
	if err != nil {
		return err
	}
	c := s.Config(nil)
	c.Attempts = 1
	store, err := objstore.Open(c)
	if err != nil {
		return err
	}
	defer store.Close()
	return s.await(ctx, func() error {
		return errors.Join(store.Put(ctx, "ready", []byte("ready")), store.Delete(ctx, "ready"))
	})
}

// Stop kills the server and waits for its end.
func (s *Server) Stop() {
	for _, d := range s.daemons {
		_ = d.process.Kill() // The process may have ended already.
		<-d.done
	}
}

// Address returns the address of a new, empty store.
func (s *Server) Address(testing.TB) string { return s.Endpoint + "/" + Bucket + "/" + randomHex(6) }

// Config returns the configuration of a new, empty store.
func (s *Server) Config(t testing.TB) objstore.Config {
	return objstore.Config{
		Address: s.Address(t), Region: s.Region, Backoff: time.Millisecond,
		Credentials: objstore.Credentials{AccessKey: s.AccessKey, SecretKey: s.SecretKey},
	}
}

// Env returns the credentials as NAME=VALUE, for an environment or as the lines of a file.
func (s *Server) Env() []string {
	return []string{"AWS_ACCESS_KEY_ID=" + s.AccessKey, "AWS_SECRET_ACCESS_KEY=" + s.SecretKey}
}

// command prepares a program that sees nothing of the user's configuration or proxies.
func (s *Server) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, Program(name), args...)
	cmd.Dir = s.dir
	cmd.Env = []string{"HOME=" + s.dir, "TMPDIR=" + s.dir, "PATH=" + os.Getenv("PATH"), "RUST_LOG=warn"}
	cmd.Env = append(cmd.Env, s.env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// run runs a program to its end.
func (s *Server) run(ctx context.Context, name string, args ...string) (string, error) {
	var stderr strings.Builder
	cmd := s.command(ctx, name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, stderr.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// spawn starts a program that runs until Stop.
func (s *Server) spawn(name string, args ...string) error {
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := s.command(context.Background(), name, args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	d := daemon{cmd.Process, make(chan struct{})}
	s.daemons = append(s.daemons, d)
	go func() {
		_ = cmd.Wait() // await reports the exit.
		s.exited <- struct{}{}
		close(d.done)
	}()
	return nil
}

// await repeats try until it succeeds or a daemon ends.
func (s *Server) await(ctx context.Context, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-s.exited:
			return fmt.Errorf("the server has exited: %w", err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (s *Server) writeFile(name, format string, args ...any) error {
	return os.WriteFile(filepath.Join(s.dir, name), fmt.Appendf(nil, format, args...), 0o600)
}

func freePorts(n int) ([]int, error) {
	var ports []int
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports, nil
}

func randomHex(bytes int) string {
	p := make([]byte, bytes)
	_, _ = rand.Read(p) // Read never fails.
	return fmt.Sprintf("%x", p)
}
