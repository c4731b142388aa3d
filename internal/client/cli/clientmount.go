//go:build linux

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// On a machine without a server a process of this program serves a mount: it carries the
// kernel's requests to a server elsewhere, and the answers back.

// redial is the time between tries to reach a server that was lost.
const redial = 2 * time.Second

// clientMount starts the process and waits until the file system is there.
func (a *App) clientMount(cmd *cobra.Command, what string, req *atollv1.MountRequest) error {
	if err := a.ExportLogin(); err != nil {
		return err
	}
	args := []string{"mount", "--foreground", "--quiet", "-o", "json", "--timeout", a.Timeout.String(), "--flags", req.Flags}
	if req.ReadOnly {
		args = append(args, "--read-only")
	}
	for flag, file := range map[string]string{"--token-file": a.TokenFile, "--ca-file": a.CAFile} {
		if file != "" && (flag != "--token-file" || client.TakesToken(a.Server)) {
			path, err := filepath.Abs(textfile.ExpandHome(file))
			if err != nil {
				return err
			}
			args = append(args, flag, path)
		}
	}
	if a.Server != "" {
		args = append(args, "--server", a.Server)
	}
	args = append(args, "--", what, req.Dir)
	var m atollv1.MountInfo
	if err := startHelper(args, clientLog(req.Dir), &m); err != nil {
		return fmt.Errorf("mount %s: %w", what, err)
	}
	return a.Show(&m, func() {
		if !a.Quiet {
			fmt.Fprintf(a.Out, "%s on %s\n", what, m.Dir)
		}
	})
}

// clientLog is what the process of a mount says. It stays only after an error.
func clientLog(dir string) string {
	return filepath.Join(AttachDir(), "mount"+strings.ReplaceAll(dir, "/", "%")+".log")
}

// mountRelay is the process that carries the requests of one mount to a server.
type mountRelay struct {
	*client.App
	req *atollv1.MountRequest

	// forNode is set for a mount of the CSI driver, whose programs wait for a server for nodeTimeout.
	forNode     bool
	nodeTimeout time.Duration
}

// serveMount makes this process the relay of a mount.
func (a *App) serveMount(ctx context.Context, req *atollv1.MountRequest) error {
	return (&mountRelay{App: &a.App, req: req}).run(ctx)
}

// run keeps the mount there until somebody unmounts it, or a signal comes. While the server is away,
// programs wait or get errors, and do not write to the directory below.
func (r *mountRelay) run(ctx context.Context) error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	defer signal.Stop(signals)
	ctx = context.WithoutCancel(ctx)
	r.RememberServers()
	var connected atomic.Pointer[fuse.Mount] // It is nil while the mount connects.
	ctx = failover.Resumable(ctx, func() bool {
		m := connected.Load()
		return m == nil || m.Journaled()
	})
	now, err := r.mount(ctx, nil)
	if err != nil {
		return err
	}
	text, err := json.Marshal(&atollv1.MountInfo{Name: r.req.Name, Path: r.req.Path, Dir: r.req.Dir, ReadOnly: r.req.ReadOnly, State: "mounted"})
	if err == nil {
		_, err = fmt.Fprintln(r.Out, string(text))
	}
	if err = errors.Join(err, os.Chdir("/")); err != nil { // so that it keeps no other mount
		return errors.Join(err, now.Abort())
	}
	for {
		connected.Store(now)
		select {
		case <-now.Done():
			return RemoveIfThere(clientLog(r.req.Dir))
		case <-signals:
			if err := now.Unmount(false); err != nil {
				fmt.Fprintln(r.Err, err)
			}
			continue
		case <-now.Lost():
		}
		connected.Store(nil)
		if paused, err := now.Pause(); err == nil {
			resumed, err := r.resume(ctx, paused, signals)
			if err == nil {
				now = resumed
				continue
			}
			if paused.Cut(); errors.Is(err, context.Canceled) {
				return fuse.Clear(r.req.Dir)
			}
			fmt.Fprintln(r.Err, err)
		}
		fmt.Fprintf(r.Err, "%s: lost the connection to the server; retrying\n", time.Now().Format(time.RFC3339))
		if err := now.Cut(); err != nil {
			return err
		}
		var uncovered *fuse.UncoveredError // by this process, and not by somebody's umount
		for now = nil; now == nil; {
			select {
			case <-signals:
				return fuse.Clear(r.req.Dir)
			case <-time.After(redial):
			}
			if name, _ := fuse.Found(r.req.Dir, time.Second); name == "" && uncovered == nil { // unmounted meanwhile
				return RemoveIfThere(clientLog(r.req.Dir))
			}
			if now, err = r.mount(ctx, uncovered); err != nil {
				fmt.Fprintln(r.Err, err)
				errors.As(err, &uncovered)
			}
			if uncovered != nil && errors.Is(err, atoll.ErrNotExist) { // the directory or the file system is gone
				return err
			}
		}
	}
}

// resumeRetry is the time between tries to resume a paused mount.
const resumeRetry = 200 * time.Millisecond

// resume continues a mount that its server has paused. A signal ends it with context.Canceled.
func (r *mountRelay) resume(ctx context.Context, paused *fuse.Paused, signals <-chan os.Signal) (m *fuse.Mount, err error) {
	if r.forNode { // containers would keep a dead mount
		paused.WaitFor(r.nodeTimeout)
	}
	for err = fuse.ErrNotResumable; paused.Resumable(); {
		err = r.Work(ctx, func(ctx context.Context, c *api.Client) error {
			ctx, cancel := context.WithTimeout(ctx, min(r.Timeout, time.Until(paused.Deadline())))
			defer cancel()
			conn, _, err := r.dial(ctx, c)
			if err == nil {
				m, err = paused.Relay(conn, fuse.Options{Name: r.req.Name})
			}
			return err
		})
		retry, denied := resumeRetry, errors.Is(err, atoll.ErrDenied)
		if err == nil || errors.Is(err, fuse.ErrNotResumable) || errors.Is(err, atoll.ErrNotExist) || denied && !r.forNode {
			break
		} else if denied { // the node's new password may be on its way
			retry = redial
		}
		if !r.forNode { // The driver has a timeout of its own.
			paused.OutwaitOutage(err)
		}
		select {
		case <-signals:
			return nil, context.Canceled
		case <-time.After(retry):
		}
	}
	return m, err
}

// dial asks the server to serve a mount. That is one for all users of the machine if root
// makes it with an administrator's credential; otherwise guest is the only user.
func (r *mountRelay) dial(ctx context.Context, c *api.Client) (conn net.Conn, guest *fuse.RemoteUser, err error) {
	address := files.Address(r.req.Name, r.req.Path)
	if r.forNode {
		conn, err = c.Switch(ctx, address, files.NodeMountProtocol)
		return conn, nil, err
	}
	if os.Getuid() == 0 {
		if conn, err = c.Switch(ctx, address, files.MountProtocol); !errors.Is(err, atoll.ErrDenied) {
			return conn, nil, err
		}
	}
	guest = &fuse.RemoteUser{UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
	conn, err = c.Switch(ctx, fmt.Sprintf("%s?uid=%d&gid=%d", address, guest.UID, guest.GID), files.UserMountProtocol)
	return conn, guest, err
}

// mount connects to the server and mounts, in the place of what was cut there.
func (r *mountRelay) mount(ctx context.Context, uncovered *fuse.UncoveredError) (m *fuse.Mount, err error) {
	flags, err := fuse.ParseFlags(r.req.Flags)
	if err != nil {
		return nil, fmt.Errorf("mount %s: %w", r.req.Name, err)
	}
	if fuse.IsExclusive(r.req.Flags) {
		return nil, fmt.Errorf("mount %s: only a server on this machine can make an exclusive mount: %w", r.req.Name, atoll.ErrUnsupported)
	}
	if fuse.IsPaused(r.req.Dir) {
		return nil, api.WithHint(fmt.Errorf("mount on %s: a paused mount is there: %w", r.req.Dir, atoll.ErrExist), "atoll umount "+r.req.Dir)
	}
	if name, served := fuse.Found(r.req.Dir, time.Second); served {
		return nil, api.WithHint(fmt.Errorf("mount on %s: %s is mounted there: %w", r.req.Dir, name, atoll.ErrExist), "atoll umount "+r.req.Dir)
	}
	err = r.Work(ctx, func(ctx context.Context, c *api.Client) error {
		ctx, cancel := context.WithTimeout(ctx, r.Timeout)
		defer cancel()
		conn, guest, err := r.dial(ctx, c)
		if err != nil {
			return err
		}
		readOnly := r.req.ReadOnly || strings.Contains(r.req.Name, "@")
		if name, _ := fuse.Found(r.req.Dir, time.Second); name != "" {
			reexport := flags & fuse.ReexportFlags  // The kernel does not list these.
			flags, readOnly = fuse.Flags(r.req.Dir) // which mount -o remount may have changed
			flags |= reexport
		} else if st, err := os.Stat(r.req.Dir); err != nil || !st.IsDir() {
			return errors.Join(api.WithHint(fmt.Errorf("mount on %s: no such directory: %w", r.req.Dir, atoll.ErrNotExist), "mkdir -p "+r.req.Dir), conn.Close())
		}
		m, err = fuse.Relay(conn, r.req.Dir, fuse.Options{Name: r.req.Name, ReadOnly: readOnly, Flags: flags, RemoteUser: guest, Uncovered: uncovered})
		if err == nil {
			_ = c.Discover(ctx) // After an error, the connection asks again by itself.
		}
		return err
	})
	return m, err
}
