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

// serveMount is the process: it keeps the mount there until somebody unmounts it, or a
// signal. While the server is away programs wait or get errors, and do not write to the
// directory below.
func (a *App) serveMount(ctx context.Context, req *atollv1.MountRequest) error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	defer signal.Stop(signals)
	ctx = context.WithoutCancel(ctx)
	a.RememberServers()
	var connected atomic.Pointer[fuse.Mount] // It is nil while the mount connects.
	ctx = failover.Resumable(ctx, func() bool {
		m := connected.Load()
		return m == nil || m.Journaled()
	})
	now, err := a.relay(ctx, req, nil)
	if err != nil {
		return err
	}
	text, err := json.Marshal(&atollv1.MountInfo{Name: req.Name, Path: req.Path, Dir: req.Dir, ReadOnly: req.ReadOnly, State: "mounted"})
	if err == nil {
		_, err = fmt.Fprintln(a.Out, string(text))
	}
	if err = errors.Join(err, os.Chdir("/")); err != nil { // so that it keeps no other mount
		return errors.Join(err, now.Abort())
	}
	for {
		connected.Store(now)
		select {
		case <-now.Done():
			return RemoveIfThere(clientLog(req.Dir))
		case <-signals:
			if err := now.Unmount(false); err != nil {
				fmt.Fprintln(a.Err, err)
			}
			continue
		case <-now.Lost():
		}
		connected.Store(nil)
		if paused, err := now.Pause(); err == nil {
			resumed, err := a.resumeMount(ctx, req, paused, signals)
			if err == nil {
				now = resumed
				continue
			}
			if paused.Cut(); errors.Is(err, context.Canceled) {
				return fuse.Clear(req.Dir)
			}
			fmt.Fprintln(a.Err, err)
		}
		fmt.Fprintf(a.Err, "%s: lost the connection to the server; retrying\n", time.Now().Format(time.RFC3339))
		if err := now.Cut(); err != nil {
			return err
		}
		var uncovered *fuse.UncoveredError // by this process, and not by somebody's umount
		for now = nil; now == nil; {
			select {
			case <-signals:
				return fuse.Clear(req.Dir)
			case <-time.After(redial):
			}
			if name, _ := fuse.Found(req.Dir, time.Second); name == "" && uncovered == nil { // unmounted meanwhile
				return RemoveIfThere(clientLog(req.Dir))
			}
			if now, err = a.relay(ctx, req, uncovered); err != nil {
				fmt.Fprintln(a.Err, err)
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

// resumeMount continues a mount that its server has paused. A signal ends it with context.Canceled.
func (a *App) resumeMount(ctx context.Context, req *atollv1.MountRequest, paused *fuse.Paused, signals <-chan os.Signal) (m *fuse.Mount, err error) {
	if a.nodeMount { // containers would keep a dead mount
		paused.WaitFor(a.nodeTimeout)
	}
	for err = fuse.ErrNotResumable; paused.Resumable(); {
		err = a.Work(ctx, func(ctx context.Context, c *api.Client) error {
			ctx, cancel := context.WithTimeout(ctx, min(a.Timeout, time.Until(paused.Deadline())))
			defer cancel()
			conn, _, err := a.dialMount(ctx, c, req)
			if err == nil {
				m, err = paused.Relay(conn, fuse.Options{Name: req.Name})
			}
			return err
		})
		retry, denied := resumeRetry, errors.Is(err, atoll.ErrDenied)
		if err == nil || errors.Is(err, fuse.ErrNotResumable) || errors.Is(err, atoll.ErrNotExist) || denied && !a.nodeMount {
			break
		} else if denied { // the node's new password may be on its way
			retry = redial
		}
		if !a.nodeMount { // The driver has a timeout of its own.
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

// dialMount asks the server to serve a mount. That is one for all users of the machine if root
// makes it with an administrator's credential; otherwise guest is the only user.
func (a *App) dialMount(ctx context.Context, c *api.Client, req *atollv1.MountRequest) (conn net.Conn, guest *fuse.RemoteUser, err error) {
	address := files.Address(req.Name, req.Path)
	if a.nodeMount {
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

// relay connects to the server and mounts, in the place of what was cut there.
func (a *App) relay(ctx context.Context, req *atollv1.MountRequest, uncovered *fuse.UncoveredError) (m *fuse.Mount, err error) {
	flags, err := fuse.ParseFlags(req.Flags)
	if err != nil {
		return nil, fmt.Errorf("mount %s: %w", req.Name, err)
	}
	if fuse.IsExclusive(req.Flags) {
		return nil, fmt.Errorf("mount %s: only a server on this machine can make an exclusive mount: %w", req.Name, atoll.ErrUnsupported)
	}
	if fuse.IsPaused(req.Dir) {
		return nil, api.WithHint(fmt.Errorf("mount on %s: a paused mount is there: %w", req.Dir, atoll.ErrExist), "atoll umount "+req.Dir)
	}
	if name, served := fuse.Found(req.Dir, time.Second); served {
		return nil, api.WithHint(fmt.Errorf("mount on %s: %s is mounted there: %w", req.Dir, name, atoll.ErrExist), "atoll umount "+req.Dir)
	}
	err = a.Work(ctx, func(ctx context.Context, c *api.Client) error {
		ctx, cancel := context.WithTimeout(ctx, a.Timeout)
		defer cancel()
		conn, guest, err := a.dialMount(ctx, c, req)
		if err != nil {
			return err
		}
		readOnly := req.ReadOnly || strings.Contains(req.Name, "@")
		if name, _ := fuse.Found(req.Dir, time.Second); name != "" {
			reexport := flags & fuse.ReexportFlags // The kernel does not list these.
			flags, readOnly = fuse.Flags(req.Dir)  // which mount -o remount may have changed
			flags |= reexport
		} else if st, err := os.Stat(req.Dir); err != nil || !st.IsDir() {
			return errors.Join(api.WithHint(fmt.Errorf("mount on %s: no such directory: %w", req.Dir, atoll.ErrNotExist), "mkdir -p "+req.Dir), conn.Close())
		}
		m, err = fuse.Relay(conn, req.Dir, fuse.Options{Name: req.Name, ReadOnly: readOnly, Flags: flags, RemoteUser: guest, Uncovered: uncovered})
		if err == nil {
			_ = c.Discover(ctx) // After an error, the connection asks again by itself.
		}
		return err
	})
	return m, err
}
