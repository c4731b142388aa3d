package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) remoteScrub() *cobra.Command {
	q := &atollv1.SetRemoteScrubRequest{}
	var every time.Duration
	var percent int32
	cmd := &cobra.Command{
		Use:   "scrub REMOTE",
		Short: "Show or change the schedule on which a store is verified",
		Long: `A scrub verifies all copies in a store, and downloads and checks a share of
their data, another share each time. The default is 2 percent every 7 days, so
all data are read in a year. Without flags, this shows the schedule and the last
result. Any flag but --off turns scrubs on.`,
		Example:           "  atoll remote scrub vault\n  atoll remote scrub nas --every 1d --percent 10",
		Args:              exactArgs(1, "a remote"),
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name = args[0]
			if cmd.Flags().Changed("every") {
				q.Interval = durationpb.New(every)
			}
			if cmd.Flags().Changed("percent") {
				q.Percent = &percent
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				scrub, err := applyScrub(ctx, c, q)
				if err != nil {
					return err
				}
				return a.Show(scrub, func() { a.printScrub(q.Name, scrub) })
			})
		},
	}
	f := cmd.Flags()
	client.DurationVar(f, &every, "every", 0, "time between scrubs, such as 7d")
	f.Int32Var(&percent, "percent", 0, "share of the data that each scrub downloads, 0 to 100")
	f.BoolVar(&q.Now, "now", false, "start the next scrub now")
	f.BoolVar(&q.Off, "off", false, "start no more scrubs")
	return cmd
}

// applyScrub returns a store's schedule after the changes that q has, if any.
func applyScrub(ctx context.Context, c *api.Client, q *atollv1.SetRemoteScrubRequest) (*atollv1.RemoteScrub, error) {
	if q.Off || q.Now || q.Interval != nil || q.Percent != nil {
		return c.Remotes.SetRemoteScrub(ctx, q)
	}
	list, err := c.Remotes.ListRemotes(ctx, &atollv1.ListRemotesRequest{})
	if err != nil {
		return nil, err
	}
	for _, r := range list.Remotes {
		if r.Name == q.Name && r.Scrub == nil {
			return nil, fmt.Errorf("remote %q is not a store: %w", q.Name, atoll.ErrInvalid)
		} else if r.Name == q.Name {
			return r.Scrub, nil
		}
	}
	return nil, api.WithHint(fmt.Errorf("remote %q: %w", q.Name, atoll.ErrNotExist), `"atoll remote ls" lists the remotes`)
}

func (a *App) printScrub(name string, s *atollv1.RemoteScrub) {
	if s.Off {
		fmt.Fprintf(a.Out, "%s: not scrubbed\n", name)
	} else {
		fmt.Fprintf(a.Out, "%s: scrubbed every %s, reading %d%% of the data\n", name, atoll.FormatDuration(s.Interval.AsDuration()), s.Percent)
	}
	if s.Error != "" {
		a.Wrapped("  ", fmt.Sprintf("the last verification failed %s ago: %s", client.Ago(s.Verified.AsTime()), client.Printable(s.Error)))
	} else if s.Verified != nil {
		fmt.Fprintf(a.Out, "  last verified %s ago\n", client.Ago(s.Verified.AsTime()))
	}
}

// restoredWithHoles reports whether a task has made a medium that lacks data.
func restoredWithHoles(t *atollv1.Task) bool { return t.State == "done" && t.Remote.GetLoss() != nil }

func (a *App) printLoss(w *atollv1.RemoteWork) {
	loss := w.Loss
	fmt.Fprintf(a.Out, "  WITH HOLES: up to %s are lost, and read as zeros\n", a.Size(loss.Bytes))
	for _, r := range loss.Ranges {
		fmt.Fprintf(a.Out, "  lost: %d bytes at offset %d\n", r.Length, r.Offset)
	}
	for _, path := range loss.Files {
		fmt.Fprintf(a.Out, "  file with holes: %s\n", client.Printable(path))
	}
	if loss.MoreRanges || loss.MoreFiles {
		fmt.Fprintln(a.Out, "  this list is incomplete; the server's log may have more")
	}
	if loss.Index {
		a.Wrapped("  ", "its index has holes, so any file or key may be missing, outdated or unreadable: copy out what you need, and delete it")
	}
}

// printStoreContents lists the complete copies, and then the unfinished ones.
func (a *App) printStoreContents(remote string, r *atollv1.ListCopiesResponse) {
	a.printCopies(r.Copies)
	if len(r.Unfinished) > 0 {
		fmt.Fprintln(a.Out, "\nunfinished (running or interrupted):")
		a.printCopies(r.Unfinished)
		a.Hint("%q deletes the interrupted ones", "atoll remote prune "+remote+" --unfinished")
	}
}
