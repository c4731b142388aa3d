package cli

import (
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// mountCommands are "atoll mount" and "atoll umount".
func (a *App) mountCommands() []*cobra.Command {
	var readOnly, force, local, foreground, remount, exclusive bool
	var flags string
	mount := &cobra.Command{
		Use:   "mount [NAME[@VERSION][:/DIRECTORY] DIR]",
		Short: "Mount a file system on this machine, or list mounts",
		Long: `Mount a file system, or a read-only version of one, on a local directory. The
local server serves the mount and restores it on every start, until "atoll
umount". Without arguments, list the server's mounts. Mounts are nosuid and
nodev unless root passes --flags suid,dev.

On a machine without a server, name a remote one with --server and its
credential with --token-file. A local background process then serves the mount
until "atoll umount", and continues at another server if that one fails. To
mount it again after a reboot, add it to /etc/fstab.

Any Unix user can mount a file system as its owner, with --server and --user.
Only that Unix user can enter the mount, and appears to own every file in it.

Under these names, this program is a helper for mount(8), umount(8), /etc/fstab
and systemd:

  ln -s /usr/bin/atoll /sbin/mount.atoll
  ln -s /usr/bin/atoll /sbin/mount.fuse.atoll
  ln -s /usr/bin/atoll /sbin/mount.fuseblk.atoll
  ln -s /usr/bin/atoll /sbin/umount.fuse.atoll`,
		Example: "  mkdir -p /mnt/photos /mnt/old\n  atoll mount photos /mnt/photos\n  atoll mount photos@monday:/2024 /mnt/old",
		GroupID: "use",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 0 && len(args) != 2 {
				return client.Usagef("want a file system's name and a directory, or no arguments")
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
			if exclusive {
				flags = strings.TrimPrefix(flags+",exclusive", ",")
			}
			req := &atollv1.MountRequest{Name: strings.TrimPrefix(name, "fs/"), Path: path, Dir: dir, ReadOnly: readOnly, Flags: flags, Remount: remount}
			if foreground {
				return a.serveMount(cmd.Context(), req)
			}
			return a.mount(cmd, args[0], req, local)
		},
		ValidArgsFunction: a.completeArgs,
	}
	mount.Flags().BoolVar(&readOnly, "read-only", false, "attach read-only")
	mount.Flags().StringVar(&flags, "flags", "", "further mount(8) options: suid, dev, noexec, nosymfollow, noatime, nodiratime, relatime, sync")
	mount.Flags().BoolVar(&exclusive, "exclusive", false, "keep out other mounts and writers; faster for small files")
	mount.Flags().BoolVar(&remount, "remount", false, "replace the options of an existing mount")
	mount.Flags().BoolVar(&local, "client", false, "serve the mount from a separate local process, as for a remote server")
	mount.Flags().BoolVar(&foreground, "foreground", false, "with --client, serve the mount from this process")
	umount := &cobra.Command{
		Use: "umount DIR", Aliases: []string{"unmount"},
		Short:   "Unmount a file system",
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
	umount.Flags().BoolVar(&force, "force", false, "unmount even if files are open; their users get errors")
	return []*cobra.Command{mount, umount}
}
