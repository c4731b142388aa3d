package cli

import (
	"context"
	"fmt"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// moveCommand is "atoll move".
func (a *App) moveCommand() *cobra.Command {
	req := &atollv1.MoveVolumeRequest{}
	cmd := &cobra.Command{
		Use:     "move NAME --to SERVER",
		Short:   "Have another server serve a volume, file system or database",
		GroupID: "run",
		Long: `Have another server serve a volume, a file system or a database. Its data stay
where they are; only the one server that all its clients are led to, its owner,
is another then. Clients of NBD and Redis stay connected, whichever server they
came to, and wait for a moment.

What does not follow keeps a medium from moving: mounts of a file system, sessions
of MiMei, an import, a check that runs. --force cuts these off, but for an import;
mounts come back by themselves, with files that were open in error.

SERVER is a host, or the address of a server's API, as "atoll status" lists them. A
server that is stopped hands over what is in use by itself.`,
		Example:           "  atoll move disk1 --to storage2\n  atoll move db0 --to 10.0.0.7:7400",
		Args:              exactArgs(1, "the name of a volume, file system or database"),
		ValidArgsFunction: a.completeArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.Name = volumeName(args[0]); req.To == "" {
				return usagef("say where to, as in: atoll move %s --to storage2", args[0])
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Volumes.MoveVolume(ctx, connect.NewRequest(req))
				if err != nil {
					return a.didYouMean(ctx, c, args[0], err)
				}
				return a.show(r.Msg, func() { fmt.Fprintf(a.Out, "%s: served by %s\n", r.Msg.Name, r.Msg.Server) })
			})
		},
	}
	cmd.Flags().StringVar(&req.To, "to", "", "the server: its host, or the address of its API")
	cmd.Flags().BoolVar(&req.Force, "force", false, "also when it is mounted, or used by what does not follow")
	_ = cmd.RegisterFlagCompletionFunc("to", func(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) { // fails only for a flag that is not there
		return a.complete(args, prefix, func(ctx context.Context, c *api.Client) (names []string, err error) {
			r, err := c.Cluster.GetStatus(ctx, connect.NewRequest(&atollv1.GetStatusRequest{}))
			if err != nil {
				return nil, err
			}
			for _, p := range r.Msg.Processes {
				names = append(names, p.Api+"\t"+p.Host)
			}
			return names, nil
		})
	})
	return cmd
}
