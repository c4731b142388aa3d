package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// Restore fills a new data directory, or an external etcd, with a backup of the
// metadata. settings are flags of a server. It returns in a sentence what there is now.
type Restore func(ctx context.Context, backup io.Reader, settings []string) (string, error)

// ClusterCommand is "atoll cluster": backup and restore of the metadata.
func (a *App) ClusterCommand(restore Restore, recoverCluster Recover) *cobra.Command {
	cmd := &cobra.Command{Use: "cluster", Short: "Back up and restore the metadata; finalize an upgrade", GroupID: "look"}
	cmd.AddCommand(&cobra.Command{
		Use:   "backup FILE",
		Short: "Write the cluster's metadata to a file",
		Long: `Write the cluster's metadata to a file: nodes, names, users, owners, settings,
and the private key of the cluster's CA. Protect the file like a password. It
contains no user data. An old backup is still usable: a restore recovers later
changes from the storage nodes. An existing FILE is replaced only if it is an
earlier backup, or empty.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll cluster backup /backup/atoll-$(date +%F).meta",
		RunE:    func(cmd *cobra.Command, args []string) error { return a.backupCluster(cmd, args[0]) },
	})
	var etcd []string
	settings := []struct{ name, usage string }{
		{"data", "new directory for the server's data"},
		{"config", "server configuration file with the settings of the external etcd"},
		{"etcd-ca", "CA (PEM) of the external etcd's certificates"},
		{"etcd-cert", "client certificate (PEM) for the external etcd"},
		{"etcd-key", "private key (PEM) of the client certificate"},
		{"etcd-user", "user of the external etcd"},
		{"etcd-password-file", "file with that user's password"},
	}
	r := &cobra.Command{
		Use:   "restore FILE",
		Short: "Rebuild a controller from a backup after losing all controllers",
		Long: `Create a new controller from a metadata backup, after all controllers were lost
but storage nodes survived. Then start a server on the new data directory,
preferably at the address of a lost controller; otherwise restart the surviving
servers with --join and the new address. Once the storage nodes are back, the
cluster reconciles the backup with their contents and continues from the latest
state of every volume.

With --etcd and without --data, the command only refills an external etcd that
lost its data. Stop all servers first, and start them unchanged afterwards.`,
		Args: cobra.ExactArgs(1),
		Example: "  atoll cluster restore atoll.meta --data /var/lib/atoll\n  atoll server --data /var/lib/atoll --listen 10.0.0.1:7400\n" +
			"  atoll cluster restore atoll.meta --etcd http://10.0.0.8:2379",
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := os.Open(args[0])
			if err != nil {
				return fmt.Errorf("%v: %w", err, atoll.ErrNotExist)
			}
			defer f.Close()
			var flags []string
			for _, s := range settings {
				if value := cmd.Flags().Lookup(s.name).Value.String(); value != "" {
					flags = append(flags, "--"+s.name+"="+value)
				}
			}
			for _, endpoint := range etcd {
				flags = append(flags, "--etcd="+endpoint)
			}
			text, err := restore(cmd.Context(), f, flags)
			if err == nil {
				fmt.Fprintln(a.Out, text)
			}
			return err
		},
	}
	for _, s := range settings {
		r.Flags().String(s.name, "", s.usage)
	}
	r.Flags().StringSliceVar(&etcd, "etcd", nil, "endpoints of an empty external etcd to restore into")
	r.MarkFlagsOneRequired("data", "etcd")
	cmd.AddCommand(r, a.clusterRecover(recoverCluster), a.clusterResume(), a.clusterFinalize())
	return cmd
}

// checkReplaceable refuses to put a backup in the place of anything but an empty file or one with the same magic.
func checkReplaceable(path string, backup []byte) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode().IsRegular() && info.Size() == 0 { // Writing reports a bad path.
		return nil
	}
	magic := make([]byte, 4)
	if info.Mode().IsRegular() && info.Size() >= int64(len(magic)) {
		f, err := os.Open(path)
		if err == nil {
			defer f.Close()
			_, err = io.ReadFull(f, magic)
		}
		if err != nil {
			return fmt.Errorf("check whether %s is an earlier backup: %v: %w", path, err, atoll.ErrInvalid)
		}
		if bytes.HasPrefix(backup, magic) {
			return nil
		}
	}
	return api.WithHint(fmt.Errorf("%s %w, and is not a backup of the metadata", path, atoll.ErrExist), "name another file, or remove it first")
}

// backupCluster writes the file beside its name first, so that a backup that was
// cut short never takes the place of a good one.
func (a *App) backupCluster(cmd *cobra.Command, path string) error {
	if path == "-" && client.IsTerminal(a.Out) {
		return client.Usagef("refusing to write a backup to a terminal; name a file")
	}
	var all bytes.Buffer
	err := a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		for piece, err := range api.Messages(c.Members.BackupCluster(ctx, &atollv1.BackupClusterRequest{})) {
			if err != nil {
				return err
			}
			all.Write(piece.Data)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if path == "-" {
		_, err := all.WriteTo(a.Out)
		return err
	}
	if err := checkReplaceable(path, all.Bytes()); err != nil {
		return err
	}
	err = host.WriteUserFile(path, all.Bytes(), 0o600)
	if failed, ok := errors.AsType[*os.PathError](err); ok && failed.Op == "open" {
		return fmt.Errorf("%v: %w", err, atoll.ErrInvalid)
	} else if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	a.Hint("%s: %s; it contains the key of the cluster's CA, so keep it secret", path, client.FormatSize(int64(all.Len())))
	return nil
}
