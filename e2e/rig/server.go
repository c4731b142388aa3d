package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Server is a process of the program on a host of its own.
type Server struct {
	*Host
	Dir     string   // Dir is the working directory.
	Data    string   // Data is the data directory.
	Args    []string // Args are further flags of "atoll server".
	Env     []string // Env has further variables for the server.
	joining []string // arguments of the first start
	log     *logFile

	mu     sync.Mutex // guards the fields below
	cmd    *exec.Cmd
	done   chan struct{} // closed when the process ended
	wait   error
	ending bool  // the process was told to end
	exit   error // the first end that nobody asked for
}

const (
	apiPort   = "7400"
	startTime = 3 * time.Minute
)

// AddServer makes a host with a server, which does not run yet.
func (w *World) AddServer(name string) (*Server, error) {
	h, err := w.AddHost(name)
	if err != nil {
		return nil, err
	}
	s := &Server{Host: h, Dir: w.Path(name), Data: w.Path(name, "d"), log: &logFile{}}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("make server %s: %w", name, err)
	}
	s.log.f, err = os.Create(filepath.Join(cmp.Or(os.Getenv("CHAOS_LOGS"), s.Dir), name+".log"))
	if err != nil {
		return nil, fmt.Errorf("make server %s: %w", name, err)
	}
	return s, nil
}

// Join starts the server for the first time, in the cluster of member.
func (s *Server) Join(ctx context.Context, member *Server) error {
	token, err := member.Atoll(ctx, "token", "create", "-q")
	if err != nil {
		return err
	}
	s.joining = []string{"--join", member.API(), "--token", strings.TrimSpace(token)}
	defer func() { s.joining = nil }()
	return s.Start(ctx)
}

// API returns where the server's API listens.
func (s *Server) API() string { return net.JoinHostPort(s.Addr, apiPort) }

// Environ is the environment of the program: none of the user's.
func (s *Server) Environ(extra ...string) []string {
	return append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.Dir, "XDG_RUNTIME_DIR=" + s.Dir, "TMPDIR=" + s.World.Dir, "LC_ALL=C"}, extra...)
}

// Start starts the process and returns when it says that it is ready.
func (s *Server) Start(ctx context.Context) error {
	if err := AwaitReady(ctx, filepath.Join(s.Dir, "notify"), s.Spawn); err != nil {
		return fmt.Errorf("start server %s: %w\n%s", s.Name, errors.Join(err, s.ended()), s.Tail(30))
	}
	return nil
}

// Spawn starts the process and does not wait.
func (s *Server) Spawn(env ...string) (<-chan struct{}, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd != nil {
		return nil, errors.New("it runs already")
	}
	level := cmp.Or(os.Getenv("CHAOS_LOG_LEVEL"), "info")
	args := []string{"server", "--data", s.Data, "--host", s.Name, "--listen", s.API(), "--log-level", level}
	cmd := exec.Command(s.World.Program, Override(slices.Concat(args, s.Args, s.joining))...)
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.Dir = s.Environ(append(env, s.Env...)...), s.log, s.log, s.Dir
	if err := s.Within(cmd.Start); err != nil {
		return nil, err
	}
	done := make(chan struct{})
	s.cmd, s.done, s.wait, s.ending = cmd, done, nil, false
	go func() {
		err := cmd.Wait()
		s.mu.Lock()
		s.wait, s.cmd = err, nil
		s.noteExit(err)
		s.mu.Unlock()
		close(done)
	}()
	return done, nil
}

// Running reports whether the process is there.
func (s *Server) Running() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cmd != nil
}

// Pid returns the ID of the process, or 0 while there is none.
func (s *Server) Pid() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd == nil {
		return 0
	}
	return s.cmd.Process.Pid
}

// ended reports how the process ended, nil while it runs.
func (s *Server) ended() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd == nil && s.wait != nil {
		return fmt.Errorf("it ended: %w", s.wait)
	}
	return nil
}

// Signal sends a signal to the process, if it is there.
func (s *Server) Signal(sig syscall.Signal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cmd != nil {
		s.ending = s.ending || sig != syscall.SIGSTOP && sig != syscall.SIGCONT
		_ = s.cmd.Process.Signal(sig)
	}
}

// Kill ends the process as a crash would and waits for its end.
func (s *Server) Kill() { s.End(syscall.SIGKILL, time.Minute) }

// Stop ends the process cleanly; an error if it does not, or says that it could
// not.
func (s *Server) Stop() error {
	if !s.Running() {
		return nil
	}
	if !s.End(syscall.SIGTERM, 60*time.Second) {
		s.End(syscall.SIGQUIT, 5*time.Second)
		s.Kill()
		return fmt.Errorf("stop server %s: it does not end\n%s", s.Name, s.Tail(300))
	}
	if err := s.ended(); err != nil {
		return fmt.Errorf("stop server %s: %w\n%s", s.Name, err, s.Tail(30))
	}
	return nil
}

// End sends a signal and waits for the end; false if it takes too long.
func (s *Server) End(sig syscall.Signal, limit time.Duration) bool {
	s.mu.Lock()
	done := s.done
	running := s.cmd != nil
	s.mu.Unlock()
	if !running {
		return true
	}
	s.Signal(sig)
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}

// Tail returns the last lines of the process's log.
func (s *Server) Tail(lines int) string { return s.log.tail(lines) }
