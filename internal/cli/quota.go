package cli

import (
	"context"
	"fmt"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/atoll"
)

func (a *App) quotaCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "quota NAME [SIZE|none]",
		Short:   "Show or set how much a volume, file system or database may take",
		GroupID: "use",
		Long: `Show or set how much a volume, file system or database may take: one copy of its
data and of what its versions keep. When that is used up, writes fail as on a full
disk, a few seconds later at most; reading and deleting go on.

"atoll user quota" does the same for all that a user owns, and "atoll fs quota" for a
directory.`,
		Example: "  atoll quota disk1 20G\n  atoll quota disk1\n  atoll quota disk1 none",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				return a.setQuota(cmd, &atollv1.SetQuotaRequest{Name: volumeName(args[0])}, args[1])
			}
			v, err := a.volume(cmd, args[0], true)
			if err != nil {
				return err
			}
			return a.showQuota(&atollv1.Quota{Bytes: v.QuotaBytes, UsedBytes: v.GetLiveBytes()})
		},
	}
}

func (a *App) userQuota() *cobra.Command {
	return &cobra.Command{
		Use:     "quota USER [SIZE|none]",
		Short:   "Show or set how much all that a user owns may take",
		Long:    `Show or set how much all volumes, file systems and databases of a user may take together: one copy, with versions and with what is in the trash.`,
		Example: "  atoll user quota alice 500G",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				return a.setQuota(cmd, &atollv1.SetQuotaRequest{User: args[0]}, args[1])
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Users.ListUsers(ctx, connect.NewRequest(&atollv1.ListUsersRequest{}))
				if err != nil {
					return err
				}
				for _, u := range r.Msg.Users {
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
		if r.Bytes, err = parseSize(size); err != nil {
			return err
		}
		if r.Bytes == 0 {
			return usagef("a quota of 0: want a size such as 20G, or none")
		}
	}
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		q, err := c.Names.SetQuota(ctx, connect.NewRequest(r))
		if err != nil {
			return a.didYouMean(ctx, c, r.Name, err)
		}
		return a.showQuota(q.Msg)
	})
}

func (a *App) showQuota(q *atollv1.Quota) error {
	return a.show(q, func() { fmt.Fprintln(a.Out, a.quotaLine(q.Bytes, q.UsedBytes)) })
}

// quotaLine says how much of a quota is used.
func (a *App) quotaLine(quota, used int64) string {
	if quota == 0 {
		return a.size(used) + " used, no quota"
	}
	return fmt.Sprintf("%s of %s used (%d%%)", a.size(used), a.size(quota), 100*used/quota)
}
