package guest_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
)

// server is the program under test: a whole cluster in one process.
type server struct {
	t       *testing.T
	l       *lab
	dir     string
	api     string
	nbd     string   // on TCP
	args    []string // These flags follow the others, and override them.
	process *rig.Process
	log     tail
	started time.Duration
}

// newServer describes a server with a directory and ports of its own.
func newServer(t *testing.T, l *lab) *server {
	t.Helper()
	dir, err := os.MkdirTemp("", "ag-") // short: paths of sockets are limited
	if err != nil {
		t.Fatal(err)
	}
	s := &server{t: t, l: l, dir: dir, api: freeAddr(t), nbd: freeAddr(t)}
	t.Cleanup(func() {
		s.kill()
		if t.Failed() {
			t.Logf("log of the server:\n%s", s.log.String())
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	return s
}

func freeAddr(t *testing.T) string {
	t.Helper()
	port, err := hosttest.Ports(3)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", port)
}

func (s *server) data() string   { return filepath.Join(s.dir, "d") }
func (s *server) socket() string { return filepath.Join(s.data(), "api.sock") }

// uri is the address of a volume on the server's Unix socket.
func (s *server) uri(volume string) string {
	return "nbd+unix:///" + volume + "?socket=" + filepath.Join(s.data(), "nbd.sock")
}

// start runs the server and returns when it is ready.
func (s *server) start() {
	s.t.Helper()
	s.launch()()
}

// launch runs the server, and returns a function that waits until it is ready.
func (s *server) launch() (wait func()) {
	cmd := exec.Command(s.l.binary, "server", "--data", s.data(), "--listen", s.api, "--nbd", s.nbd, "--log-level", "warn", "--spare", "1")
	cmd.Args = rig.Override(append(cmd.Args, s.args...))
	cmd.Env = append(os.Environ(), "XDG_RUNTIME_DIR="+s.dir)
	cmd.Stdout, cmd.Stderr = &s.log, &s.log
	begin, launched := time.Now(), make(chan error, 1)
	go func() {
		process, err := rig.Launch(context.Background(), cmd, filepath.Join(s.dir, "notify"))
		s.process, s.started = process, time.Since(begin)
		launched <- err
	}()
	return func() {
		s.t.Helper()
		if err := <-launched; err != nil {
			s.t.Fatal(err)
		}
	}
}

// cut ends the server as a power cut would.
func (s *server) cut() { s.process.Signal(syscall.SIGKILL) }

// kill ends the server and waits for it.
func (s *server) kill() {
	if s.process != nil {
		s.process.Kill()
	}
}

// command returns a command of the program that talks to the server.
func (s *server) command(args ...string) *exec.Cmd {
	return exec.Command(s.l.binary, append(args, "--server", "unix:"+s.socket())...)
}

// atoll runs a command of the program that must succeed.
func (s *server) atoll(args ...string) string {
	s.t.Helper()
	out, err := s.command(args...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("atoll %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// create makes a volume.
func (s *server) create(name string, size int64, flags ...string) {
	s.t.Helper()
	s.atoll(append([]string{"volume", "create", name, fmt.Sprintf("%dM", size>>20)}, flags...)...)
}

// mapped is how many bytes of a volume are not holes.
func (s *server) mapped(volume string) int64 {
	s.t.Helper()
	var v struct{ MappedBytes int64 }
	if err := json.Unmarshal([]byte(s.atoll("volume", "info", volume, "-o", "json")), &v); err != nil {
		s.t.Fatal(err)
	}
	return v.MappedBytes
}
