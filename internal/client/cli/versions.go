package cli

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) volumeSnapshot() *cobra.Command {
	var req atollv1.CreateVersionRequest
	var freeze bool
	cmd := &cobra.Command{
		Use:        "snapshot NAME[@NEW]...",
		SuggestFor: []string{"backup"},
		Short:      "Take a snapshot (a version) of the current state",
		Long: `Take a snapshot of a volume while it is in use. The snapshot, called a version,
copies no data and is stored in the same cluster. It has a number and an
optional name. If you name several volumes, all are captured at the same point
in time. To keep a copy outside the cluster, use "atoll remote".

The version is durable when the command returns. Data that a guest holds only in
memory is not included: flush or freeze its file system first.`,
		Example: "  atoll volume snapshot disk1 -m \"before the upgrade\"\n  atoll volume snapshot disk1@monday\n  atoll volume snapshot data logs --name nightly",
		Args:    someArgs("the name of at least one volume"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.backup(cmd, args, &req, freeze)
		},
	}
	cmd.Flags().StringVar(&req.Name, "name", "", "name of the version")
	cmd.Flags().StringVarP(&req.Memo, "memo", "m", "", "a remark")
	cmd.Flags().BoolVar(&freeze, "freeze", false, freezeUsage)
	cmd.Flags().BoolVar(&req.Protected, "protect", false, "protect the version from deletion until \"atoll unprotect\"")
	return cmd
}

// backup makes versions of one or more volumes at one point.
func (a *App) backup(cmd *cobra.Command, args []string, req *atollv1.CreateVersionRequest, freeze bool) error {
	for _, arg := range args {
		s, err := ParseSpec(arg)
		if err != nil {
			return err
		}
		if s.Version != "" && req.Name != "" && s.Version != req.Name {
			return client.Usagef("versions taken together share one name; got %q and %q", req.Name, s.Version)
		}
		if s.Version != "" {
			req.Name = s.Version
		}
		req.Media = append(req.Media, s.Name)
	}
	if freeze {
		var out bytes.Buffer // the output may be a file on a frozen file system
		frozen := *a
		frozen.Out = &out
		err := a.whileFrozen(req.Media, func() error { return frozen.createVersions(cmd, req) })
		if _, printErr := out.WriteTo(a.Out); err == nil {
			err = printErr
		}
		return err
	}
	return a.createVersions(cmd, req)
}

func (a *App) createVersions(cmd *cobra.Command, req *atollv1.CreateVersionRequest) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		began := time.Now()
		r, err := c.Versions.CreateVersion(ctx, req)
		if err != nil {
			return DidYouMean(ctx, c, req.Media[0], err)
		}
		took := time.Since(began)
		return client.ShowList(&a.App, r, r.Versions, func() {
			for _, v := range r.Versions {
				fmt.Fprintf(a.Out, "%s@%s  version %d, %s\n", v.Medium, versionName(v), v.Number, took.Round(100*time.Microsecond))
			}
		})
	})
}

func (a *App) volumeVersions() *cobra.Command {
	var all, unique bool
	cmd := &cobra.Command{
		Use:   "versions NAME",
		Short: "List the versions of a volume",
		Long: `List the versions of a volume, oldest first. USED is the data that a version
references. With --unique, UNIQUE is the data that only this version references,
which is the space that deleting it would free. On a terminal, a long run of
frequent scheduled versions shows as its first and its last.`,
		Example: "  atoll volume versions disk1 --unique",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := ParseSpec(args[0])
			if err != nil {
				return err
			}
			if s.Version != "" {
				return client.Usagef("%q names a version; want a volume, to list all its versions", args[0])
			}
			call := a.Call
			if unique { // The server reads the maps of all versions.
				call = a.LongCall
			}
			return call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Versions.ListVersions(ctx, &atollv1.ListVersionsRequest{Name: s.Name, Exact: unique, All: all})
				if err != nil {
					return DidYouMean(ctx, c, s.Name, err)
				}
				if !all {
					r.Versions = visible(r.Versions)
				}
				return client.ShowList(&a.App, r, r.Versions, func() { a.printVersions(s.Name, r, unique, !all && !unique && client.IsTerminal(a.Out)) })
			})
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "fold nothing, and include internal versions and those being deleted")
	cmd.Flags().BoolVar(&unique, "unique", false, "compute the space unique to each version (slower)")
	return cmd
}

func (a *App) printVersions(name string, r *atollv1.ListVersionsResponse, unique, fold bool) {
	if len(r.Versions) == 0 {
		a.Hint("no versions yet; take one with: atoll snapshot %s", name)
		return
	}
	headers := []string{">#", "NAME", "TIME", ">SIZE", ">USED"}
	if unique {
		headers = append(headers, ">UNIQUE")
	}
	rows := make([][]string, 0, len(r.Versions))
	before := uint64(0)
	for _, v := range r.Versions {
		row := []string{fmt.Sprint(v.Number), orDash(v.Name), shortTime(v.Time.AsTime()), a.sizeIf(v.SizeBytes), a.Size(v.UsedBytes)}
		if unique && v.UniqueBytes >= 0 {
			row = append(row, a.Size(v.UniqueBytes))
		} else if unique {
			row = append(row, "-")
		}
		rows = append(rows, append(row, notes(v, r.CurParent, r.Last, before)))
		before = v.Number
	}
	if fold {
		rows = foldDense(r, rows)
	}
	a.clippedTable(append(headers, "NOTES"), rows)
}

// notes sums up what else is to be known of a version.
func notes(v *atollv1.Version, curParent, last, before uint64) string {
	var n []string
	add := func(yes bool, text string) {
		if yes {
			n = append(n, text)
		}
	}
	add(v.Last, "last")
	add(v.Release, "release")
	add(v.Protected && !v.OnlyLocked, "protected")
	add(v.LockedUntil != nil, lockText(v.LockedUntil))
	add(v.Deleting, "deleting")
	add(v.Internal, "internal")
	add(v.Number == curParent && curParent != last, "base of cur")
	add(v.Parent != before && v.Parent != 0, fmt.Sprintf("from %d", v.Parent))
	add(len(v.Children) > 0, count(len(v.Children), "clone"))
	text := strings.Join(n, ", ")
	if v.Memo != "" && text != "" {
		return text + "; " + v.Memo
	}
	return text + v.Memo
}

// sizeIf is the size of a volume; media of other kinds have none.
func (a *App) sizeIf(n int64) string {
	if n == 0 {
		return "-"
	}
	return a.Size(n)
}

// shortTime is a time in twelve columns, as ls shows it.
func shortTime(t time.Time) string {
	t = t.Local()
	if t.Year() != time.Now().Year() {
		return t.Format("Jan _2  2006")
	}
	return formatUnambiguous(t, "Jan _2 15:04")
}

// clippedTable is table with the last column cut off at the width of a terminal.
func (a *App) clippedTable(headers []string, rows [][]string) {
	last := len(headers) - 1
	room := client.Columns
	for i, h := range headers[:last] {
		w := client.Width(strings.TrimPrefix(h, ">"))
		for _, r := range rows {
			w = max(w, client.Width(r[i]))
		}
		room -= w + 2
	}
	for _, r := range rows {
		r[last] = client.Clip(r[last], max(room, len(headers[last]), 10))
	}
	a.Table(headers, rows)
}

// deleteVersions deletes and tells what it gives back.
func (a *App) deleteVersions(ctx context.Context, c *api.Client, what string, req *atollv1.DeleteVersionRequest) error {
	r, err := c.Versions.DeleteVersion(ctx, req)
	if err != nil {
		return DidYouMean(ctx, c, req.Name, err)
	}
	return a.Show(r, func() {
		verb, room := "deleted", ""
		if req.DryRun {
			verb = "would delete"
		}
		if r.Bytes > 0 {
			room = fmt.Sprintf(" (%s per replica)", a.Size(r.Bytes))
		}
		fmt.Fprintf(a.Out, "%s %s%s\n", verb, what, room)
	})
}

// purgeVersions deletes all versions that are not protected.
func (a *App) purgeVersions(ctx context.Context, c *api.Client, name string, dry bool) error {
	r, err := (&Image{C: c, Name: name}).List(ctx)
	if err != nil {
		return DidYouMean(ctx, c, name, err)
	}
	kept := 0
	for _, v := range r.Versions {
		if v.Protected {
			kept++
			continue
		}
		if err := a.deleteVersions(ctx, c, name+"@"+versionName(v), &atollv1.DeleteVersionRequest{Name: Numbered(name, v), DryRun: dry}); err != nil {
			return err
		}
	}
	if kept > 0 {
		a.Hint("%s kept: protected", count(kept, "version"))
	}
	return nil
}

// renameVersion gives a version a new name, which may have the form NAME@NEW.
func (a *App) renameVersion(cmd *cobra.Command, from, name string) error {
	s, err := new(snapFlag).version("vol/" + from) // The caller has removed the optional prefix.
	if err != nil {
		return err
	}
	if vol, version, ok := strings.Cut(volumeName(name), "@"); ok {
		if name = version; vol != s.Name {
			return client.Usagef("a version cannot move to another medium; want %s@NEW", s.Name)
		}
	}
	return a.updateVersion(cmd, &atollv1.UpdateVersionRequest{Name: s.String(), NewName: &name})
}

func (a *App) snapProtect(yes bool) *cobra.Command {
	var snap snapFlag
	use, short := "protect", "Protect a version from deletion"
	if !yes {
		use, short = "unprotect", "Allow a version to be deleted"
	}
	cmd := &cobra.Command{
		Use:   use + " NAME@VERSION",
		Short: short,
		Args:  exactArgs(1, "NAME@VERSION"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := snap.version(args[0])
			if err != nil {
				return err
			}
			return a.updateVersion(cmd, &atollv1.UpdateVersionRequest{Name: s.String(), Protected: &yes})
		},
	}
	if yes {
		a.addUntil(cmd, &snap)
	}
	snap.add(cmd)
	return cmd
}

func (a *App) updateVersion(cmd *cobra.Command, req *atollv1.UpdateVersionRequest) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Versions.UpdateVersion(ctx, req)
		if err != nil {
			return DidYouMean(ctx, c, req.Name, err)
		}
		return a.Show(r, func() {
			text := ""
			if req.Protected != nil {
				text = "  not protected"
				if r.Protected {
					text = "  protected"
				}
			}
			fmt.Fprintf(a.Out, "%s@%s%s\n", r.Medium, versionName(r), text)
		})
	})
}

func (a *App) volumeRelease() *cobra.Command {
	return &cobra.Command{
		Use:   "release NAME[@VERSION]",
		Short: "Mark a version as the release (NAME@release)",
		Long: `Point NAME@release at a version. If you name no version, one is taken of the
current state.`,
		Example: "  atoll volume release disk1@monday\n  atoll volume release disk1",
		Args:    exactArgs(1, "NAME or NAME@VERSION"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := ParseSpec(args[0])
			if err != nil {
				return err
			}
			if s.Version == "" {
				s.Version = versionCur
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Versions.ReleaseVersion(ctx, &atollv1.ReleaseVersionRequest{Name: s.String()})
				if err != nil {
					return DidYouMean(ctx, c, s.String(), err)
				}
				return a.Show(r, func() {
					fmt.Fprintf(a.Out, "%s@%s  released (version %d)\n", s.Name, versionName(r), r.Number)
				})
			})
		},
	}
}

func (a *App) volumeRestore() *cobra.Command {
	var discard, force bool
	cmd := &cobra.Command{
		Use:     "restore NAME@VERSION",
		Aliases: []string{"rollback"},
		Short:   "Roll a volume back to a version",
		Long: `Roll a volume back to a version. This is immediate, whatever its size. The
current state is first saved as a version, so the rollback can be undone, unless
you pass --discard. That version does not become NAME@last. Later versions are
kept. If a connected NBD client has written to the volume, the command asks
first, and that client's later requests fail.`,
		Example: "  atoll volume restore disk1@monday\n  atoll volume restore disk1@last --discard",
		Args:    exactArgs(1, "NAME@VERSION"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var none snapFlag
			s, err := none.version(args[0])
			if err != nil {
				return err
			}
			return a.restore(cmd, s, !discard, force)
		},
	}
	cmd.Flags().BoolVar(&discard, "discard", false, "do not save the current state as a version")
	cmd.Flags().BoolVar(&force, "force", false, forceUsage+"; implies --yes")
	addYes(cmd, restoreUsage)
	return cmd
}

// restore takes a volume back to a version.
func (a *App) restore(cmd *cobra.Command, s Spec, keep, force bool) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		var r *atollv1.RestoreVersionResponse
		err := a.fenceIfBusy(ctx, c, s.Name, force, func() (err error) {
			r, err = c.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: s.String(), Backup: keep})
			return err
		})
		if err != nil {
			return DidYouMean(ctx, c, s.String(), err)
		}
		v, err := (&Image{C: c, Name: s.Name}).Volume(ctx)
		if err == nil && kindOf(v.Kind) == kindVolume {
			err = KeepSize(ctx, c, s.Name, v.Properties, ExactSize(r.Version.Properties, r.Version.SizeBytes))
		}
		if err != nil {
			return err
		}
		return a.Show(r, func() {
			fmt.Fprintf(a.Out, "restored %s to version %s of %s\n", s.Name, versionName(r.Version), moment(r.Version.Time.AsTime()))
			for _, loss := range r.Losses {
				a.Hint("the replaced state was damaged, and had lost %s", loss)
			}
			for _, line := range r.Exposed {
				a.Hint("%s", line)
			}
			if v := r.Saved; v != nil {
				a.Hint("undo with: %s %s@%s", cmd.CommandPath(), s.Name, versionName(v))
			}
		})
	})
}

// someArgs wants at least one argument.
func someArgs(want string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) == 0 {
			return client.Usagef("want %s", want)
		}
		return nil
	}
}
