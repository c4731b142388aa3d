package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// maxExpiringShown bounds what is listed before deletion resumes. A dry run lists more.
const maxExpiringShown = 20

// retentionFlags are the flags of a command that can make retention delete copies.
type retentionFlags struct{ dryRun, yes bool }

func (f *retentionFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&f.dryRun, "dry-run", "n", false, "only list the copies that the change would delete")
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask before copies are deleted")
}

// addYes gives a command the flag that confirms the losses of its calls.
func addYes(cmd *cobra.Command, usage string) *cobra.Command {
	cmd.Flags().BoolP("yes", "y", false, usage)
	return cmd
}

// showExpiring is the dry run of a change of retention.
func (a *App) showExpiring(ctx context.Context, c *api.Client, q *atollv1.ListExpiringCopiesRequest) error {
	r, err := c.Remotes.ListExpiringCopies(ctx, q)
	if err != nil {
		return err
	}
	return client.ShowList(&a.App, r, r.Copies, func() {
		if len(r.Copies) == 0 {
			fmt.Fprintln(a.Out, "would delete no copy")
		}
		for _, c := range r.Copies {
			fmt.Fprintf(a.Out, "would delete %s@%d of %s\n", client.Printable(c.Name), c.Version, moment(c.Time.AsTime()))
		}
		if r.Omitted > 0 {
			fmt.Fprintf(a.Out, "would delete %d more\n", r.Omitted)
		}
	})
}

// confirmTogether asks once for the remote schedules of several media, whose calls would each ask. It returns the
// context for those calls.
func (a *App) confirmTogether(ctx context.Context, c *api.Client, q *atollv1.ListExpiringCopiesRequest, yes bool) (context.Context, error) {
	r, err := c.Remotes.ListExpiringCopies(ctx, q)
	if err != nil {
		return nil, err
	}
	if loss := api.LossOfCopies(r); loss != nil {
		return api.Confirmed(ctx), a.ConfirmLoss(loss, yes)
	}
	return ctx, nil
}
