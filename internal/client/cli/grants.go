package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) grantCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "grant [PATH [USER read|write|none]]",
		Short: "Share a medium or directory with another user, or list grants",
		Long: `Let another user read or write a medium, or all of the owner's media in a
directory. Write access changes contents only. "none" withdraws the grant.
Withdrawing or lowering a grant closes the user's connections.

With only a path, list the grants that cover it. With no arguments, list all
that you have given or got.`,
		Example: "  atoll grant photos bob read\n  atoll grant projects bob write\n  atoll grant photos bob none\n  atoll grant photos",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 2 || len(args) > 3 {
				return client.Usagef("want a path, a user, and read, write or none")
			}
			if len(args) > 0 && strings.Contains(args[0], ":/") {
				return client.Usagef("a grant covers a whole file system, not a path in it")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return a.Call(cmd, func(ctx context.Context, c *api.Client) error { return a.listGrants(ctx, c, "") })
			}
			return a.eachPath(cmd, args[:1], func(ctx context.Context, c *api.Client, path string) error {
				if len(args) == 1 {
					return a.listGrants(ctx, c, path)
				}
				return a.setGrant(ctx, c, &atollv1.SetGrantRequest{Path: path, User: args[1], Access: args[2]})
			})
		},
	}
}

func (a *App) listGrants(ctx context.Context, c *api.Client, path string) error {
	r, err := c.Names.ListGrants(ctx, &atollv1.ListGrantsRequest{Path: path})
	if err != nil {
		return DidYouMean(ctx, c, path, err)
	}
	return client.ShowList(&a.App, r, r.Grants, func() {
		var rows [][]string
		for _, g := range r.Grants {
			access := g.Access
			if g.Trashed {
				access += ", once it is restored from the trash"
			}
			rows = append(rows, []string{g.Path, g.Kind, g.Owner, g.User, access})
		}
		a.Table([]string{"PATH", "KIND", "OWNER", "USER", "ACCESS"}, rows)
	})
}

// setGrant also names the directories by which the user keeps more access than was asked for.
func (a *App) setGrant(ctx context.Context, c *api.Client, r *atollv1.SetGrantRequest) error {
	set, err := c.Names.SetGrant(ctx, r)
	if err != nil {
		return err
	}
	list, _ := c.Names.ListGrants(ctx, &atollv1.ListGrantsRequest{Path: set.Path}) // A failure costs only the hint.
	return a.Show(set, func() {
		if set.Access == "none" {
			fmt.Fprintf(a.Out, "%s has no grant for %s\n", set.User, set.Path)
		} else {
			fmt.Fprintf(a.Out, "%s can %s %s\n", set.User, set.Access, set.Path)
		}
		for _, g := range list.GetGrants() {
			if g.User == set.User && g.Access != set.Access && set.Access != "write" && !g.Trashed {
				a.Hint("%s can still %s it by the grant for the directory %s", g.User, g.Access, g.Path)
			}
		}
	})
}
