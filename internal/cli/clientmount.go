package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/files"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// On a machine without a server a process of this program serves a mount: it carries the
// kernel's requests to a server elsewhere, and the answers back.

// redial is the time between tries to reach a server that was lost.
const redial = 2 * time.Second

// clientMount starts the process and waits until the file system is there.
func (a *App) clientMount(cmd *cobra.Command, what string, req *atollv1.MountRequest) error {
	if os.Getuid() != 0 {
		return api.WithHint(fmt.Errorf("mount %s on a machine without a server: %w", what, atoll.ErrDenied), "run it as root")
	}
	args := []string{"mount", "--foreground", "--quiet", "-o", "json", "--timeout", a.timeout.String(), "--flags", req.Flags}
	if req.ReadOnly {
		args = append(args, "--read-only")
	}
	for flag, file := range map[string]string{"--token-file": a.tokenFile, "--ca-file": a.caFile} {
		if file != "" {
			path, err := filepath.Abs(file)
			if err != nil {
				return err
			}
			args = append(args, flag, path)
		}
	}
	if a.server != "" {
		args = append(args, "--server", a.server)
	}
	args = append(args, "--", what, req.Dir)
	var m atollv1.MountInfo
	if err := startHelper(args, clientLog(req.Dir), &m); err != nil {
		return fmt.Errorf("mount %s: %w", what, err)
	}
	return a.show(&m, func() {
		if !a.quiet {
			fmt.Fprintf(a.Out, "%s on %s\n", what, m.Dir)
		}
	})
}

// clientLog is what the process of a mount says. It stays only after an error.
func clientLog(dir string) string {
	return filepath.Join(attachDir(), "mount"+strings.ReplaceAll(dir, "/", "%")+".log")
}

// serveMount is the process: it keeps the mount there until somebody unmounts it, or a
// signal. While the server is away programs get errors, and do not write to the directory
// below.
func (a *App) serveMount(ctx context.Context, req *atollv1.MountRequest) error {
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	defer signal.Stop(signals)
	ctx = context.WithoutCancel(ctx)
	now, err := a.relay(ctx, req)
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
		select {
		case <-now.Done():
			return removeIfThere(clientLog(req.Dir))
		case <-signals:
			if err := now.Unmount(false); err != nil {
				fmt.Fprintln(a.Err, err)
			}
			continue
		case <-now.Lost():
		}
		fmt.Fprintf(a.Err, "%s: the server is lost, trying again\n", time.Now().Format(time.RFC3339))
		if err := now.Cut(); err != nil {
			return err
		}
		for now = nil; now == nil; {
			select {
			case <-signals:
				return fuse.Clear(req.Dir)
			case <-time.After(redial):
			}
			if name, _ := fuse.Found(req.Dir, time.Second); name == "" { // unmounted meanwhile
				return removeIfThere(clientLog(req.Dir))
			}
			if now, err = a.relay(ctx, req); err != nil {
				fmt.Fprintln(a.Err, err)
			}
		}
	}
}

// relay connects to the server and mounts, in the place of what was cut there.
func (a *App) relay(ctx context.Context, req *atollv1.MountRequest) (m *fuse.Mount, err error) {
	flags, err := fuse.ParseFlags(req.Flags)
	if err != nil {
		return nil, fmt.Errorf("mount %s: %w", req.Name, err)
	}
	if name, served := fuse.Found(req.Dir, time.Second); served {
		return nil, api.WithHint(fmt.Errorf("mount on %s: %s is mounted there: %w", req.Dir, name, atoll.ErrExist), "atoll umount "+req.Dir)
	}
	err = a.work(ctx, func(ctx context.Context, c *api.Client) error {
		ctx, cancel := context.WithTimeout(ctx, a.timeout)
		defer cancel()
		conn, err := c.Switch(ctx, files.Address(req.Name, req.Path), files.MountProtocol)
		if err != nil {
			return err
		}
		readOnly := req.ReadOnly || strings.Contains(req.Name, "@")
		if name, _ := fuse.Found(req.Dir, time.Second); name != "" {
			flags, readOnly = fuse.Flags(req.Dir) // which mount -o remount may have changed
		} else if st, err := os.Stat(req.Dir); err != nil || !st.IsDir() {
			return errors.Join(api.WithHint(fmt.Errorf("mount on %s: no such directory: %w", req.Dir, atoll.ErrNotExist), "mkdir -p "+req.Dir), conn.Close())
		}
		m, err = fuse.Relay(conn, req.Dir, fuse.Options{Name: req.Name, ReadOnly: readOnly, Flags: flags})
		return err
	})
	return m, err
}
