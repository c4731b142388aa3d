package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// hostCommand is "atoll host".
func (a *App) hostCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "host", Short: "Drain a host", GroupID: "look"}
	cmd.AddCommand(a.hostDrain(), a.hostUndrain())
	return cmd
}

func (a *App) hostDrain() *cobra.Command {
	var wait, remove bool
	cmd := &cobra.Command{
		Use:   "drain HOST",
		Short: "Move all data off a host",
		Long: `Drain all nodes of a host together, so that their data moves to other hosts.
Client I/O continues. It is refused if the other nodes are too few or lack free
space. HOST is a name that "atoll status" shows.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll host drain host3 --remove --wait",
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := a.drainHost(cmd, &atollv1.DrainHostRequest{Host: args[0], Remove: remove})
			if err != nil {
				return err
			}
			if wait {
				return a.awaitDrain(cmd.Context(), "the storage of host "+args[0], nodes, remove)
			}
			a.Hint("host %s is draining; \"atoll node ls\" shows the progress", args[0])
			return nil
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the host is drained")
	cmd.Flags().BoolVar(&remove, "remove", false, "remove each node once it is drained")
	return cmd
}

func (a *App) hostUndrain() *cobra.Command {
	return &cobra.Command{
		Use:   "undrain HOST",
		Short: "Cancel the drain of all nodes of a host",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := a.drainHost(cmd, &atollv1.DrainHostRequest{Host: args[0], Cancel: true})
			if err == nil {
				a.Hint("host %s has %s", args[0], count(len(nodes), "active node"))
			}
			return err
		},
	}
}

func (a *App) drainHost(cmd *cobra.Command, req *atollv1.DrainHostRequest) (nodes []uint32, err error) {
	err = a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Hosts.DrainHost(ctx, req)
		nodes = r.GetNodes()
		return needsNewerServer(err)
	})
	return nodes, err
}
