package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) nodeRemove() *cobra.Command {
	var lost, dryRun, yes bool
	cmd := &cobra.Command{
		Use:   "remove ID",
		Short: "Remove a node from the cluster permanently",
		Long: `Remove a node from the cluster permanently. A node that is up must be drained
first. For a node that is down, repair onto other nodes starts immediately.
To reuse the disk, empty it and run "atoll node add". If the whole machine is
leaving, also revoke its server with "atoll certificate revoke".

Removal is refused if it would lose data. With --lost, the command lists the
affected media and asks. The cluster never reads the disk again, even if it
comes back.`,
		Args:    cobra.ExactArgs(1),
		Example: "  atoll node remove 3\n  atoll node remove 3 --lost",
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := nodeID(args[0])
			if err != nil {
				return err
			}
			affected := 0
			if lost || dryRun {
				affected, err = a.showLosses(cmd, id)
				if err != nil || dryRun {
					return err
				}
			}
			if lost && !yes {
				if err := a.Confirm("give up the data of %s?", a.nodeName(cmd, id)); err != nil {
					return err
				}
			}
			call := a.Call
			if !lost { // The server first searches all media for losses.
				call = a.LongCall
			}
			return call(cmd, func(ctx context.Context, c *api.Client) error {
				if _, err := c.Cluster.SetNode(ctx, &atollv1.SetNodeRequest{Id: id, State: "removed", Lost: lost}); err != nil {
					return err
				}
				a.Hint("node %d is removed", id)
				if affected > 0 {
					a.Hint(`once all other nodes are up, run "atoll verify" on the listed media`)
					a.Hint("delete those that fail, also from the trash, and restore their copies")
				}
				return nil
			})
		},
	}
	cmd.Flags().BoolVar(&lost, "lost", false, "remove a dead disk even if media lose data")
	cmd.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only list the media that lose data with the node")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return cmd
}

// nodeName names a node with its disk, or only by its number if the server does not say more.
func (a *App) nodeName(cmd *cobra.Command, id uint32) string {
	name := fmt.Sprint("node ", id)
	_ = a.Call(cmd, func(ctx context.Context, c *api.Client) error { // The removal itself reports a failing server.
		r, err := c.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
		for _, n := range r.GetNodes() {
			if n.Id == id && n.Directory != "" {
				name += client.Printable(fmt.Sprintf(" (disk %s on %s)", n.Directory, n.Host))
			}
		}
		return err
	})
	return name
}

// showLosses prints the media that lose data with a node, and returns their number.
func (a *App) showLosses(cmd *cobra.Command, id uint32) (affected int, err error) {
	err = a.LongCall(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Cluster.ListLosses(ctx, &atollv1.ListLossesRequest{Node: id})
		if err != nil {
			return err
		}
		affected = len(r.Losses)
		return client.ShowList(&a.App, r, r.Losses, func() {
			if affected == 0 {
				a.Hint("no medium in the catalog loses data with node %d", id)
				return
			}
			remarks := map[string]string{"trashed": " (in the trash)", "detached": " (deleted, kept for clones)"}
			var rows [][]string
			for _, l := range r.Losses {
				rows = append(rows, []string{l.Kind, a.lossText(l), l.Name + remarks[l.State]})
			}
			a.Table([]string{"KIND", "LOSES", "NAME"}, rows)
			a.Hint("this assumes that no node that is down comes back")
		})
	})
	return affected, err
}

func (a *App) lossText(l *atollv1.Loss) string {
	switch {
	case l.Extent == "all":
		return "everything"
	case l.Extent == "shared":
		return "shared data"
	case l.Extent != "part":
		return l.Extent
	case l.Bytes == 0:
		return "recent writes"
	case l.Unsealed:
		return a.Size(l.Bytes) + " and recent writes"
	}
	return "about " + a.Size(l.Bytes)
}
