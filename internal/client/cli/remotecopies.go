package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// remoteAndNames accepts a remote and at least one more argument.
func remoteAndNames(what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) < 2 {
			return client.Usagef("want a remote and at least one %s", what)
		}
		return nil
	}
}

func volumeNames(args []string) (names []string) {
	for _, arg := range args {
		names = append(names, volumeName(arg))
	}
	return names
}

// taskFlags declares the flags of a command that starts tasks.
func taskFlags(cmd *cobra.Command, rate *int64) {
	cmd.Flags().Bool("detach", false, `print the tasks and return; "atoll task ls" shows their progress`)
	if rate != nil {
		cmd.Flags().Var((*rateValue)(rate), "rate", "limit each task's traffic, such as 50M a second")
	}
}

func (a *App) remoteCopy() *cobra.Command {
	q := &atollv1.CopyToRemoteRequest{}
	cmd := &cobra.Command{
		Use:   "copy REMOTE NAME[@VERSION]...",
		Short: "Copy media to a store",
		Long: `Copy media to a store. Only what has changed since an earlier copy is sent.
Media that are named without a version get a new one, all at the same moment.

The servers do the work, and continue when this command or a server ends. Copy
the same NAME@VERSION again to resume a copy that was canceled or has failed.
Retention never deletes these copies; "atoll remote forget" does.`,
		Example:           "  atoll remote copy vault disk1\n  atoll remote copy vault pg/data pg/wal\n  atoll remote copy vault photos@2026 --rate 20M --detach",
		Args:              remoteAndNames("medium"),
		ValidArgsFunction: a.completeRemote(true),
		Annotations:       map[string]string{listedKind: kindAny.listed()},
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Remote, q.Media = args[0], volumeNames(args[1:])
			return a.runRemoteTasks(cmd, func(ctx context.Context, c *api.Client) (*atollv1.RemoteTasks, error) {
				return c.Remotes.CopyToRemote(ctx, q)
			})
		},
	}
	taskFlags(cmd, &q.Rate)
	return cmd
}

func (a *App) remoteSchedule() *cobra.Command {
	var keep string
	var off bool
	var flags retentionFlags
	cmd := &cobra.Command{
		Use:   "schedule REMOTE NAME...",
		Short: "Copy the versions that media's schedules make",
		Long: `Copy the versions that a medium's schedule makes ("atoll schedule") to a store,
beginning with the newest one. --keep says how many copies stay there, written
like a schedule: "daily=30,monthly=12" keeps the last copy of each of 30 days
and 12 months. The default is the medium's schedule as it is now. The space of
the other copies is freed. If a change deletes copies, the command lists them
and asks.

Media whose schedules have the same interval are copied as of one instant. The
setting stays with a medium, not with its name; "atoll remote rule" also covers
media that come later.`,
		Example: `  atoll schedule disk1 hourly=24
  atoll remote schedule vault disk1 --keep hourly=24,daily=30
  atoll remote schedule vault disk1 --off`,
		Args:              remoteAndNames("medium"),
		ValidArgsFunction: a.completeRemote(true),
		Annotations:       map[string]string{listedKind: kindAny.listed()},
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				names, change := volumeNames(args[1:]), &atollv1.ListExpiringCopiesRequest{}
				for _, name := range names {
					change.Schedules = append(change.Schedules, &atollv1.SetRemoteScheduleRequest{Remote: args[0], Name: name, Keep: keep, Off: off})
				}
				change.Schedules[len(names)-1].Together = names
				if flags.dryRun {
					return a.showExpiring(ctx, c, change)
				}
				ctx, failure := a.confirmTogether(ctx, c, change, flags.yes)
				if failure != nil {
					return failure
				}
				out := &atollv1.ListRemotesResponse{}
				for _, q := range change.Schedules {
					failure = a.Long(ctx, c, "", func(ctx context.Context) error {
						r, err := c.Remotes.SetRemoteSchedule(ctx, q)
						if err == nil {
							out.Media = append(out.Media, r)
						}
						return err
					})
					if failure != nil {
						break
					}
				}
				if len(out.Media) == 0 {
					return failure
				}
				return errors.Join(failure, client.ShowList(&a.App, out, out.Media, func() {
					for _, m := range out.Media {
						if name := client.Printable(m.Medium); off {
							fmt.Fprintf(a.Out, "%s: no longer copied to %s; its copies stay there\n", name, m.Remote)
						} else {
							fmt.Fprintf(a.Out, "%s: copied to %s every %s, keeping %s\n", name, m.Remote, atoll.FormatDuration(m.Interval.AsDuration()), m.Keep)
						}
					}
				}))
			})
		},
	}
	cmd.Flags().StringVar(&keep, "keep", "", "which copies stay in the store, such as daily=30,monthly=12")
	cmd.Flags().BoolVar(&off, "off", false, "stop copying; the copies stay")
	flags.add(cmd)
	cmd.MarkFlagsMutuallyExclusive("keep", "off")
	return cmd
}

func (a *App) remoteCopies() *cobra.Command {
	return &cobra.Command{
		Use:   "copies REMOTE [NAME]",
		Short: "List the copies in a store",
		Long: `List the copies in a store, whichever cluster made them. DATA is what a restore
writes, and SENT what the copy added to the store. SOURCE identifies the cluster
and the medium, whatever its name. Other commands take a copy as NAME@VERSION,
as SOURCE@VERSION, or by its ID.

To read a copy without a restore, name it NAME@VERSION@REMOTE, as in
"atoll ls photos@last@vault:/".`,
		Example:           "  atoll remote copies vault\n  atoll remote copies vault disk1 -o json",
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			q := &atollv1.ListCopiesRequest{Remote: args[0], Name: strings.Join(volumeNames(args[1:]), "")}
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				r, err := c.Remotes.ListCopies(ctx, q)
				if err != nil {
					return err
				}
				if r.Omitted > 0 {
					a.Hint("%d more copies are not listed; name a medium", r.Omitted)
				}
				return client.ShowList(&a.App, r, r.Copies, func() { a.printStoreContents(q.Remote, r) })
			})
		},
	}
}

func (a *App) printCopies(copies []*atollv1.Copy) {
	if len(copies) == 0 {
		a.Hint("no copies")
		return
	}
	rows := make([][]string, len(copies))
	for i, c := range copies {
		name, made := "-", "-"
		if c.Name != "" {
			name, made = fmt.Sprintf("%s@%d", c.Name, c.Version), shortTime(c.Time.AsTime())
		}
		if c.VersionName != "" {
			name += " (" + c.VersionName + ")"
		}
		if c.MediumDeleted {
			name += " (medium deleted)"
		} else if c.CurrentName != "" && c.CurrentName != c.Name {
			name += " (now " + c.CurrentName + ")"
		}
		if c.LockedUntil != nil {
			name += " (" + lockText(c.LockedUntil) + ")"
		}
		source := "-"
		if cluster, medium, known := strings.Cut(c.Source, "/"); known {
			source = fmt.Sprintf("%.8s/%.8s", cluster, medium)
		}
		if c.Damaged {
			name += " DAMAGED"
		}
		id := c.Id[strings.LastIndexByte(c.Id, '-')+1:]
		rows[i] = []string{id[:min(len(id), 8)], orDash(c.Kind), made, a.Size(c.UsedBytes), a.Size(c.SentBytes), source, name}
	}
	a.Table([]string{"ID", "KIND", "TIME", ">DATA", ">SENT", "SOURCE", "COPY"}, rows)
}

func (a *App) remoteVerify() *cobra.Command {
	q := &atollv1.VerifyRemoteRequest{}
	cmd := &cobra.Command{
		Use:   "verify REMOTE [NAME[@VERSION]|ID]",
		Short: "Check copies without restoring them",
		Long: `Check that the store has every object that its copies need. With --read, also
download all data and check it. The exit code is 8 if a copy is damaged; the
next copy of that medium sends the lost data again.`,
		Example:           "  atoll remote verify vault\n  atoll remote verify vault disk1 --read",
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Remote, q.Copy = args[0], strings.Join(volumeNames(args[1:]), "")
			return a.runRemoteTasks(cmd, func(ctx context.Context, c *api.Client) (*atollv1.RemoteTasks, error) {
				return c.Remotes.VerifyRemote(ctx, q)
			})
		},
	}
	cmd.Flags().BoolVar(&q.Read, "read", false, "download and check all data")
	taskFlags(cmd, &q.Rate)
	return cmd
}

func (a *App) remoteRestore() *cobra.Command {
	q := &atollv1.RestoreFromRemoteRequest{}
	var at string
	cmd := &cobra.Command{
		Use:   "restore REMOTE (NAME[@VERSION]|ID)... | --all",
		Short: "Create media from copies in a store",
		Long: `Create media from copies, with their kind, size, settings and owner. NAME alone
is the newest copy of the medium of that name. If it could mean several, the
command lists their sources, which you can give instead. Nothing is overwritten.

--all restores every medium under its last name, or says why not, and fails if
one that was not deleted is missing. It also restores named, protected, locked
and released versions, users, access keys, settings, directories and rules; the
rules stay paused until you resume them. It can be run again.

A version that was locked is locked again, for at most a year, and nobody can
delete its medium until then. The command says how to extend a longer lock.
--as, --allow-holes and --no-locks leave the locks out.

A medium refuses clients until it is whole. The servers do the work, and
continue when this command or a server ends. If a restore fails, run it again
to resume.`,
		Example: `  atoll remote restore vault --all
  atoll remote restore vault disk1@41 --as disk1-monday
  atoll remote restore vault photos --at "2026-01-31 12:00"`,
		Args: func(_ *cobra.Command, args []string) error {
			switch {
			case len(args) == 0 || q.All == (len(args) > 1):
				return client.Usagef("want a remote, and either the copies to restore or --all")
			case q.NewName != "" && len(args) != 2:
				return client.Usagef("--as takes a single copy")
			case q.Live && !q.All:
				return client.Usagef("--live needs --all")
			}
			return nil
		},
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Remote, q.Copies, q.NewName = args[0], volumeNames(args[1:]), volumeName(q.NewName)
			if cmd.Flags().Changed("at") {
				t, err := parseSince(at, time.Now())
				if err != nil {
					return err
				}
				q.At = timestamppb.New(t)
			}
			return a.runRemoteTasks(cmd, func(ctx context.Context, c *api.Client) (*atollv1.RemoteTasks, error) {
				return c.Remotes.RestoreFromRemote(ctx, q)
			})
		},
	}
	f := cmd.Flags()
	f.BoolVar(&q.All, "all", false, "restore all media, users, access keys, settings and rules")
	f.BoolVar(&q.Live, "live", false, "with --all, leave out the media that had been deleted")
	f.BoolVar(&q.MediaOnly, "media-only", false, "with --all, restore only media and their directories")
	f.BoolVar(&q.Versions, "versions", false, "also restore each medium's earlier copies, as versions")
	f.BoolVar(&q.NoLocks, "no-locks", false, "do not lock the versions that were locked, as for a drill")
	f.StringVar(&q.Cluster, "from", "", "take only this cluster's copies: the first part of their SOURCE")
	f.StringVar(&q.NewName, "as", "", "restore under this name")
	f.BoolVar(&q.AllowHoles, "allow-holes", false, "restore what is intact of a damaged copy; list the rest, and exit with 10")
	f.StringVar(&at, "at", "", "ignore copies after this time, or of less than this age, such as 36h")
	f.StringVar(&q.Redundancy, "redundancy", "", "replicas=N or ec=K+M; default: as the original")
	taskFlags(cmd, &q.Rate)
	return cmd
}

func (a *App) remoteForget() *cobra.Command {
	q := &atollv1.PruneRemoteRequest{}
	var yes bool
	cmd := &cobra.Command{
		Use:   "forget REMOTE (NAME[@VERSION]|ID)...",
		Short: "Permanently delete copies from a store, and free their space",
		Long: `Permanently delete copies from a store, and free the space that no other copy
needs. NAME alone is every copy of that name. The other copies stay complete.
In a bucket with Object Lock, the data stay until their locks end.`,
		Example:           "  atoll remote forget vault disk1@41\n  atoll remote forget vault old-disk -n",
		Args:              remoteAndNames("copy"),
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Remote, q.Copies = args[0], volumeNames(args[1:])
			if q.DryRun || !yes {
				if err := a.previewForget(cmd, q); err != nil || q.DryRun {
					return err
				}
			}
			return a.runRemoteTasks(cmd, func(ctx context.Context, c *api.Client) (*atollv1.RemoteTasks, error) {
				r, err := c.Remotes.PruneRemote(ctx, q)
				if err == nil && a.Output == "table" {
					fmt.Fprintf(a.Out, "deleted %s\n", api.Counted(len(r.Notes), "copy", "copies"))
					r.Notes = nil
				}
				return r, err
			})
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVarP(&q.DryRun, "dry-run", "n", false, "only list what would be deleted")
	taskFlags(cmd, nil)
	return cmd
}

// previewForget lists what a request would delete, or asks whether it should.
func (a *App) previewForget(cmd *cobra.Command, q *atollv1.PruneRemoteRequest) error {
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		r, err := c.Remotes.PruneRemote(ctx, &atollv1.PruneRemoteRequest{Remote: q.Remote, Copies: q.Copies, DryRun: true})
		if err != nil {
			return err
		}
		if q.DryRun {
			return a.Show(r, func() {
				for _, label := range r.Notes {
					fmt.Fprintf(a.Out, "would delete %s\n", client.Printable(label))
				}
			})
		}
		return a.Confirm("permanently delete %s from %s?", api.Counted(len(r.Notes), "copy", "copies"), q.Remote)
	})
}

func (a *App) remotePrune() *cobra.Command {
	var unfinished bool
	var purgeAfter string
	cmd := &cobra.Command{
		Use:   "prune REMOTE",
		Short: "Free the space in a store that no copy needs",
		Long: `Free the space that no copy needs, such as that of copies that were never
finished. It deletes no copy. Retention and "atoll remote forget" prune too.

A bucket with versioning keeps what is deleted, and so frees nothing. Give it a
lifecycle rule for noncurrent versions, or pass --purge-after to permanently
remove what has been deleted for that long. Locked objects stay.`,
		Example:           "  atoll remote prune vault\n  atoll remote prune vault --purge-after 30d",
		Args:              exactArgs(1, "a remote"),
		ValidArgsFunction: a.completeRemote(false),
		RunE: func(cmd *cobra.Command, args []string) error {
			q := &atollv1.PruneRemoteRequest{Remote: args[0], Unfinished: unfinished}
			if purgeAfter != "" {
				age, err := atoll.ParseDuration(purgeAfter)
				if err != nil {
					return client.UsageError{Err: err}
				}
				q.PurgeAfter = durationpb.New(age)
			}
			return a.runRemoteTasks(cmd, func(ctx context.Context, c *api.Client) (*atollv1.RemoteTasks, error) {
				return c.Remotes.PruneRemote(ctx, q)
			})
		},
	}
	cmd.Flags().StringVar(&purgeAfter, "purge-after", "", "purge objects that were deleted this long ago, such as 30d")
	cmd.Flags().BoolVar(&unfinished, "unfinished", false, "delete unfinished copies now, not after a day; other clusters' start over")
	taskFlags(cmd, nil)
	return cmd
}
