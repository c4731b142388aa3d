package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// hostCommand is "atoll host".
func (a *App) hostCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "host", Short: "Put a host in maintenance, or drain it", GroupID: "look"}
	cmd.AddCommand(a.hostMaintenance(), a.hostResume(), a.hostDrain(), a.hostUndrain())
	return cmd
}

func (a *App) hostMaintenance() *cobra.Command {
	var req atollv1.StartMaintenanceRequest
	var length time.Duration
	cmd := &cobra.Command{
		Use:   "maintenance HOST",
		Short: "Prepare a host for a reboot",
		Long: `Check that the cluster can spare a host, and hand its media over to other
servers. For the stated time the host gets no media, and its absence starts no
repair. The mode ends by itself, or with "atoll host resume". Repeat the command
to set a new time.

It is refused if the cluster would lose its quorum or its last gateway, if data
could not be read or written, or while media lack replicas. Other hosts in
maintenance count as down.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll host maintenance host3 --dry-run\n  atoll host maintenance host3 --for 1h",
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Host, req.Duration = args[0], durationpb.New(length)
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				return showReply(ctx, a, c.Hosts.StartMaintenance, &req, func(r *atollv1.StartMaintenanceResponse) { a.printMaintenance(&req, r) })
			})
		},
	}
	client.DurationVar(cmd.Flags(), &length, "for", 30*time.Minute, "how long the maintenance lasts, at most 24h")
	cmd.Flags().BoolVarP(&req.DryRun, "dry-run", "n", false, "only check whether the cluster can spare the host")
	cmd.Flags().BoolVar(&req.Force, "force", false, "start even if the cluster cannot spare the host")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "force")
	return cmd
}

func (a *App) printMaintenance(req *atollv1.StartMaintenanceRequest, r *atollv1.StartMaintenanceResponse) {
	if req.DryRun {
		fmt.Fprintf(a.Out, "the cluster can spare host %s\n", req.Host)
	} else {
		fmt.Fprintf(a.Out, "host %s is in maintenance until %s\n", req.Host, r.Until.AsTime().Local().Format(time.DateTime+" MST"))
	}
	if r.HandedOver > 0 {
		fmt.Fprintf(a.Out, "%s handed over\n", api.Counted(int(r.HandedOver), "medium", "media"))
	}
	for _, w := range r.Warnings {
		a.Wrapped("  note: ", w)
	}
}

func (a *App) hostResume() *cobra.Command {
	return &cobra.Command{
		Use:   "resume HOST",
		Short: "End a host's maintenance",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Hosts.EndMaintenance(ctx, &atollv1.EndMaintenanceRequest{Host: args[0]})
				switch {
				case err != nil:
					return err
				case r.Ended:
					a.Hint("host %s is back in service", args[0])
				default:
					a.Hint("host %s was not in maintenance", args[0])
				}
				return nil
			})
		},
	}
}

func (a *App) hostDrain() *cobra.Command {
	var wait, remove bool
	cmd := &cobra.Command{
		Use:   "drain HOST",
		Short: "Move all data off a host",
		Long: `Drain all nodes of a host together, so that their data moves to other hosts.
Client I/O continues. It is refused if the other nodes are too few or lack free
space. HOST is a name that "atoll status" shows.

With --remove the host retires. Once its server has no node and is no
controller, its token ends, and when it stops its certificate is revoked.`,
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
	cmd.Flags().BoolVar(&remove, "remove", false, "remove each node once it is drained, and retire the host")
	return cmd
}

func (a *App) hostUndrain() *cobra.Command {
	return &cobra.Command{
		Use:   "undrain HOST",
		Short: "Cancel the drain and the retirement of a host",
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
		return err
	})
	return nodes, err
}
