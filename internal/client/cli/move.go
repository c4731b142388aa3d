package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// moveCommand is "atoll move".
func (a *App) moveCommand() *cobra.Command {
	req := &atollv1.MoveVolumeRequest{}
	cmd := &cobra.Command{
		Use:     "move NAME --to SERVER",
		Short:   "Hand a medium over to another primary server",
		GroupID: "run",
		Long: `Make another server the primary of a volume, file system or database. The
primary is the one server that has the medium open; other servers forward to it.
No data is copied. NBD and Redis clients stay connected, on any server, and see
a short pause.

File system mounts, MiMei sessions, imports and running checks block the
handover. With --force, mounts pause and follow the medium, and sessions and
checks are disconnected. A mount on the old primary is slower afterwards.

The medium then stays, even if its only busy clients are at another server. It
follows clients again once that has not been so for 10 minutes.

SERVER is a host name or API address, as listed by "atoll status". A server that
shuts down cleanly hands over its active media automatically.`,
		Example:           "  atoll move disk1 --to storage2\n  atoll move db0 --to 10.0.0.7:7400",
		Args:              exactArgs(1, "the name of a volume, file system or database"),
		ValidArgsFunction: a.completeArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.Name = volumeName(args[0]); req.To == "" {
				return client.Usagef("--to is required, as in: atoll move %s --to storage2", args[0])
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Volumes.MoveVolume(ctx, req)
				if err != nil {
					return DidYouMean(ctx, c, args[0], err)
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "%s: served by %s\n", r.Name, r.Server) })
			})
		},
	}
	cmd.Flags().StringVar(&req.To, "to", "", "host name or API address of the new primary")
	cmd.Flags().BoolVar(&req.Force, "force", false, "move despite mounts, and disconnect MiMei sessions and checks")
	_ = cmd.RegisterFlagCompletionFunc("to", func(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) { // fails only for a flag that is not there
		return a.complete(args, prefix, func(ctx context.Context, c *api.Client) (names []string, err error) {
			r, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
			if err != nil {
				return nil, err
			}
			for _, p := range r.Processes {
				names = append(names, p.Api+"\t"+p.Host)
			}
			return names, nil
		})
	})
	return cmd
}
