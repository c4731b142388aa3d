package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) remoteRule() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rule",
		Short: "Copy media, directories or everything on a schedule",
		Long: `A rule copies media to a store on a schedule, and deletes old copies. It goes by
names, so it also covers media that are created or renamed later. The media of
one rule are copied as of one instant, and kept and restored as a group.`,
	}
	cmd.AddCommand(a.ruleSet(), a.ruleList(), a.ruleRemove(),
		a.ruleUpdate("pause", "Stop a rule from making and deleting copies", &atollv1.UpdateRemoteRuleRequest{Paused: new(true)}),
		a.ruleUpdate("resume", "Resume a paused rule, beginning with a copy", &atollv1.UpdateRemoteRuleRequest{Paused: new(false)}),
		a.ruleUpdate("run", "Start a rule's next copies now", &atollv1.UpdateRemoteRuleRequest{Run: true}))
	return cmd
}

func (a *App) completeRule(_ *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.complete(args, prefix, func(ctx context.Context, c *api.Client) (names []string, err error) {
		r, err := c.Remotes.ListRemoteRules(ctx, &atollv1.ListRemoteRulesRequest{})
		for _, rule := range r.GetRules() {
			names = append(names, rule.Name)
		}
		return names, err
	})
}

func (a *App) ruleSet() *cobra.Command {
	q := &atollv1.SetRemoteRuleRequest{}
	var flags retentionFlags
	var keepDeleted, lock string
	cmd := &cobra.Command{
		Use:   "set RULE REMOTE (NAME... | --all) --keep SCHEDULE",
		Short: "Add or change a rule",
		Long: `Add a rule, or replace all settings of one. Each NAME is a medium or a
directory. --keep is both the schedule and the retention: "hourly=24,daily=30"
copies now and then every hour, and keeps the last copy of each of 24 hours and
30 days. If several rules for a remote cover a medium, the one with the longest
matching NAME copies it.

With --lock, the bucket's Object Lock keeps all that the rule's copies need for
at least that long, and the rule goes on extending the locks. Nobody can free
that space earlier. If somebody deletes the copies, "atoll remote add --as-of"
still reads them.

The command asks if the change deletes copies, which it lists, if it shortens or
drops the rule's lock, and before it locks for over a year.`,
		Example: `  atoll remote rule set nightly vault --all --keep daily=30,monthly=12
  atoll remote rule set pg vault pg/data pg/wal --keep hourly=24,daily=30
  atoll remote rule set vms vault vm --exclude vm/tmp --keep daily=7 --at 02:30
  atoll remote rule set nightly vault --all --keep daily=30 --lock 30d`,
		Args: func(_ *cobra.Command, args []string) error {
			switch {
			case len(args) < 2 || q.All == (len(args) > 2):
				return client.Usagef("want a name for the rule, a remote, and either names or --all")
			case q.Keep == "":
				return client.Usagef("want --keep, such as daily=30")
			}
			return nil
		},
		Annotations: map[string]string{listedKind: kindAny.listed()},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 0 {
				return a.completeRule(cmd, args, prefix)
			}
			return a.completeRemote(true)(cmd, args[1:], prefix)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name, q.Remote = args[0], args[1]
			q.Paths, q.Exclude = rulePaths(args[2:]), rulePaths(q.Exclude)
			if cmd.Flags().Changed("keep-deleted") {
				d, err := atoll.ParseDuration(keepDeleted)
				if err != nil || d <= 0 {
					return client.Usagef("--keep-deleted %q: want a positive time, such as 30d", keepDeleted)
				}
				q.KeepDeleted = durationpb.New(d)
			}
			if cmd.Flags().Changed("lock") {
				if err := a.askRuleLock(q, lock, flags); err != nil {
					return err
				}
			}
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error { return a.setRule(ctx, c, q, flags) })
		},
	}
	cmd.Flags().BoolVar(&q.All, "all", false, "cover every medium of the cluster")
	cmd.Flags().StringVar(&q.Keep, "keep", "", "when to copy and what to keep, such as daily=30")
	cmd.Flags().StringArrayVar(&q.Exclude, "exclude", nil, "leave out this medium or directory; repeatable")
	cmd.Flags().StringVar(&q.At, "at", "", "time of daily and rarer copies, as HH:MM (default 00:00)")
	cmd.Flags().StringVar(&q.TimeZone, "time-zone", "", "zone of that time, such as Europe/Berlin (default UTC)")
	cmd.Flags().StringVar(&keepDeleted, "keep-deleted", "", "delete a deleted medium's copies after this time, such as 90d (default: never)")
	cmd.Flags().StringVar(&lock, "lock", "", "keep the copies locked in the store for at least this long, such as 30d")
	flags.add(cmd)
	cmd.Flags().Lookup("yes").Usage = "do not ask before copies are deleted, or locks are shortened or set for over a year"
	return cmd
}

// askRuleLock puts the length of a rule's locks into q, and asks before a long one.
func (a *App) askRuleLock(q *atollv1.SetRemoteRuleRequest, text string, flags retentionFlags) error {
	length, err := atoll.ParseDuration(text)
	if err != nil || length <= 0 {
		return client.Usagef("--lock %q: want a positive time, such as 30d", text)
	}
	q.Lock = durationpb.New(length)
	longest := max(length, length+length/2) // The sum may overflow.
	return a.confirmLock(longest, flags.yes || flags.dryRun, fmt.Sprintf("the copies in %s for %s to %s", q.Remote, lockLength(length), lockLength(longest)))
}

func rulePaths(names []string) (paths []string) {
	for _, name := range volumeNames(names) {
		paths = append(paths, strings.TrimSuffix(name, "/"))
	}
	return paths
}

func (a *App) setRule(ctx context.Context, c *api.Client, q *atollv1.SetRemoteRuleRequest, flags retentionFlags) error {
	if flags.dryRun {
		return a.showExpiring(ctx, c, &atollv1.ListExpiringCopiesRequest{Rule: q})
	}
	return showReply(ctx, a, c.Remotes.SetRemoteRule, q, func(r *atollv1.SetRemoteRuleResponse) {
		a.printRule(r.Rule)
		for _, note := range r.Notes {
			a.Wrapped("  - ", note)
		}
	})
}

// ruleKeep describes a rule's schedule and retention.
func ruleKeep(r *atollv1.RemoteRule) string {
	text := r.Keep
	if r.At != "" || r.TimeZone != "" {
		text += fmt.Sprintf(" at %s %s", cmp.Or(r.At, "00:00"), cmp.Or(r.TimeZone, "UTC"))
	}
	if r.KeepDeleted != nil {
		text += ", deleted media " + atoll.FormatDuration(r.KeepDeleted.AsDuration())
	}
	if r.Lock != nil {
		text += ", locked for " + lockLength(r.Lock.AsDuration())
	}
	return text
}

func (a *App) printRule(r *atollv1.RemoteRule) {
	if r.Paused {
		fmt.Fprintf(a.Out, "%s: paused; its copies stay in %s\n", r.Name, r.Remote)
		return
	}
	fmt.Fprintf(a.Out, "%s: copies %s to %s every %s, keeping %s\n",
		r.Name, api.Counted(int(r.Media), "medium", "media"), r.Remote, atoll.FormatDuration(r.Interval.AsDuration()), ruleKeep(r))
}

func (a *App) ruleUpdate(verb, short string, q *atollv1.UpdateRemoteRuleRequest) *cobra.Command {
	cmd := &cobra.Command{
		Use:               verb + " RULE",
		Short:             short,
		Args:              exactArgs(1, "a rule"),
		ValidArgsFunction: a.completeRule,
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Name = args[0]
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				return showReply(ctx, a, c.Remotes.UpdateRemoteRule, q, func(r *atollv1.RemoteRule) {
					a.printRule(r)
					if q.Run {
						a.Hint(`the copies are starting; "atoll remote status" shows when they have arrived`)
					}
				})
			})
		},
	}
	if q.GetPaused() {
		addYes(cmd, "do not ask before a wider rule deletes its old copies of the media")
	}
	return cmd
}

func (a *App) ruleRemove() *cobra.Command {
	cmd := &cobra.Command{
		Use:               "rm RULE",
		Short:             "Remove a rule; its copies stay",
		Args:              exactArgs(1, "a rule"),
		ValidArgsFunction: a.completeRule,
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				req := &atollv1.RemoveRemoteRuleRequest{Name: args[0]}
				return showReply(ctx, a, c.Remotes.RemoveRemoteRule, req, func(*atollv1.RemoveRemoteRuleResponse) {
					fmt.Fprintf(a.Out, "removed rule %s; its copies stay\n", args[0])
				})
			})
		},
	}
	return addYes(cmd, "do not ask before the rule's locks run out, or a wider rule deletes its old copies of the media")
}

func (a *App) ruleList() *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the rules, and the media that are not protected",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				r, err := c.Remotes.ListRemoteRules(ctx, &atollv1.ListRemoteRulesRequest{})
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, r, r.Rules, func() {
					a.printRules(r.Rules)
					a.printUnprotected("", r.Unprotected)
				})
			})
		},
	}
}

func (a *App) printRules(rules []*atollv1.RemoteRule) {
	if len(rules) == 0 {
		a.Hint(`no rules; see "atoll remote rule set --help"`)
		return
	}
	var rows [][]string
	for _, r := range rules {
		state := "active"
		if r.Paused {
			state = "paused"
		}
		covers := cmp.Or(strings.Join(r.Paths, " "), "(all)")
		if len(r.Exclude) > 0 {
			covers += " except " + strings.Join(r.Exclude, " ")
		}
		rows = append(rows, []string{r.Name, r.Remote, state, fmt.Sprint(r.Media), ruleKeep(r), covers})
	}
	a.Table([]string{"RULE", "REMOTE", "STATE", ">MEDIA", "KEEP", "COVERS"}, rows)
	for _, r := range rules {
		if r.Error != "" {
			a.Wrapped("  - ", r.Name+": "+client.Printable(r.Error))
		}
		if r.LockedUntil != nil {
			a.Wrapped("  - ", r.Name+": "+lockText(r.LockedUntil))
		}
		if r.LockError != "" {
			a.Wrapped("  - ", r.Name+": "+client.Printable(r.LockError))
		}
	}
}

func (a *App) printUnprotected(prefix string, u *atollv1.UnprotectedMedia) {
	if u.GetCount() == 0 {
		return
	}
	text := "not protected: " + client.Printable(strings.Join(u.Names, ", "))
	if more := int(u.Count) - len(u.Names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	a.Wrapped(prefix, text+`; see "atoll remote rule"`)
}
