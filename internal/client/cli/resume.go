package cli

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// clusterResume is "atoll cluster resume".
func (a *App) clusterResume() *cobra.Command {
	var dryRun, yes bool
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Let retention, schedules and expiry delete again after a restore",
		Long: `Restored metadata may have older settings. So after a restore, rules, schedules,
the trash and lifecycle rules delete nothing, while new versions and copies go
on. Correct the settings, and then run this command.

Run it with --dry-run first, and check the users, grants, access keys,
certificates and public buckets that it lists. That list ends with the pause.

It lists what the present settings do not keep, and asks if there is anything.
Each rule or schedule deletes its part by the end of its next run. Status then
stops reporting the restore.`,
		Args:    cobra.NoArgs,
		Example: "  atoll cluster resume --dry-run\n  atoll cluster resume",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error { return a.resumeDeletion(ctx, c, dryRun, yes) })
		},
	}
	cmd.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only list the access and what would be deleted")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return cmd
}

func (a *App) resumeDeletion(ctx context.Context, c *api.Client, dryRun, yes bool) error {
	r, err := c.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{DryRun: true})
	switch {
	case err != nil:
		return err
	case !r.Paused:
		return a.Show(r, func() { fmt.Fprintln(a.Out, "nothing to resume: deletion is not paused") })
	case dryRun:
		return a.Show(r, func() { printDue(a.Out, "would delete", r, len(r.Due)) })
	}
	printDue(a.Err, "will delete", r, maxExpiringShown)
	if !yes && (len(r.Due)+len(r.Unchecked) > 0 || len(mediumProblems(r)) > 0) {
		if ok, err := a.confirm("resume deletion?"); err != nil || !ok {
			return err
		}
	}
	if _, err := c.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{}); err != nil {
		return err
	}
	return a.Show(r, func() { fmt.Fprintln(a.Out, "deletion resumed") })
}

// mediumProblems returns the problems of a restore, except the notes that follow each one.
func mediumProblems(r *atollv1.ResumeDeletionResponse) (list []*atollv1.Problem) {
	for _, p := range r.Problems {
		if p.Code != "deletion-paused" && p.Code != "restore-unverified" {
			list = append(list, p)
		}
	}
	return list
}

func printDue(w io.Writer, verb string, r *atollv1.ResumeDeletionResponse, limit int) {
	for _, p := range mediumProblems(r) {
		fmt.Fprintln(w, client.Printable(p.Text))
	}
	if len(r.Access) > 0 {
		fmt.Fprintln(w, "the restore may have brought back access that had ended; this is in force:")
	}
	for _, line := range r.Access {
		fmt.Fprintln(w, " ", client.Printable(line))
	}
	shown := r.Due[:min(len(r.Due), limit)]
	for _, d := range shown {
		fmt.Fprintln(w, verb, client.Printable(describeDue(d)))
	}
	if more := len(r.Due) + int(r.Omitted) - len(shown); more > 0 {
		fmt.Fprintf(w, "%s %d more\n", verb, more)
	}
	for _, text := range r.Unchecked {
		fmt.Fprintln(w, "cannot check", client.Printable(text))
	}
	if len(r.Due)+len(r.Unchecked) == 0 {
		fmt.Fprintln(w, "nothing is due for deletion")
	}
}

func describeDue(d *atollv1.DueDeletion) string {
	switch d.Kind {
	case "copy":
		return fmt.Sprintf("the copy %s@%d of %s at %s", d.Name, d.Version, moment(d.Time.AsTime()), d.Remote)
	case "version":
		return fmt.Sprintf("the version %s@%d of %s", d.Name, d.Version, moment(d.Time.AsTime()))
	case "trash":
		return fmt.Sprintf("%s, in the trash since %s", d.Name, moment(d.Time.AsTime()))
	case "bucket":
		return "what the lifecycle rules of " + d.Name + " expire"
	}
	return d.Kind + " " + d.Name
}
