package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/gateway/fuse"
)

// mountCommands are "atoll mount" and "atoll umount".
func (a *App) mountCommands() []*cobra.Command {
	var readOnly, force, client, foreground, remount bool
	var flags string
	mount := &cobra.Command{
		Use:   "mount [NAME[@VERSION][:/DIRECTORY] DIR]",
		Short: "Mount a file system on this machine, or list what is mounted",
		Long: `Mount a file system, or a version of one to read, on a directory of this machine.
The server here serves the mount, and makes it again whenever it starts; "atoll
umount" ends it for good. Without arguments the mounts of the server are listed.

On a machine without a server, --server names one elsewhere, and --token-file its
credential. A process that stays here serves the mount then, until "atoll umount"; after
a restart of the machine /etc/fstab makes it again.

By its names mount.atoll and mount.fuse.atoll this program is the helper of mount(8),
also for /etc/fstab and systemd:
ln -s /usr/bin/atoll /sbin/mount.atoll
ln -s /usr/bin/atoll /sbin/mount.fuse.atoll`,
		Example: "  atoll mount photos /mnt/photos\n  atoll mount photos@monday:/2024 /mnt/old",
		GroupID: "use",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 0 && len(args) != 2 {
				return usagef("want a file system's name and a directory, or nothing")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return a.listMounts(cmd)
			}
			name, path, _ := strings.Cut(args[0], ":")
			dir, err := filepath.Abs(args[1])
			if err != nil {
				return err
			}
			req := &atollv1.MountRequest{Name: strings.TrimPrefix(name, "fs/"), Path: path, Dir: dir, ReadOnly: readOnly, Flags: flags, Remount: remount}
			if foreground {
				return a.serveMount(cmd.Context(), req)
			}
			return a.mount(cmd, args[0], req, client)
		},
		ValidArgsFunction: a.completeArgs,
	}
	mount.Flags().BoolVar(&readOnly, "read-only", false, "refuse writes")
	mount.Flags().StringVar(&flags, "flags", "", "more of mount(8)'s options: nosuid, nodev, noexec, nosymfollow, noatime, nodiratime, relatime, sync")
	mount.Flags().BoolVar(&remount, "remount", false, "give the mount that is there these options, and no others")
	mount.Flags().BoolVar(&client, "client", false, "have a process here serve it, as for a server elsewhere")
	mount.Flags().BoolVar(&foreground, "foreground", false, "with --client, be that process")
	umount := &cobra.Command{
		Use: "umount DIR", Aliases: []string{"unmount"},
		Short:   "End a mount of a file system",
		Example: "  atoll umount /mnt/photos",
		GroupID: "use",
		Args:    exactArgs(1, "the directory of a mount"),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := filepath.Abs(args[0])
			if err != nil {
				return err
			}
			return a.umount(cmd, dir, force)
		},
	}
	umount.Flags().BoolVar(&force, "force", false, "also while files are in use; their programs get errors")
	return []*cobra.Command{mount, umount}
}

func (a *App) mount(cmd *cobra.Command, what string, req *atollv1.MountRequest, client bool) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		own := client || !c.Local()
		if own && !req.Remount {
			return a.clientMount(cmd, what, req)
		}
		m, err := connect.NewResponse(&atollv1.MountInfo{Name: req.Name, Path: req.Path, Dir: req.Dir, ReadOnly: req.ReadOnly}), atoll.ErrNotExist
		if !own {
			m, err = c.Mounts.Mount(ctx, connect.NewRequest(req))
		}
		if req.Remount && errors.Is(err, atoll.ErrNotExist) { // a process of its own serves it
			err = remountHere(req)
		}
		if err != nil {
			return err
		}
		return a.show(m.Msg, func() {
			if !a.quiet {
				fmt.Fprintf(a.Out, "%s on %s\n", what, m.Msg.Dir)
			}
		})
	})
}

// remountHere gives a mount of another process other options, which that keeps.
func remountHere(req *atollv1.MountRequest) error {
	flags, err := fuse.ParseFlags(req.Flags)
	if err != nil {
		return err
	}
	name, _ := fuse.Found(req.Dir, time.Second)
	if name == "" {
		return fmt.Errorf("remount %s: no file system of Atoll is mounted there: %w", req.Dir, atoll.ErrNotExist)
	}
	return fuse.Remount(req.Dir, flags, req.ReadOnly || strings.Contains(name, "@"))
}

// forceWait is how long a server may take to end a mount in any case.
const forceWait = 20 * time.Second

// umount has the server end a mount. What a dead one has left, and with force what one
// that does not answer has, is ended here.
func (a *App) umount(cmd *cobra.Command, dir string, force bool) error {
	if force && !cmd.Flags().Changed("timeout") {
		a.timeout = forceWait
	}
	err := fmt.Errorf("unmount %s: no file system of Atoll is mounted there: %w", dir, atoll.ErrNotExist)
	if a.serverHere() {
		err = a.Call(cmd, func(ctx context.Context, c *api.Client) error {
			_, err := c.Mounts.Unmount(ctx, connect.NewRequest(&atollv1.UnmountRequest{Dir: dir, Force: force}))
			return err
		})
	}
	switch {
	case errors.Is(err, atoll.ErrNotExist), errors.Is(err, atoll.ErrUnreachable), force && errors.Is(err, atoll.ErrTimeout):
	default:
		return err
	}
	name, served := fuse.Found(dir, time.Second)
	if name == "" {
		return err
	}
	if served && !force { // a process of its own serves it
		ctx, cancel := context.WithTimeout(cmd.Context(), forceWait)
		defer cancel()
		if err := fuse.Sync(ctx, dir); err != nil {
			return api.WithHint(err, "it stays mounted; --force ends it all the same")
		}
		if err := fuse.Leave(dir); err != nil {
			return api.WithHint(err, "close what uses it (fuser -m "+dir+"), or add --force")
		}
		return nil
	}
	if cerr := fuse.Clear(dir); cerr != nil {
		return cerr
	}
	if !errors.Is(err, atoll.ErrNotExist) {
		a.hint("its server did not answer; when it starts again it mounts %s again", name)
	}
	return nil
}

// serverHere tells whether the commands' server is on this machine and so may have mounts
// here. For others neither they nor a credential are needed.
func (a *App) serverHere() bool {
	if a.server == "" {
		return true
	}
	c, err := api.NewClient(a.server, api.Credential{}, nil)
	return err != nil || c.Local() // who asks it gets that error
}

func (a *App) listMounts(cmd *cobra.Command) error {
	list := &atollv1.ListMountsResponse{}
	if a.serverHere() {
		err := a.Call(cmd, func(ctx context.Context, c *api.Client) error {
			r, err := c.Mounts.ListMounts(ctx, connect.NewRequest(&atollv1.ListMountsRequest{}))
			if err == nil {
				list = r.Msg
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
	return a.show(list, func() {
		for _, m := range list.Mounts {
			what := m.Name
			if m.Path != "" {
				what += ":/" + m.Path
			}
			fmt.Fprintf(a.Out, "%s on %s (%s)\n", what, m.Dir, m.State)
		}
	})
}
