package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// nodeInfo is "atoll node info".
func (a *App) nodeInfo() *cobra.Command {
	return &cobra.Command{
		Use:               "info ID",
		Aliases:           []string{"show"},
		Short:             "Show details of a node",
		Example:           "  atoll node info 3",
		Args:              exactArgs(1, "a node's number"),
		ValidArgsFunction: a.CompleteNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := nodeID(args[0])
			if err != nil {
				return err
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
				if err != nil {
					return err
				}
				for _, n := range r.Nodes {
					if n.Id == id {
						return a.Show(n, func() { a.printNode(n) })
					}
				}
				return api.WithHint(fmt.Errorf("node %d: %w", id, atoll.ErrNotExist), `"atoll node ls" lists the nodes`)
			})
		},
	}
}

func (a *App) printNode(n *atollv1.Node) {
	a.line("id", "%d", n.Id)
	a.line("state", "%s, %s", n.State, n.Condition)
	if n.DownSince != nil {
		a.line("down since", "%s", moment(n.DownSince.AsTime()))
	}
	a.lineIf("host", n.Host)
	a.lineIf("rack", n.Rack)
	a.lineIf("class", n.DiskClass)
	a.lineIf("address", n.Address)
	a.lineIf("path", n.Directory)
	a.lineIf("disk", n.Disk)
	if n.TotalBytes > 0 { // a node that is down reports nothing
		a.line("space", "%s of %s free", a.Size(n.FreeBytes), a.Size(n.TotalBytes))
		a.line("segments", "%d, %d open", n.Segments, n.OpenSegments)
		a.line("errors", "%d", n.Errors)
	}
	if d := n.AppendP99.AsDuration(); d > 0 {
		a.line("append p99", "%v", d.Round(10*time.Microsecond))
	}
	a.line("copysets", "%d", n.Copysets)
	if text := a.movesText(n); text != "-" {
		a.line("repair", "%s", text)
	}
	a.lineIf("copy error", n.CopyError)
	if n.Heir != 0 {
		a.line("replaced by", "node %d", n.Heir)
	}
}
