package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) volumeCheck() *cobra.Command {
	var full bool
	cmd := &cobra.Command{
		Use:   "check NAME",
		Short: "Check a volume; with --read, verify and repair its replicas",
		Long: `Check the volume's map against its log and against the segments that the nodes
report.

With --read, every node reads its replicas and verifies all checksums. Damaged
blocks are repaired from a good replica, and missing replicas are rebuilt. The
volume then reads all its data. Client I/O continues during the check.

Exit code 8: damage was found that could not be repaired. Exit code 7: some
nodes did not respond, or a repair has to wait.`,
		Example: `  atoll volume check disk1
  atoll volume check disk1 --read`,
		Args: exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				r, err := a.checkMedium(ctx, c, args[0], &atollv1.CheckVolumeRequest{Name: volumeName(args[0]), ReadAll: full})
				if err != nil {
					return DidYouMean(ctx, c, args[0], err)
				}
				return a.printCheck(args[0], full, r)
			})
		},
	}
	cmd.Flags().BoolVar(&full, "read", false, "read and verify every replica, and repair damage")
	return cmd
}

// checkMedium checks one medium. If that does not finish, it prints the first damage found so far on standard error.
func (a *App) checkMedium(ctx context.Context, c *api.Client, name string, req *atollv1.CheckVolumeRequest) (r *atollv1.CheckVolumeResponse, err error) {
	err = a.Long(ctx, c, name, func(ctx context.Context) error {
		if r, err = c.Volumes.CheckVolume(ctx, req); err != nil && a.Output == "table" {
			for _, problem := range progress.From(ctx).Report().Problems {
				fmt.Fprintf(a.Err, "%-10s  %s: %s\n", "damaged", name, client.Printable(problem))
			}
		}
		return err
	})
	return r, err
}

// printCheck tells what a check found, and returns an error unless all is well.
func (a *App) printCheck(name string, full bool, r *atollv1.CheckVolumeResponse) error {
	if a.Output != "table" {
		if err := a.JSON(r); err != nil {
			return err
		}
	} else {
		if full {
			fmt.Fprintf(a.Out, "replicas   %s read and verified, %s damaged, %s repaired\n", a.Size(r.CheckedBytes), a.Size(r.DamagedBytes), a.Size(r.RepairedBytes))
			fmt.Fprintf(a.Out, "data       %s read\n", a.Size(r.BytesRead))
		}
		a.printTroubles("damaged", r.Problems)
		a.printTroubles("unchecked", r.Unchecked)
	}
	switch {
	case len(r.Problems) > 0 && !full:
		return api.WithHint(fmt.Errorf("%q: %d problems found: %w", name, len(r.Problems), atoll.ErrCorrupt), verifyHint)
	case len(r.Problems) > 0:
		return fmt.Errorf("%q: %d problems could not be repaired: %w", name, len(r.Problems), atoll.ErrCorrupt)
	case len(r.Unchecked) > 0 && r.DamagedBytes > r.RepairedBytes:
		return api.WithHint(fmt.Errorf("%q: some damaged replicas are not repaired yet: %w", name, atoll.ErrUnavailable),
			`if "atoll node ls" shows a node down, verify again when it is back; if not, "atoll status" shows when the primary has repaired them`)
	case len(r.Unchecked) > 0:
		return api.WithHint(fmt.Errorf("%q: no damage found, but the check is incomplete: %w", name, atoll.ErrUnavailable),
			`"atoll node ls" shows which nodes are down; check again when they are back`)
	}
	if a.Output == "table" {
		fmt.Fprintf(a.Out, "%s is consistent: %d blocks mapped\n", name, r.Blocks)
	}
	return nil
}

// verifyHint follows a check that has not tried to repair anything.
const verifyHint = `"atoll verify" repairs what other replicas still have`

// shownFindings is how many lines of one kind are printed.
const shownFindings = 10

func (a *App) printTroubles(title string, list []string) {
	for i, text := range list {
		if i == shownFindings {
			fmt.Fprintf(a.Out, "%-10s and %d more (-o json shows them)\n", title, len(list)-i)
			return
		}
		fmt.Fprintf(a.Out, "%-10s %s\n", title, text)
	}
}

// OfflineCheck checks volumes of a stopped server, as CheckVolume does those of
// a cluster: those named, or all, read from all copies when read is set. each
// gets every outcome.
type OfflineCheck func(ctx context.Context, data string, disks, names []string, read bool, each func(name string, r *atollv1.CheckVolumeResponse, err error)) error

// verifyCommand is "atoll verify", a check that reads everything.
func (a *App) verifyCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "verify [NAME...]",
		Short:   "Scrub now: verify every replica and repair damage",
		GroupID: "look",
		Long: `Read every replica and shard of the named media, or of all volumes, file systems
and databases, and repair what is damaged or missing. This is the same as "atoll
check --read". Nodes also scrub in the background: "atoll status" shows their
progress, and the setting scrub-rate limits their speed.`,
		Example: "  atoll verify\n  atoll verify disk1",
		RunE: func(cmd *cobra.Command, args []string) error {
			for i := range args {
				args[i] = volumeName(args[i])
			}
			s := &checkSum{a: a, read: true}
			return s.end(a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error { return s.online(ctx, c, args) }))
		},
		ValidArgsFunction: a.CompleteVolumes,
	}
}

// CheckCommand is "atoll check".
func (a *App) CheckCommand(offline OfflineCheck) *cobra.Command {
	var read bool
	var data string
	var disks []string
	cmd := &cobra.Command{
		Use: "check [NAME...]", Aliases: []string{"fsck"},
		Short:   "Check media for consistency, online or on a stopped server",
		GroupID: groupMedia,
		Long: `Check that the maps, manifests and segments of the named media, or of all media,
agree. Client I/O continues during the check. With --read, every replica is read
and verified, and damage is repaired.

With --data, check the data directory of a stopped server; also pass its --disk
directories, if it has any. This works only for a single-server cluster.

Without names, the check includes media in the trash and deleted media that
clones depend on.

After a restore of the metadata, status may report unclaimed segments. --adopt
brings their medium back, and --discard deletes them.

Exit code 8: damage was found that could not be repaired. Exit code 7: the check
is incomplete, or a repair has to wait.`,
		Example: `  atoll check
  atoll check --read disk1 disk2
  atoll check --data /var/lib/atoll --read
  atoll check --data /srv/atoll --disk /mnt/a --disk /mnt/b --disk /mnt/c`,
		RunE: func(cmd *cobra.Command, args []string) error {
			for i := range args {
				args[i] = volumeName(args[i])
			}
			s := &checkSum{a: a, read: read}
			var err error
			if data != "" {
				err = s.offline(cmd.Context(), offline, data, disks, args)
			} else {
				err = a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error { return s.online(ctx, c, args) })
			}
			return s.end(err)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&read, "read", false, "read and verify every replica, and repair damage")
	f.StringVar(&data, "data", "", "data directory of a stopped server to check offline")
	f.StringSliceVar(&disks, "disk", nil, "a disk of that server; repeatable (default: those under --data)")
	a.addUnclaimedFlags(cmd)
	cmd.ValidArgsFunction, cmd.Annotations = a.CompleteVolumes, map[string]string{listedKind: kindAny.listed()}
	return cmd
}

// checked is the outcome of one volume's check.
type checked struct {
	Name  string          `json:"name"`
	State string          `json:"state"` // consistent, damaged, unchecked or failed
	Error string          `json:"error,omitempty"`
	Check json.RawMessage `json:"check,omitempty"`
}

// checkSum collects outcomes.
type checkSum struct {
	a                          *App
	read                       bool
	all                        []checked
	damaged, unchecked, failed int
	first                      error // of what failed
	broken                     error // of printing
}

// online checks volumes of a cluster: those named, or all, also those in the trash
// and deleted ones that clones need.
func (s *checkSum) online(ctx context.Context, c *api.Client, names []string) error {
	what := map[string]*atollv1.CheckVolumeRequest{}
	for _, name := range names {
		what[name] = &atollv1.CheckVolumeRequest{Name: name}
	}
	if len(names) == 0 {
		var err error
		if names, err = s.allExisting(ctx, c, what); err != nil {
			return err
		}
	}
	for _, name := range names {
		r, err := s.check(ctx, c, name, what[name])
		if ctx.Err() != nil {
			return s.interrupted(ctx, len(names), err)
		}
		s.add(name, r, DidYouMean(ctx, c, name, err))
	}
	return nil
}

// allExisting checks all media. ErrNotExist may mean that one was removed meanwhile, or that its segments
// are missing. So allExisting returns those with that error that are still listed, for another check.
func (s *checkSum) allExisting(ctx context.Context, c *api.Client, what map[string]*atollv1.CheckVolumeRequest) (again []string, _ error) {
	names, err := everything(ctx, c, what)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		r, err := s.check(ctx, c, name, what[name])
		switch {
		case ctx.Err() != nil:
			return nil, s.interrupted(ctx, len(names), err)
		case errors.Is(err, atoll.ErrNotExist):
			again = append(again, name)
		default:
			s.add(name, r, err)
		}
	}
	if len(again) == 0 {
		return nil, nil
	}
	clear(what)
	_, err = everything(ctx, c, what)
	return slices.DeleteFunc(again, func(name string) bool { return what[name] == nil }), err
}

func (s *checkSum) check(ctx context.Context, c *api.Client, name string, req *atollv1.CheckVolumeRequest) (*atollv1.CheckVolumeResponse, error) {
	req.ReadAll = s.read
	return s.a.checkMedium(ctx, c, name, req)
}

// interrupted says how many media were checked, and returns the error that tells how far the last check had got.
func (s *checkSum) interrupted(ctx context.Context, total int, err error) error {
	if s.a.Output == "table" && total > 1 {
		s.a.Hint("checked %d of %d media", len(s.all), max(total, len(s.all)))
	}
	if errors.Is(err, ctx.Err()) {
		return err
	}
	return ctx.Err()
}

// offline runs a check in this process and shows its progress.
func (s *checkSum) offline(ctx context.Context, check OfflineCheck, data string, disks, names []string) error {
	ctx = progress.WithMeter(ctx)
	line := s.a.StatusLine("")
	stop := progress.From(ctx).Watch(time.Second, line.Show)
	defer line.Hide()
	defer func() { stop() }()
	return check(ctx, data, disks, names, s.read, func(name string, r *atollv1.CheckVolumeResponse, err error) {
		stop()
		line.Hide()
		s.add(name, r, err)
		progress.From(ctx).Relay(progress.Report{})
		stop = progress.From(ctx).Watch(time.Second, line.Show)
	})
}

// everything lists what there is to check, in order, and adds how to ask for it.
func everything(ctx context.Context, c *api.Client, what map[string]*atollv1.CheckVolumeRequest) (names []string, err error) {
	add := func(name string, r *atollv1.CheckVolumeRequest) {
		names = append(names, name)
		what[name] = r
	}
	for _, kind := range []string{"volume", "fs", "db"} {
		media, err := listMedia(ctx, c, kind)
		if err != nil {
			return nil, err
		}
		for _, v := range media {
			if what[v.Name] == nil {
				add(v.Name, &atollv1.CheckVolumeRequest{Name: v.Name})
			}
		}
	}
	trash, err := ListTrash(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, e := range trash {
		add(fmt.Sprintf("%s (in the trash, %s)", e.Path, e.Id), &atollv1.CheckVolumeRequest{Id: e.Id})
	}
	st, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
	if err != nil {
		return nil, err
	}
	for _, k := range st.Kept {
		add(fmt.Sprintf("%s (deleted, %s)", k.Name, k.Id), &atollv1.CheckVolumeRequest{Id: k.Id})
	}
	return names, nil
}

// add takes an outcome in and prints its line.
func (s *checkSum) add(name string, r *atollv1.CheckVolumeResponse, err error) {
	one := checked{Name: name, State: "consistent"}
	switch {
	case err != nil:
		one.State, one.Error = "failed", err.Error()
		s.failed++
		if s.first == nil {
			s.first = err
		}
	case len(r.Problems) > 0:
		one.State = "damaged"
		s.damaged++
	case len(r.Unchecked) > 0:
		one.State = "unchecked"
		s.unchecked++
	}
	if r != nil && s.a.Output != "table" {
		if one.Check, err = client.PlainJSON(r); err != nil {
			s.broken = err
		}
	}
	s.all = append(s.all, one)
	switch s.a.Output {
	case "table":
		s.line(one, r)
	case "jsonl":
		s.broken = errors.Join(s.broken, s.a.Plain(one))
	}
}

// line prints an outcome for people.
func (s *checkSum) line(one checked, r *atollv1.CheckVolumeResponse) {
	text := one.Error
	if r != nil {
		text = fmt.Sprintf("%d blocks mapped", r.Blocks)
		if s.read {
			text += fmt.Sprintf("; %s of replicas read", s.a.Size(r.CheckedBytes))
		}
		if r.DamagedBytes > 0 {
			text += fmt.Sprintf(", %s damaged, %s repaired", s.a.Size(r.DamagedBytes), s.a.Size(r.RepairedBytes))
		}
	}
	fmt.Fprintf(s.a.Out, "%-10s  %s: %s\n", one.State, one.Name, text)
	if r != nil {
		s.a.printTroubles("  damaged", r.Problems)
		s.a.printTroubles("  unchecked", r.Unchecked)
	}
}

// end prints the rest and returns the error that sums up, after err of the check
// as a whole.
func (s *checkSum) end(err error) error {
	if s.a.Output == "json" && (err == nil || len(s.all) > 0) {
		all := s.all
		if all == nil {
			all = []checked{}
		}
		s.broken = errors.Join(s.broken, s.a.Plain(all))
	}
	some := func(n int) string { return fmt.Sprintf("%d of %s", n, api.Counted(len(s.all), "medium", "media")) }
	switch {
	case s.damaged > 0 && !s.read:
		return errors.Join(api.WithHint(fmt.Errorf("%s damaged: %w", some(s.damaged), atoll.ErrCorrupt), verifyHint), err)
	case s.damaged > 0:
		return errors.Join(fmt.Errorf("%s damaged beyond repair: %w", some(s.damaged), atoll.ErrCorrupt), err)
	case err != nil:
		return err
	case s.broken != nil:
		return s.broken
	case s.failed > 0 && len(s.all) == 1:
		return s.first
	case s.failed > 0:
		return fmt.Errorf("%s could not be checked: %w", some(s.failed), s.first)
	case s.unchecked > 0:
		return api.WithHint(fmt.Errorf("%s: no damage found, but the check is incomplete: %w", some(s.unchecked), atoll.ErrUnavailable),
			`"atoll node ls" shows which nodes are down; check again when they are back`)
	}
	if s.a.Output == "table" {
		fmt.Fprintf(s.a.Out, "%s consistent\n", api.Counted(len(s.all), "medium", "media"))
	}
	return nil
}
