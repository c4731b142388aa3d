package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) volumeCommand() *cobra.Command {
	cmd := a.kindCommand(kindVolume, "Create, resize, attach, import and export block volumes", a.volumeCreate(), a.volumeList())
	cmd.Aliases = []string{"vol"}
	a.addGroup(cmd, kindVolume, "data", "Images and blocks:", a.volumeResize(), a.volumeCopy(), a.volumeSparsify(), a.volumeImport(), a.volumeExport(),
		a.volumeExportDiff(), a.volumeImportDiff(), a.volumeMergeDiff(), a.volumeVerify(), a.volumeMeta(), a.volumeRecover())
	a.addGroup(cmd, kindVolume, "device", "Devices:", a.volumeURL(), a.volumeAttach(), a.volumeDetach(), a.volumeFence(), a.volumeHoldFrozen(),
		a.volumeLimits(), a.volumeBench())
	return cmd
}

// volumeName takes the optional "vol/" prefix off.
func volumeName(arg string) string { return strings.TrimPrefix(arg, "vol/") }

func (a *App) volumeRecover() *cobra.Command {
	var yes, salvage, dryRun bool
	cmd := &cobra.Command{
		Use:   "recover NAME",
		Short: "Force open a volume that is unverified or damaged",
		Long: `Open a volume that no server can take over because part of its log has only one
replica left, on a server or machine that shut down uncleanly. First try to
bring back the nodes with the other replicas ("atoll node ls", "atoll doctor").

This command accepts the remaining replica as correct. It contains every write
that was acknowledged as durable, unless its disk lost data that it had reported
as flushed. In that case the last writes are missing, so check the volume's
contents (fsck) before you use it.

--salvage opens a volume, file system or database whose log or newest manifest
is damaged on all replicas. It keeps the writes before the damage, permanently
gives up the later ones, and lists what is lost.`,
		Args: exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if salvage {
				return a.salvage(cmd, volumeName(args[0]), dryRun, yes)
			}
			if dryRun {
				return client.Usagef("--dry-run needs --salvage")
			}
			if !yes {
				if err := a.Confirm("open volume %s from the remaining replica, which may lack the last writes?", args[0]); err != nil {
					return err
				}
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Volumes.RecoverVolume(ctx, &atollv1.RecoverVolumeRequest{Name: volumeName(args[0])})
				if err != nil {
					return err
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "%s is open again%s\n", r.Name, a.address(r)) })
			})
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&salvage, "salvage", false, "give up what is damaged on all replicas, and open the rest")
	cmd.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "only list what --salvage would give up")
	return cmd
}

func (a *App) volumeCreate() *cobra.Command {
	var req atollv1.CreateVolumeRequest
	var layout LayoutFlags
	var sizeText string
	cmd := &cobra.Command{
		Use:     "create NAME SIZE",
		Short:   "Create a thin-provisioned volume",
		Example: "  atoll volume create disk1 10G\n  atoll volume create fast 512M --replicas 2 --cache writethrough\n  atoll volume create cold 1T --redundancy ec=2+1   # needs six nodes",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 2 && sizeText == "" {
				sizeText, args = args[1], args[:1]
			}
			if len(args) != 1 || sizeText == "" {
				return client.Usagef("want a name and a size, as in: atoll volume create disk1 10G; got %s", count(len(args), "argument"))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			size, err := a.volumeSize(sizeText)
			if err != nil {
				return err
			}
			o := ImportOptions{}
			if o.Layout, err = layout.Override(); err != nil {
				return err
			}
			o.Properties()
			req.Name, req.SizeBytes, req.Properties = volumeName(args[0]), size, o.Req.Properties
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				v, err := c.Volumes.CreateVolume(ctx, &req)
				if err != nil {
					return err
				}
				return a.Show(v, func() {
					fmt.Fprintf(a.Out, "%s: %s, thin, %s%s\n", v.Name, a.Size(v.SizeBytes), redundancy(v)+exclusiveText(v), a.address(v))
				})
			})
		},
	}
	cmd.Flags().Int32Var(&req.Replicas, "replicas", 0, "number of replicas, 1 to 5 (default: 3, or the number of nodes if fewer)")
	cmd.Flags().StringVar(&req.Redundancy, "redundancy", "", "replicas=N, or ec=K+M to erasure-code sealed segments into K data and M parity shards on separate nodes")
	cmd.Flags().StringVar(&req.Cache, "cache", "", "writeback (the default: only Atoll's own clients use the write cache), writethrough (none does) or volatile (all do; a crash can lose a guest's writes unnoticed)")
	cmd.Flags().StringVar(&req.Description, "description", "", "description, shown in listings")
	cmd.Flags().StringVar(&sizeText, "size", "", "volume size, instead of SIZE")
	cmd.Flags().StringVar(&req.Owner, "owner", "", "owner (default: you)")
	cmd.Flags().BoolVar(&req.Exclusive, "exclusive", false, exclusiveUsage)
	addMinReplicasFlag(cmd, &req.MinReplicas)
	addClassFlags(cmd, &req)
	layout.add(cmd)
	return cmd
}

// listMedia fetches all media of a kind.
func listMedia(ctx context.Context, c *api.Client, kind string) ([]*atollv1.Volume, error) {
	var all []*atollv1.Volume
	for after := ""; ; {
		r, err := c.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{After: after, Kind: kind})
		if err != nil {
			return nil, err
		}
		all = append(all, r.Volumes...)
		if after = r.Next; after == "" {
			return all, nil
		}
	}
}

// Volume fetches one volume; open asks the server to open it. Of NAME@VERSION it
// makes what there would be to say of a volume that is that version.
func (a *App) Volume(cmd *cobra.Command, name string, open bool) (v *atollv1.Volume, err error) {
	s, err := ParseSpec(name)
	if err != nil {
		return nil, err
	}
	err = a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: s.Name, Open: open})
		if err != nil {
			return DidYouMean(ctx, c, s.Name, err)
		}
		if v = r; s.Version == "" || s.Version == versionCur {
			return nil
		}
		list, err := (&Image{C: c, Name: s.Name}).List(ctx)
		if err != nil {
			return err
		}
		version := findVersion(list, s.Version)
		if version == nil {
			return DidYouMean(ctx, c, s.String(), fmt.Errorf("version %q of volume %q: %w", s.Version, s.Name, atoll.ErrNotExist))
		}
		v, err = asVolume(v, version)
		return err
	})
	return v, err
}

func (a *App) volumeResize() *cobra.Command {
	var shrink, force, growFS bool
	var sizeText string
	cmd := &cobra.Command{
		Use:     "resize NAME SIZE",
		Short:   "Grow a volume, or shrink it with --shrink",
		Example: "  atoll volume resize disk1 20G\n  atoll volume resize disk1 +5G",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 2 && sizeText == "" {
				sizeText, args = args[1], args[:1]
			}
			if len(args) != 1 || sizeText == "" {
				return client.Usagef("want a name and the new size, as in: atoll volume resize disk1 20G; got %s", count(len(args), "argument"))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			size, err := a.newVolumeSize(cmd.Context(), args[0], sizeText)
			if err != nil {
				return err
			}
			var device string
			var grow []string
			if growFS && shrink {
				return client.Usagef("--grow-fs cannot be combined with --shrink")
			}
			if growFS {
				if device, grow, err = growCommand(volumeName(args[0])); err != nil {
					return err
				}
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				var r *atollv1.Volume
				err := a.fenceIfBusy(ctx, c, volumeName(args[0]), force, func() (err error) {
					r, err = c.Volumes.ResizeVolume(ctx, &atollv1.ResizeVolumeRequest{Name: volumeName(args[0]), SizeBytes: size, Shrink: shrink})
					return err
				})
				if err != nil {
					return DidYouMean(ctx, c, args[0], err)
				}
				if growFS {
					if err := a.growFilesystem(cmd.Context(), device, r.SizeBytes, grow); err != nil {
						return err
					}
				}
				if a.Output != "table" {
					return a.JSON(r)
				}
				fmt.Fprintf(a.Out, "%s: %s\n", r.Name, a.Size(r.SizeBytes))
				a.Hint("attached devices get the new size at once, other clients when they reconnect")
				return nil
			})
		},
	}
	cmd.Flags().BoolVar(&shrink, "shrink", false, "allow a smaller size; data beyond it is lost, except in versions")
	cmd.Flags().BoolVar(&growFS, "grow-fs", false, "also grow its ext4 or XFS, which must be mounted on this machine (needs root)")
	cmd.Flags().BoolVar(&force, "force", false, "to shrink it, "+forceUsage+"; implies --yes")
	addYes(cmd, writersUsage)
	cmd.Flags().BoolVar(&shrink, "allow-shrink", false, "same as --shrink (rbd's spelling)")
	cmd.Flags().StringVar(&sizeText, "size", "", "volume size, instead of SIZE")
	_ = cmd.Flags().MarkHidden("allow-shrink") // fails only for a flag that is not there
	return cmd
}

// redundancy says how a volume is kept.
func redundancy(v *atollv1.Volume) string {
	if code, ok := strings.CutPrefix(v.Redundancy, "ec="); ok {
		return "erasure-coded " + code + classesText(v) + minimumText(v)
	}
	return api.Counted(int(v.Replicas), "replica", "replicas") + classesText(v) + minimumText(v)
}

func (a *App) volumeSet() *cobra.Command {
	req := &atollv1.SetSettingsRequest{}
	var minimum int32
	var cache string
	var exclusive, dryRun bool
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Change a volume's redundancy, disk classes or other settings",
		Long: `Change a volume's redundancy while it is in use. With ec=K+M, its segments are
erasure-coded in the background into K data and M parity shards on separate
nodes; any K shards recover the data. With replicas=N, coded segments are
converted back to replicas. A higher replica count also applies to existing
data, in the background; a lower one applies to segments written after the
volume is next opened. Data that a clone shares keeps its parent's redundancy
until "atoll flatten".

With --min-replicas, writes wait instead of going to fewer replicas than that.
Lowering it releases the writes that wait.

With --class, new writes go to the nodes of that disk class, and existing data
follows in the background. With --cold-class, sealed data goes on to a second
class: immediately, or at the age that --cold-after gives.

With --compress, sealed data is compressed in the background, at that same age.
Add --dry-run to estimate the saving from a sample, and change nothing.`,
		Example: "  atoll volume set disk1 --redundancy ec=2+1\n  atoll volume set disk1 --redundancy replicas=3\n  atoll volume set disk1 --class ssd --cold-class hdd --cold-after 7d\n  atoll volume set disk1 --compress --dry-run",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("min-replicas") {
				req.MinReplicas = &minimum
			}
			if cache != "" {
				req.Cache = &cache
			}
			if cmd.Flags().Changed("exclusive") {
				req.Exclusive = &exclusive
			}
			if dryRun {
				return a.estimateCompression(cmd, args[0], req)
			}
			return a.setVolume(cmd, args[0], req)
		},
	}
	cmd.Flags().StringVar(&req.Redundancy, "redundancy", "", "replicas=N or ec=K+M")
	addMinReplicasFlag(cmd, &minimum)
	cmd.Flags().StringVar(&cache, "cache", "", "change between the cache modes writeback and volatile, for new connections")
	cmd.Flags().BoolVar(&exclusive, "exclusive", false, exclusiveUsage+"; --exclusive=false ends that")
	addClassChangeFlags(cmd, req)
	cmd.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "with --compress: only estimate the saving")
	return cmd
}

// setVolume carries out "volume set".
func (a *App) setVolume(cmd *cobra.Command, name string, req *atollv1.SetSettingsRequest) error {
	converts := req.Redundancy != "" || req.DiskClass != nil || req.ColdClass != nil || req.ColdAfter != nil || req.GetCompress()
	if !converts && req.MinReplicas == nil && req.Cache == nil && req.Exclusive == nil && req.Compress == nil {
		return client.Usagef("nothing to set; for example: %s %s --redundancy ec=2+1", cmd.CommandPath(), name)
	}
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		req.Name = volumeName(name)
		r, err := c.Volumes.SetSettings(ctx, req)
		if err != nil {
			return DidYouMean(ctx, c, name, err)
		}
		if a.Output != "table" {
			return a.JSON(r)
		}
		fmt.Fprintf(a.Out, "%s: %s\n", r.Name, redundancy(r)+exclusiveText(r))
		if req.Cache != nil {
			a.Hint("cache mode %s applies to new connections", r.Cache)
		}
		if r.SharedRedundancy != "" {
			fmt.Fprintf(a.Out, "data shared with its parent keeps %s until you run \"atoll flatten\"\n", r.SharedRedundancy)
		} else if converts {
			a.Hint("existing data is converted in the background; \"atoll info\" shows the progress")
		}
		return nil
	})
}

const exclusiveUsage = "admit one NBD connection or writable device at a time, and refuse a restore meanwhile"

// exclusiveText returns what follows the redundancy of an exclusive volume in a summary.
func exclusiveText(v *atollv1.Volume) string {
	if v.Exclusive {
		return ", exclusive"
	}
	return ""
}

func (a *App) volumeRemove() *cobra.Command {
	var dry, yes, now, versions bool
	cmd := &cobra.Command{
		Use:   "rm NAME[@VERSION]...",
		Short: "Move volumes to the trash, or delete versions",
		Long: `Move volumes and all their versions to the trash, from which "atoll trash
restore" recovers them until they expire. With --now they are deleted
permanently and their space is freed in the background; -n shows what would be
removed. Clones are unaffected. A protected version prevents both expiry and
permanent deletion.

NAME@VERSION deletes one version, and --versions all that are not protected.
Versions do not go to the trash. NAME@last is refused, because a repeated
command would delete another version.`,
		Example: "  atoll volume rm disk1\n  atoll volume rm disk1 --now --yes\n  atoll volume rm disk1@monday -n\n  atoll volume rm disk1 --versions --yes",
		Args:    someArgs("the name of at least one volume"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if versions || slices.ContainsFunc(args, namesVersion) {
				return a.removeVersions(cmd, args, versions, dry, yes)
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				for _, name := range args {
					if now && !dry && !yes {
						if err := a.Confirm("permanently delete %s and its data?", name); err != nil {
							return err
						}
					}
					req := &atollv1.DeleteVolumeRequest{Name: volumeName(name), DryRun: dry, Now: now}
					r, err := c.Volumes.DeleteVolume(ctx, req)
					if err != nil {
						return DidYouMean(ctx, c, name, err)
					}
					if err := a.Show(r, func() { a.removed(req, r) }); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
	cmd.Flags().BoolVarP(&dry, "dry-run", "n", false, "only show what would be deleted")
	cmd.Flags().BoolVar(&versions, "versions", false, "delete all unprotected versions, and keep the current state")
	cmd.Flags().BoolVar(&now, "now", false, "delete permanently, bypassing the trash")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

// removed tells what became of a volume.
func (a *App) removed(req *atollv1.DeleteVolumeRequest, r *atollv1.DeleteVolumeResponse) {
	if r.TrashId != "" {
		a.moved(req.Name, r.TrashId, r.Expires)
		return
	}
	verb, room := "deleted", ""
	if req.DryRun {
		verb = "would delete"
	}
	if r.Bytes > 0 {
		room = fmt.Sprintf(" (%s per replica)", a.Size(r.Bytes))
	}
	if req.DryRun && !req.Now {
		fmt.Fprintf(a.Out, "would move %s to the trash%s\n", req.Name, room)
		return
	}
	fmt.Fprintf(a.Out, "%s %s%s\n", verb, req.Name, room)
}

// DidYouMean adds the nearest name of a medium, or of a version of one that
// exists, to a "does not exist".
func DidYouMean(ctx context.Context, c *api.Client, what string, err error) error {
	s, perr := ParseSpec(what)
	if !errors.Is(err, atoll.ErrNotExist) || perr != nil {
		return err
	}
	var names []string
	for _, kind := range []string{"", kindFS.word, kindDB.word} {
		r, lerr := c.Volumes.ListVolumes(ctx, &atollv1.ListVolumesRequest{Kind: kind})
		if lerr != nil {
			return err
		}
		for _, v := range r.Volumes {
			if v.Name == s.Name {
				return didYouMeanVersion(ctx, c, s, err)
			}
			names = append(names, v.Name)
		}
	}
	if best := nearest(s.Name, names); best != "" && best != s.Name {
		s.Name = best
		return api.WithHint(err, fmt.Sprintf("did you mean %q?", s))
	}
	return hintOr(err, kindAny.listHint())
}

// hintOr adds a hint to an error that has none.
func hintOr(err error, hint string) error {
	if api.Hint(err) != "" {
		return err
	}
	return api.WithHint(err, hint)
}

func didYouMeanVersion(ctx context.Context, c *api.Client, s Spec, err error) error {
	r, lerr := (&Image{C: c, Name: s.Name}).List(ctx)
	if lerr != nil {
		return err
	}
	names := make([]string, 0, len(r.Versions))
	for _, v := range r.Versions {
		names = append(names, versionName(v))
	}
	if best := nearest(s.Version, names); s.Version != "" && best != "" && best != s.Version {
		return api.WithHint(err, fmt.Sprintf("did you mean %q?", s.Name+"@"+best))
	}
	return hintOr(err, fmt.Sprintf(`"atoll versions %s" lists the versions`, s.Name))
}

// nearest returns the name that is at most two letters off, "" if there is none.
func nearest(name string, names []string) string {
	best, dist := "", 3
	for _, n := range names {
		if d := editDistance(name, n); d < dist {
			best, dist = n, d
		}
	}
	return best
}

// editDistance is Levenshtein's.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diag := row[0]
		row[0] = i + 1
		for j := range len(b) {
			next := diag
			if a[i] != b[j] {
				next = 1 + min(diag, row[j], row[j+1])
			}
			diag, row[j+1] = row[j+1], next
		}
	}
	return row[len(b)]
}

// exactArgs is cobra.ExactArgs with words.
func exactArgs(n int, want string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != n {
			return client.Usagef("want %s; got %d arguments", want, len(args))
		}
		return nil
	}
}

// shellQuote makes a word safe to paste into a shell.
func shellQuote(s string) string {
	if !strings.ContainsAny(s, " \t\n?*[]#~=%!{}&|;<>()$`\"'\\") {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// first is the first of a list, or nothing.
func first(s []string) string {
	if len(s) == 0 {
		return ""
	}
	return s[0]
}

// address is a volume's best address at the end of a line, for shells.
func (a *App) address(v *atollv1.Volume) string {
	urls := printedURLs(v)
	if len(urls) == 0 {
		return ""
	}
	if client.IsTerminal(a.Out) { // Together they would rarely fit into a line.
		return "\n  " + shellQuote(urls[0])
	}
	return "   " + shellQuote(urls[0])
}
