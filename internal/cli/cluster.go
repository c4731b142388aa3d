package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
)

// Restore fills a new data directory, or an external etcd, with a backup of the
// metadata. It returns in a sentence what there is now.
type Restore func(ctx context.Context, backup io.Reader, data string, etcd []string) (string, error)

// ClusterCommand is "atoll cluster": backup and restore of the metadata.
func (a *App) ClusterCommand(restore Restore) *cobra.Command {
	cmd := &cobra.Command{Use: "cluster", Short: "Back up the cluster's metadata, and restore them", GroupID: "look"}
	cmd.AddCommand(&cobra.Command{
		Use:   "backup FILE",
		Short: "Write the cluster's metadata to a file",
		Long: `Write the cluster's metadata to a file: nodes, names, users, owners, settings,
and the key of the cluster's authority. Keep it as safe as a password. The
data themselves are on the nodes and are not part of it. A backup need not be
new: what happened since is found on the nodes again.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll cluster backup /backup/atoll-$(date +%F).meta",
		RunE:    func(cmd *cobra.Command, args []string) error { return a.backupCluster(cmd, args[0]) },
	})
	var data string
	var etcd []string
	r := &cobra.Command{
		Use:   "restore FILE",
		Short: "Begin anew with the metadata of a backup, when all controllers are lost",
		Long: `Make a new controller of a backup, when all controllers are lost but storage
nodes are left. Start the server on the directory afterwards, best at the
address of one of the lost controllers; else start the servers that are left
with --join and its address. When the storage nodes are back, the cluster
compares the backup with what they hold, and goes on from the newest state of
every volume.

With --etcd and without --data it only fills an external etcd that lost its
data. Stop the servers before, and start them again as they are afterwards.`,
		Args: cobra.ExactArgs(1),
		Example: "  atoll cluster restore atoll.meta --data /var/lib/atoll\n  atoll server --data /var/lib/atoll --listen 10.0.0.1:7400\n" +
			"  atoll cluster restore atoll.meta --etcd http://10.0.0.8:2379",
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := os.Open(args[0])
			if err != nil {
				return fmt.Errorf("%v: %w", err, atoll.ErrNotExist)
			}
			defer f.Close()
			text, err := restore(cmd.Context(), f, data, etcd)
			if err == nil {
				fmt.Fprintln(a.Out, text)
			}
			return err
		},
	}
	r.Flags().StringVar(&data, "data", "", "new directory for the server's data")
	r.Flags().StringSliceVar(&etcd, "etcd", nil, "endpoints of an external etcd to fill, which is empty")
	r.MarkFlagsOneRequired("data", "etcd")
	cmd.AddCommand(r)
	return cmd
}

// backupCluster writes the file beside its name first, so that a backup that was
// cut short never takes the place of a good one.
func (a *App) backupCluster(cmd *cobra.Command, path string) error {
	if path == "-" && isTerminal(a.Out) {
		return usagef("a backup is no text for a terminal; name a file")
	}
	var all bytes.Buffer
	err := a.work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		in, err := c.Members.BackupCluster(ctx, connect.NewRequest(&atollv1.BackupClusterRequest{}))
		if err != nil {
			return err
		}
		defer in.Close()
		for in.Receive() {
			all.Write(in.Msg().Data)
		}
		return in.Err()
	})
	if err != nil {
		return err
	}
	if path == "-" {
		_, err := all.WriteTo(a.Out)
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*") // mode 0600
	if err != nil {
		return fmt.Errorf("%v: %w", err, atoll.ErrInvalid)
	}
	size := all.Len()
	_, err = all.WriteTo(f)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name())
		return fmt.Errorf("write %s: %w", path, err)
	}
	a.hint("%s: %s; it holds the key of the cluster's authority, so keep it secret", path, FormatSize(int64(size)))
	return nil
}
