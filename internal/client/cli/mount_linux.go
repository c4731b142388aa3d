package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/failover"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

func (a *App) mount(cmd *cobra.Command, what string, req *atollv1.MountRequest, local bool) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		own := local || !c.Local()
		if own && !req.Remount {
			return a.clientMount(cmd, what, req)
		}
		m, err := &atollv1.MountInfo{Name: req.Name, Path: req.Path, Dir: req.Dir, ReadOnly: req.ReadOnly}, atoll.ErrNotExist
		if !own {
			m, err = c.Mounts.Mount(ctx, req)
			if errors.Is(err, atoll.ErrDenied) && !req.Remount && !c.Anonymous() { // the server mounts only for administrators
				return a.clientMount(cmd, what, req)
			}
		}
		if req.Remount && errors.Is(err, atoll.ErrNotExist) { // A separate process may serve the mount.
			err = remountHere(req)
		}
		if err != nil {
			return err
		}
		return a.Show(m, func() {
			if !a.Quiet {
				fmt.Fprintf(a.Out, "%s on %s\n", what, m.Dir)
			}
		})
	})
}

// remountHere changes the options of a mount that another process serves. That process keeps the new options.
func remountHere(req *atollv1.MountRequest) error {
	flags, err := fuse.ParseFlags(req.Flags)
	if err != nil {
		return err
	}
	name, _ := fuse.Found(req.Dir, time.Second)
	if name == "" {
		return fmt.Errorf("remount %s: no Atoll file system is mounted there: %w", req.Dir, atoll.ErrNotExist)
	}
	if fuse.IsExclusive(req.Flags) {
		return fmt.Errorf("remount %s: only a server on this machine can make an exclusive mount: %w", req.Dir, atoll.ErrUnsupported)
	}
	return fuse.Remount(req.Dir, flags, req.ReadOnly || strings.Contains(name, "@"))
}

// forceWait bounds the wait for a server during an unmount.
const forceWait = 20 * time.Second

// umount asks the server to unmount dir. It unmounts locally if the server is dead or, with force, does not answer.
func (a *App) umount(cmd *cobra.Command, dir string, force bool) error {
	if force && !cmd.Flags().Changed("timeout") {
		a.Timeout = forceWait
	}
	err := fmt.Errorf("unmount %s: no Atoll file system is mounted there: %w", dir, atoll.ErrNotExist)
	if a.serverHere() && !fuse.Private(dir) {
		err = a.Call(cmd, func(ctx context.Context, c *api.Client) error {
			_, err := c.Mounts.Unmount(ctx, &atollv1.UnmountRequest{Dir: dir, Force: force})
			return err
		})
	}
	switch {
	case errors.Is(err, atoll.ErrNotExist), errors.Is(err, atoll.ErrUnreachable), force && errors.Is(err, atoll.ErrTimeout):
	default:
		return err
	}
	if !force && fuse.IsPaused(dir) { // leave refuses if a crash has left changes that are not durable
		return leave(dir)
	}
	wait := forceWait
	if force {
		wait = 0
	}
	name, state := fuse.Probe(dir, wait)
	if name == "" {
		return err
	}
	if errors.Is(state, atoll.ErrTimeout) && !force {
		return api.WithHint(fmt.Errorf("unmount %s: its server does not answer: %w", dir, state), "it is still mounted; --force unmounts it anyway")
	}
	if state == nil && !force { // A separate process serves the mount.
		ctx, cancel := context.WithTimeout(cmd.Context(), forceWait)
		defer cancel()
		if err := fuse.Sync(ctx, dir); err != nil {
			return api.WithHint(err, "it is still mounted; --force unmounts it anyway")
		}
		return leave(dir)
	}
	if cerr := fuse.Clear(dir); cerr != nil {
		return cerr
	}
	if !errors.Is(err, atoll.ErrNotExist) {
		a.Hint("its server did not respond, and will mount %s again when it restarts", name)
	}
	return nil
}

// leave unmounts what another process serves, unless it is in use.
func leave(dir string) error {
	if err := fuse.Leave(dir); err != nil {
		return api.WithHint(err, "close what uses it (fuser -m "+dir+"), or add --force")
	}
	return nil
}

// serverHere reports whether the selected server is on this machine and so may have mounts here. If not, listing and
// unmounting need neither the server nor a credential.
func (a *App) serverHere() bool {
	if a.Server == "" {
		return true
	}
	servers, err := failover.ParseList(a.Server, false)
	return err != nil || len(servers) == 1 && servers[0].Local() // The caller gets the same error when it connects.
}

func (a *App) listMounts(cmd *cobra.Command) error {
	list := &atollv1.ListMountsResponse{}
	if a.serverHere() {
		err := a.Call(cmd, func(ctx context.Context, c *api.Client) error {
			r, err := c.Mounts.ListMounts(ctx, &atollv1.ListMountsRequest{})
			if err == nil {
				list = r
			} else if errors.Is(err, atoll.ErrDenied) && !c.Anonymous() { // a user's mounts are not the server's
				return nil
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	for dir, name := range fuse.Mounted() {
		if !slices.ContainsFunc(list.Mounts, func(m *atollv1.MountInfo) bool { return m.Dir == dir }) {
			list.Mounts = append(list.Mounts, &atollv1.MountInfo{Name: name, Dir: dir, State: "mounted by another process"})
		}
	}
	return a.Show(list, func() {
		for _, m := range list.Mounts {
			what := m.Name
			if m.Path != "" {
				what += ":/" + m.Path
			}
			fmt.Fprintf(a.Out, "%s on %s (%s)\n", what, m.Dir, m.State)
		}
	})
}
