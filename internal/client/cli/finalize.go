package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// clusterFinalize is "atoll cluster finalize".
func (a *App) clusterFinalize() *cobra.Command {
	var req atollv1.FinalizeUpgradeRequest
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Finish an upgrade, which ends the way back",
		Long: `Raise the cluster's format level to that of the servers' release. Until then an
upgraded cluster writes only what the previous release can read, so you can go
back to it, and features that need the new level are refused. Afterwards older
releases refuse to start.

The command is refused while any server, running or not, is older.`,
		Args:    cobra.NoArgs,
		Example: "  atoll cluster finalize --dry-run\n  atoll cluster finalize",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				return showReply(ctx, a, c.Cluster.FinalizeUpgrade, &req, func(r *atollv1.FinalizeUpgradeResponse) {
					switch {
					case r.Level == r.PreviousLevel:
						fmt.Fprintf(a.Out, "nothing to finalize: the cluster has format level %d\n", r.Level)
					case req.DryRun:
						fmt.Fprintf(a.Out, "the format level would rise from %d to %d\n", r.PreviousLevel, r.Level)
					default:
						fmt.Fprintf(a.Out, "format level raised from %d to %d\n", r.PreviousLevel, r.Level)
					}
				})
			})
		},
	}
	cmd.Flags().BoolVarP(&req.DryRun, "dry-run", "n", false, "only check whether the upgrade can be finalized")
	return cmd
}
