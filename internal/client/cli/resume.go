package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// clusterResume is "atoll cluster resume".
func (a *App) clusterResume() *cobra.Command {
	var dryRun, accessOnly, yes bool
	cmd := &cobra.Command{
		Use:   "resume",
		Short: "Admit users and let retention delete again after a restore",
		Long: `Restored metadata may have access that had ended, and older settings. So after a
restore, the cluster accepts no password, access key or certificate, and no
bucket is public. Rules, schedules, the trash and lifecycle rules delete
nothing, while new versions and copies go on.

Run this command on a server, or with a server's token. It lists the users,
grants, keys, certificates and public buckets, and what the present settings do
not keep, and asks if there is anything. First end the access that should not
be there, and correct the settings.

Each rule or schedule deletes its part by the end of its next run. Status then
stops reporting the restore.`,
		Args:    cobra.NoArgs,
		Example: "  atoll cluster resume --dry-run\n  atoll cluster resume --access-only\n  atoll cluster resume",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error { return a.resume(ctx, c, dryRun, accessOnly, yes) })
		},
	}
	cmd.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only list the access and what would be deleted")
	cmd.Flags().BoolVar(&accessOnly, "access-only", false, "admit users and keys, but leave deletion paused")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	return cmd
}

func (a *App) resume(ctx context.Context, c *api.Client, dryRun, accessOnly, yes bool) error {
	r, err := c.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{DryRun: true, AccessOnly: accessOnly})
	if err != nil {
		return err
	}
	var parts []string
	if r.AccessPaused {
		parts = append(parts, "access")
	}
	deletes := r.Paused && !accessOnly
	if deletes {
		parts = append(parts, "deletion")
	}
	what := strings.Join(parts, " and ")
	list := func(w io.Writer, verb string, limit int) {
		if printAccess(w, r); deletes {
			printDue(w, verb, r, limit)
		}
	}
	switch {
	case what == "" && accessOnly:
		return a.Show(r, func() { fmt.Fprintln(a.Out, "nothing to resume: access is not paused") })
	case what == "":
		return a.Show(r, func() { fmt.Fprintln(a.Out, "nothing to resume: deletion is not paused") })
	case dryRun:
		return a.Show(r, func() { list(a.Out, "would delete", len(r.Due)) })
	}
	list(a.Err, "will delete", maxExpiringShown)
	if !yes && (r.AccessPaused && len(r.Access) > 0 || deletes && len(r.Due)+len(r.Unchecked)+len(mediumProblems(r)) > 0) {
		if err := a.Confirm("resume %s?", what); err != nil {
			return err
		}
	}
	if _, err := c.Cluster.ResumeDeletion(ctx, &atollv1.ResumeDeletionRequest{AccessOnly: accessOnly}); err != nil {
		return err
	}
	return a.Show(r, func() { fmt.Fprintln(a.Out, what, "resumed") })
}

// mediumProblems returns the problems of a restore, except the notes that follow each one.
func mediumProblems(r *atollv1.ResumeDeletionResponse) (list []*atollv1.Problem) {
	for _, p := range r.Problems {
		if p.Code != "access-paused" && p.Code != "deletion-paused" && p.Code != "restore-unverified" {
			list = append(list, p)
		}
	}
	return list
}

func printAccess(w io.Writer, r *atollv1.ResumeDeletionResponse) {
	if len(r.Access) > 0 {
		fmt.Fprintln(w, "the restore has brought back this access, and the passwords of that time; some may have ended since:")
	} else if r.AccessPaused {
		fmt.Fprintln(w, "there is no access to review")
	}
	for _, line := range r.Access {
		fmt.Fprintln(w, " ", client.Printable(line))
	}
}

func printDue(w io.Writer, verb string, r *atollv1.ResumeDeletionResponse, limit int) {
	for _, p := range mediumProblems(r) {
		fmt.Fprintln(w, client.Printable(p.Text))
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
