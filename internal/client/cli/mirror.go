package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// mirrorCommand is "atoll mirror".
func (a *App) mirrorCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "mirror",
		GroupID: groupVersions,
		Short:   "Keep read-only copies of another cluster's media, and fail over",
		Long: `A mirror is a group of media that two clusters have. They are writable in one,
the source, and read-only in the other, the follower, which fetches the changes
at an interval. Each command acts on the cluster that it is sent to, and needs
an administrator.`,
	}
	cmd.AddCommand(a.mirrorCreate(), a.mirrorList(), a.mirrorSync(), a.mirrorSet(), a.mirrorDemote(), a.mirrorPromote(), a.mirrorResync(), a.mirrorRemove())
	return cmd
}

const mirrorArg = "the name of a mirror"

func (a *App) mirrorCreate() *cobra.Command {
	var interval time.Duration
	req := &atollv1.CreateMirrorRequest{}
	cmd := &cobra.Command{
		Use:   "create MIRROR REMOTE MEDIUM...",
		Short: "Follow media of another cluster",
		Long: `Create read-only media here that follow those of REMOTE, a cluster that was added
with "atoll remote add". All media of a mirror are always of the same moment.`,
		Example: "  atoll mirror create shop east shop/disk shop/files shop/db --interval 10s",
		Args:    cobra.MinimumNArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Name, req.Remote, req.Interval = args[0], args[1], durationpb.New(interval)
			req.Media = volumeNames(args[2:])
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				return showReply(ctx, a, c.Mirrors.CreateMirror, req, func(r *atollv1.Mirror) {
					fmt.Fprintf(a.Out, "mirror %s follows %s every %v: %s\n", req.Name, req.Remote, interval, strings.Join(r.Media, ", "))
					a.Hint("wait for the first copy with: atoll mirror sync %s", req.Name)
				})
			})
		},
	}
	client.DurationVar(cmd.Flags(), &interval, "interval", time.Minute, "how often to fetch the changes; at least 10s")
	cmd.Flags().StringVar(&req.Directory, "into", "", "put the new media into this directory")
	cmd.Flags().StringVar(&req.Redundancy, "redundancy", "", "of the new media: replicas=N or ec=K+M")
	cmd.Flags().BoolVar(&req.Unencrypted, "unencrypted", false, "store encrypted media as plaintext if this cluster has no key")
	return cmd
}

func (a *App) mirrorList() *cobra.Command {
	return &cobra.Command{
		Use:     "ls [MIRROR]",
		Aliases: []string{"list", "status"},
		Short:   "List mirrors, how current they are, and what keeps them behind",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Mirrors.ListMirrors(ctx, &atollv1.ListMirrorsRequest{Name: strings.Join(args, "")})
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, r, r.Mirrors, func() { a.printMirrors(r.Mirrors) })
			})
		},
	}
}

// mirrorOf returns the mirror that a medium belongs to, or nil if there is none or the user may not know.
func mirrorOf(ctx context.Context, c *api.Client, medium string) *atollv1.Mirror {
	r, err := c.Mirrors.ListMirrors(ctx, &atollv1.ListMirrorsRequest{})
	if err != nil {
		return nil
	}
	for _, m := range r.Mirrors {
		if slices.Contains(m.Media, medium) {
			return m
		}
	}
	return nil
}

func (a *App) printMirrors(all []*atollv1.Mirror) {
	if len(all) == 0 {
		a.Hint(`no mirrors; "atoll mirror create" makes one`)
		return
	}
	var rows [][]string
	for _, m := range all {
		remote, copied, state := orDash(m.Remote), "never", "ok"
		if m.Copied != nil {
			copied = client.Ago(m.Copied.AsTime())
		}
		switch {
		case m.Problem != nil:
			state = strings.TrimPrefix(m.Problem.Code, "mirror-")
		case m.Diverged:
			state = "diverged"
		case m.Error != "":
			state = "failing"
		case m.PendingBytes > 0:
			state = a.Size(m.PendingBytes) + " received"
		}
		rows = append(rows, []string{m.Name, m.Role, remote, m.Interval.AsDuration().String(), copied, state, strings.Join(m.Media, ", ")})
	}
	a.Table([]string{"NAME", "ROLE", "REMOTE", "EVERY", "COPIED", "STATE", "MEDIA"}, rows)
	for _, m := range all {
		a.printMirrorTrouble(m.Problem.GetText(), m.Problem.GetFix())
		if m.Error != "" && m.Error != m.Problem.GetText() {
			a.printMirrorTrouble(m.Name+": "+m.Error, m.Hint)
		}
	}
}

// printMirrorTrouble prints a paragraph with what is wrong and what to do, unless text is empty.
func (a *App) printMirrorTrouble(text, fix string) {
	if text == "" {
		return
	}
	fmt.Fprintln(a.Out)
	a.Wrapped("", client.Printable(text))
	if fix != "" {
		a.Wrapped("  → ", client.Printable(fix))
	}
}

// mirrorAction returns the RunE of a command that changes one mirror. The server bounds how long it takes.
func (a *App) mirrorAction(call func(context.Context, *api.Client, string) (*atollv1.Mirror, error), print func(*atollv1.Mirror)) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
			r, err := call(ctx, c, args[0])
			if err != nil {
				return err
			}
			return a.Show(r, func() { print(r) })
		})
	}
}

func (a *App) printSynced(m *atollv1.Mirror) {
	fmt.Fprintf(a.Out, "mirror %s is up to date; its last transfer was %s\n", m.Name, a.Size(m.ReceivedBytes))
	if m.Problem != nil {
		a.Hint("%s; %s", m.Problem.Text, m.Problem.Fix)
	}
	if m.Error != "" && m.Error != m.Problem.GetText() {
		a.Hint("%s", m.Error)
	}
}

func (a *App) mirrorSync() *cobra.Command {
	req := &atollv1.SyncMirrorRequest{}
	cmd := &cobra.Command{
		Use:   "sync MIRROR",
		Short: "Fetch the source's changes now, and wait for them",
		Long: `Return when this cluster, the follower, has every write that the source
acknowledged before the command. If you interrupt it, the transfer goes on.`,
		Args: exactArgs(1, mirrorArg),
		RunE: a.mirrorAction(func(ctx context.Context, c *api.Client, name string) (*atollv1.Mirror, error) {
			req.Name = name
			return c.Mirrors.SyncMirror(ctx, req)
		}, a.printSynced),
	}
	cmd.Flags().BoolVar(&req.Restart, "restart", false, "give up the snapshot that is being fetched, for a new one")
	cmd.Flags().BoolVar(&req.Full, "full", false, "restart, and fetch all data instead of the changes; --restart undoes it")
	return cmd
}

func (a *App) mirrorSet() *cobra.Command {
	var interval time.Duration
	cmd := &cobra.Command{
		Use:     "set MIRROR --interval DURATION",
		Short:   "Change how often a follower fetches changes",
		Example: "  atoll mirror set shop --interval 5m",
		Args:    exactArgs(1, mirrorArg),
		RunE: a.mirrorAction(func(ctx context.Context, c *api.Client, name string) (*atollv1.Mirror, error) {
			if interval == 0 {
				return nil, client.Usagef("want --interval")
			}
			return c.Mirrors.UpdateMirror(ctx, &atollv1.UpdateMirrorRequest{Name: name, Interval: durationpb.New(interval)})
		}, func(m *atollv1.Mirror) { fmt.Fprintf(a.Out, "mirror %s follows every %v\n", m.Name, interval) }),
	}
	client.DurationVar(cmd.Flags(), &interval, "interval", 0, "how often to fetch the changes; at least 10s")
	return cmd
}

func (a *App) mirrorDemote() *cobra.Command {
	return &cobra.Command{
		Use:   "demote MIRROR",
		Short: "Make the source read-only, so that the follower can take over",
		Long: `Make the media read-only here, with all that was written to them. Volumes must
have no clients. This cluster follows the other once that is promoted.`,
		Args: exactArgs(1, mirrorArg),
		RunE: a.mirrorAction(func(ctx context.Context, c *api.Client, name string) (*atollv1.Mirror, error) {
			return c.Mirrors.DemoteMirror(ctx, &atollv1.DemoteMirrorRequest{Name: name})
		}, func(m *atollv1.Mirror) {
			fmt.Fprintf(a.Out, "mirror %s is read-only here: %s\n", m.Name, strings.Join(m.Media, ", "))
			if m.Problem.GetCode() == "mirror-diverged" {
				a.Hint("to go on with the other cluster's data, run here: atoll mirror resync %s", m.Name)
			} else {
				a.Hint("unless the other cluster is the source already, run there: atoll mirror promote %s", m.Name)
			}
			if m.Remote == "" {
				a.Hint("to follow it, add it here: atoll remote add NAME atoll://HOST:PORT --credentials-file FILE")
			}
		}),
	}
}

func (a *App) mirrorPromote() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "promote MIRROR",
		Short: "Make a follower's media writable",
		Long: `Fetch the last changes of the other cluster, which must have been demoted, and
make the media writable here. With --force the other cluster is not asked, and
changes that have not arrived stay there.`,
		Example: "  atoll mirror promote shop\n  atoll mirror promote shop --force    # the other cluster is lost",
		Args:    exactArgs(1, mirrorArg),
		RunE: a.mirrorAction(func(ctx context.Context, c *api.Client, name string) (*atollv1.Mirror, error) {
			return c.Mirrors.PromoteMirror(ctx, &atollv1.PromoteMirrorRequest{Name: name, Force: force})
		}, func(m *atollv1.Mirror) {
			fmt.Fprintf(a.Out, "mirror %s is writable here: %s\n", m.Name, strings.Join(m.Media, ", "))
			a.Hint("not mirrored: unnamed versions unless protected or released, schedules, quotas, limits, logins, cluster settings")
			if m.Error == "" && m.Hint != "" {
				a.Hint("%s", m.Hint)
			}
			if force {
				a.Hint("when the other cluster is back, run there: atoll mirror demote %s && atoll mirror resync %[1]s", m.Name)
			}
		}),
	}
	cmd.Flags().BoolVar(&force, "force", false, "go on from the current snapshot, without the other cluster")
	return cmd
}

func (a *App) mirrorResync() *cobra.Command {
	return &cobra.Command{
		Use:   "resync MIRROR",
		Short: "Follow the source again after both clusters have changed",
		Long: `Keep this follower's diverged state as a protected version of each medium, and
fetch what the source has changed since the last snapshot that both have.`,
		Args: exactArgs(1, mirrorArg),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				req := &atollv1.ResyncMirrorRequest{Name: args[0]}
				return showReply(ctx, a, c.Mirrors.ResyncMirror, req, func(r *atollv1.ResyncMirrorResponse) {
					a.printSynced(r.Mirror)
					if r.Kept == "" {
						return
					}
					fmt.Fprintf(a.Out, "each medium's former state is its version %s\n", r.Kept)
					a.Hint("use it with: atoll clone %s@%s NAME", r.Mirror.Media[0], r.Kept)
				})
			})
		},
	}
}

func (a *App) mirrorRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "rm MIRROR",
		Short: "End a mirror; its media stay, and become writable",
		Long: `End this cluster's side of a mirror. A follower's media become writable at its
current snapshot, or go to the trash if it has none yet. A follower also ends
the source's side, if it can reach it.`,
		Args: exactArgs(1, mirrorArg),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				req := &atollv1.RemoveMirrorRequest{Name: args[0]}
				return showReply(ctx, a, c.Mirrors.RemoveMirror, req, func(r *atollv1.RemoveMirrorResponse) {
					fmt.Fprintf(a.Out, "removed mirror %s\n", args[0])
					if !r.PeerRemoved {
						a.Hint("if the other cluster still has it, run there: atoll mirror rm %s", args[0])
					}
				})
			})
		},
	}
}

// mirrorVersion returns the version that readers of a mirrored volume get. It stands for the head.
func (m *Image) mirrorVersion(ctx context.Context, vol *atollv1.Volume) (*atollv1.Version, error) {
	r, err := m.C.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: m.Name, All: true})
	if err != nil {
		return nil, err
	}
	for _, v := range r.Versions {
		if v.Number == vol.MirrorVersion && !v.Deleting {
			return v, nil
		}
	}
	return nil, api.WithHint(fmt.Errorf("volume %q is still receiving a version: %w", m.Name, atoll.ErrBusy), fmt.Sprintf("retry after %q", "atoll mirror sync "+vol.Mirror))
}

// mirrorText describes the mirror that keeps a medium read-only; it is empty for a writable one.
func mirrorText(v *atollv1.Volume) string {
	if v.Mirror == "" {
		return ""
	}
	return v.Mirror + " (read-only)"
}
