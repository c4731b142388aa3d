package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) quotaCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "quota NAME [SIZE|none]",
		Short: "Show or set a volume's space quota",
		Long: `Show or set the space quota of a volume. Usage counts its data and its versions
once, without replication. Within a few seconds of reaching the quota, writes
fail as on a full disk; reads and deletes still work.

"atoll user quota" limits everything that a user owns, and "atoll fs quota" with
a path limits a directory.`,
		Example: "  atoll volume quota disk1 20G\n  atoll volume quota disk1\n  atoll volume quota disk1 none",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				return a.setQuota(cmd, &atollv1.SetQuotaRequest{Name: volumeName(args[0])}, args[1])
			}
			v, err := a.Volume(cmd, args[0], true)
			if err != nil {
				return err
			}
			return a.showQuota(&atollv1.Quota{Bytes: v.QuotaBytes, UsedBytes: v.GetLiveBytes()})
		},
	}
}

func (a *App) userQuota() *cobra.Command {
	return &cobra.Command{
		Use:   "quota USER [SIZE|none]",
		Short: "Show or set a user's space quota",
		Long: `Show or set the combined space quota of a user's volumes, file systems and
databases. Usage includes versions and the trash, and excludes replication.`,
		Example: "  atoll user quota alice 500G",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				return a.setQuota(cmd, &atollv1.SetQuotaRequest{User: args[0]}, args[1])
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Users.ListUsers(ctx, &atollv1.ListUsersRequest{})
				if err != nil {
					return err
				}
				for _, u := range r.Users {
					if u.Name == args[0] {
						return a.showQuota(&atollv1.Quota{Bytes: u.QuotaBytes, UsedBytes: u.UsedBytes})
					}
				}
				return fmt.Errorf("user %q: %w", args[0], atoll.ErrNotExist)
			})
		},
	}
}

func (a *App) setQuota(cmd *cobra.Command, r *atollv1.SetQuotaRequest, size string) (err error) {
	if size != "none" {
		if r.Bytes, err = client.ParseSize(size); err != nil {
			return err
		}
		if r.Bytes == 0 {
			return client.Usagef("a quota of 0: want a size such as 20G, or none")
		}
	}
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		q, err := c.Names.SetQuota(ctx, r)
		if err != nil {
			return DidYouMean(ctx, c, r.Name, err)
		}
		return a.showQuota(q)
	})
}

func (a *App) showQuota(q *atollv1.Quota) error {
	return a.Show(q, func() { fmt.Fprintln(a.Out, a.quotaLine(q.Bytes, q.UsedBytes)) })
}

// quotaLine says how much of a quota is used.
func (a *App) quotaLine(quota, used int64) string {
	if quota == 0 {
		return a.Size(used) + " used, no quota"
	}
	return fmt.Sprintf("%s of %s used (%d%%)", a.Size(used), a.Size(quota), 100*used/quota)
}
