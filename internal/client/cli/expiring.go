package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// maxExpiringShown bounds the copies that are listed before a change of retention. A dry run lists more.
const maxExpiringShown = 20

// retentionFlags are the flags of a command that can make retention delete copies.
type retentionFlags struct{ dryRun, yes bool }

func (f *retentionFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&f.dryRun, "dry-run", "n", false, "only list the copies that the change would delete")
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask before copies are deleted")
}

// reviewRetention lists the copies that a change deletes, and reports whether to make it. An older server
// cannot list them, which is an error only for a dry run, or if the change needs a newer one.
func (a *App) reviewRetention(ctx context.Context, c *api.Client, q *atollv1.ListExpiringCopiesRequest, f retentionFlags, needsNewer bool) (bool, error) {
	r, err := c.Remotes.ListExpiringCopies(ctx, q)
	switch {
	case errors.Is(err, atoll.ErrUnsupported) && !f.dryRun && !needsNewer:
		return true, nil
	case err != nil:
		return false, err
	case f.dryRun:
		return false, client.ShowList(&a.App, r, r.Copies, func() {
			if len(r.Copies) == 0 {
				fmt.Fprintln(a.Out, "would delete no copy")
			}
			printExpiring(a.Out, "would delete", r, len(r.Copies))
		})
	case len(r.Copies) == 0:
		return true, nil
	}
	printExpiring(a.Err, "will delete", r, maxExpiringShown)
	if f.yes || !a.interactive() {
		return true, nil
	}
	return a.confirm("permanently delete %s?", plural(len(r.Copies)+int(r.Omitted), "copy", "copies"))
}

func printExpiring(w io.Writer, verb string, r *atollv1.ListCopiesResponse, limit int) {
	shown := r.Copies[:min(len(r.Copies), limit)]
	for _, c := range shown {
		fmt.Fprintf(w, "%s %s@%d of %s\n", verb, client.Printable(c.Name), c.Version, moment(c.Time.AsTime()))
	}
	if more := len(r.Copies) + int(r.Omitted) - len(shown); more > 0 {
		fmt.Fprintf(w, "%s %d more\n", verb, more)
	}
}

// interactive reports whether a person can see a question and answer it.
func (a *App) interactive() bool {
	in, isFile := a.In.(io.Writer)
	return isFile && client.IsTerminal(in) && client.IsTerminal(a.Err)
}
