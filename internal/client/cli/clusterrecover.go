package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
)

// Recovery holds the flags of "atoll cluster recover".
type Recovery struct {
	Data, Backup, CAFrom string
	LostHosts            []string
}

// Recover makes a stopped server the only controller of its cluster, and describes the result.
type Recover func(context.Context, Recovery) (string, error)

func (a *App) clusterRecover(run Recover) *cobra.Command {
	var r Recovery
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Make a survivor the only controller after losing the majority",
		Long: `Make a surviving server the only controller, after half or more of the
controllers were lost permanently. Stop the server, run this command on its data
directory, and start it again. The other survivors rejoin by themselves.

The command uses the server's own catalog, or its newest automatic backup if it
was no controller. Media open once all storage nodes are back and the catalog is
reconciled with them. Name hosts whose disks are gone with --lost-host: their
nodes are removed permanently, with any writes that only they held.

Make sure that the lost controllers are not running behind a broken network.`,
		Args:    cobra.NoArgs,
		Example: "  atoll cluster recover --data /var/lib/atoll\n  atoll cluster recover --data /var/lib/atoll --lost-host host1,host2",
		RunE: func(cmd *cobra.Command, _ []string) error {
			text, err := run(cmd.Context(), r)
			if err == nil {
				fmt.Fprintln(a.Out, text)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&r.Data, "data", "", "data directory of the stopped server")
	cmd.Flags().StringVar(&r.Backup, "backup", "", "metadata backup to use instead of the server's own catalog")
	cmd.Flags().StringVar(&r.CAFrom, "ca-from", "", "metadata backup with the CA's key, if the server was no controller")
	cmd.Flags().StringSliceVar(&r.LostHosts, "lost-host", nil, "hosts whose storage nodes are lost permanently")
	cmd.MarkFlagsOneRequired("data")
	return cmd
}
