package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// controllerCommand is about the servers that keep the cluster's metadata.
func (a *App) controllerCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "controller",
		Short:   "List, add and remove controllers (etcd members)",
		GroupID: "look",
		Long: `A controller holds a replica of the cluster's metadata. A change commits when a
majority of controllers has it: one controller is enough to start, three
tolerate one failure, five tolerate two. Any running server can become a
controller, or stop being one, without a restart. Identify a server by its host
name, API address or ID.`,
	}
	show := func(r *atollv1.ListControllersResponse) error {
		return client.ShowList(&a.App, r, r.Controllers, func() { a.printControllers(r.Controllers) })
	}
	cmd.AddCommand(&cobra.Command{
		Use:   "ls",
		Short: "List the controllers",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.ListControllers(ctx, &atollv1.ListControllersRequest{})
				if err != nil {
					return err
				}
				return show(r)
			})
		},
	})
	add := func(cmd *cobra.Command, server, old string) error {
		return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
			r, err := c.Members.AddController(ctx, &atollv1.AddControllerRequest{Server: server, Replaces: old})
			if err != nil {
				return err
			}
			return show(r)
		})
	}
	cmd.AddCommand(&cobra.Command{
		Use:     "add SERVER",
		Short:   "Make a running server a controller",
		Args:    cobra.ExactArgs(1),
		Example: "  atoll controller add host2",
		RunE:    func(cmd *cobra.Command, args []string) error { return add(cmd, args[0], "") },
	}, &cobra.Command{
		Use:     "replace OLD NEW",
		Short:   "Replace a controller, up or down, with a running server",
		Args:    cobra.ExactArgs(2),
		Example: "  atoll controller replace host1 host4",
		RunE:    func(cmd *cobra.Command, args []string) error { return add(cmd, args[1], args[0]) },
	}, &cobra.Command{
		Use:   "remove SERVER",
		Short: "Remove the controller role from a server, up or down",
		Long: `Remove the controller role from a server, whether it is up or down. Its storage
nodes and volumes are not affected. A server that is down learns of the change
when it starts again. One that has no other role, or whose nodes are all
removed, retires: its token ends, and its certificate once it has stopped.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll controller remove host1",
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				r, err := c.Members.RemoveController(ctx, &atollv1.RemoveControllerRequest{Server: args[0]})
				if err != nil {
					return err
				}
				return show(r)
			})
		},
	})
	return cmd
}

func (a *App) printControllers(list []*atollv1.Controller) {
	var rows [][]string
	voters, up := 0, 0
	for _, c := range list {
		state := "down"
		switch {
		case c.Learner:
			state = "catching up"
		case c.Leader:
			state = "leads"
		case c.Up:
			state = "up"
		}
		if !c.Learner {
			voters++
			if c.Up {
				up++
			}
		}
		rows = append(rows, []string{c.Id, c.Host, state, c.Api, c.Address})
	}
	a.Table([]string{"ID", "HOST", "STATE", "API", "PEERS"}, rows)
	switch spare := up - (voters/2 + 1); {
	case spare <= 0 && voters > 1:
		a.Hint("one more controller failure loses the quorum; \"atoll controller replace\" replaces a failed controller with a running server")
	case voters%2 == 0:
		a.Hint("%d controllers tolerate no more failures than %d; add or remove one", voters, voters-1)
	}
}
