package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// Process is a server on this machine's own network. Unlike a Server, it needs neither root nor a World.
type Process struct {
	cmd  *exec.Cmd
	done chan struct{} // done is closed when the process has ended.
	exit error         // exit is then its result.
}

// Start starts cmd and does not wait for it to be ready.
func Start(cmd *exec.Cmd) (*Process, error) {
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &Process{cmd: cmd, done: make(chan struct{})}
	go func() {
		p.exit = cmd.Wait()
		close(p.done)
	}()
	return p, nil
}

// Launch starts cmd, which runs "atoll server", and returns when the server is ready. The server reports that to a
// socket that Launch makes at the path notify. It dies with the calling process, and is killed if Launch fails.
func Launch(ctx context.Context, cmd *exec.Cmd, notify string) (*Process, error) {
	var p *Process
	err := AwaitReady(ctx, notify, func(env ...string) (_ <-chan struct{}, err error) {
		cmd.Env = append(cmd.Environ(), env...)
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if p, err = Start(cmd); err != nil {
			return nil, err
		}
		return p.done, nil
	})
	if err == nil {
		return p, nil
	}
	if p != nil {
		p.Kill()
		err = errors.Join(err, p.exit)
	}
	return nil, fmt.Errorf("start a server: %w", err)
}

// Pid returns the ID of the process.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the process has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Command returns the command that the process was started with.
func (p *Process) Command() *exec.Cmd { return p.cmd }

// Signal sends a signal to the process, if it still runs.
func (p *Process) Signal(sig syscall.Signal) { _ = p.cmd.Process.Signal(sig) }

// Kill ends the process as a crash would, and waits for its end.
func (p *Process) Kill() {
	p.Signal(syscall.SIGKILL)
	<-p.done
}

// Stop fails unless the server exits with status 0 on SIGTERM. After the limit, it has the server print its stacks and end.
func (p *Process) Stop(limit time.Duration) error {
	p.Signal(syscall.SIGTERM)
	select {
	case <-p.done:
		return p.exit
	case <-time.After(limit):
		p.Signal(syscall.SIGQUIT)
		<-p.done
		return fmt.Errorf("the server did not stop within %v: %w", limit, os.ErrDeadlineExceeded)
	}
}

// AwaitReady has spawn start a server with one more variable, and waits until the server says that it is ready,
// in the way that it tells systemd. spawn returns a channel that is closed when the process ends.
func AwaitReady(ctx context.Context, socket string, spawn func(env ...string) (<-chan struct{}, error)) error {
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	_ = os.Remove(socket) // An earlier start may have left it.
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		return err
	}
	done, err := spawn("NOTIFY_SOCKET=" + socket)
	if err != nil {
		return errors.Join(err, l.Close())
	}
	go func() {
		<-done // The server warns if nobody listens when it stops.
		_ = l.Close()
	}()
	defer context.AfterFunc(ctx, func() { _ = l.SetReadDeadline(time.Now()) })()
	buf := make([]byte, 4096)
	for {
		n, err := l.Read(buf)
		if err != nil {
			return fmt.Errorf("not ready: %w", cmp.Or(ctx.Err(), errors.New("the process ended")))
		}
		if strings.Contains(string(buf[:n]), "READY=1") {
			return nil
		}
	}
}
