package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) volumeList() *cobra.Command {
	var long bool
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List volumes",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				all, err := listMedia(ctx, c, "")
				if err != nil {
					return err
				}
				countIdle(ctx, c, all)
				return client.ShowList(&a.App, &atollv1.ListVolumesResponse{Volumes: all}, all, func() {
					kept := a.kept(ctx, c, all)
					a.printVolumes(all, long, kept)
					a.hintKept(kept)
					a.hintUnknown(all)
				})
			})
		},
	}
	cmd.Flags().BoolVarP(&long, "long", "l", false, "also show replicas, owner and parent")
	return cmd
}

// kept asks for the deleted volumes whose room clones keep taken, if there may be
// some. They are a remark: an error leaves them out.
func (a *App) kept(ctx context.Context, c *api.Client, all []*atollv1.Volume) []*atollv1.KeptMedium {
	for _, v := range all {
		if v.Parent == "" {
			continue
		}
		r, err := c.Cluster.GetStatus(ctx, &atollv1.GetStatusRequest{})
		if err != nil {
			return nil
		}
		return r.Kept
	}
	return nil
}

// hintKept tells of room that no volume in a list accounts for.
func (a *App) hintKept(kept []*atollv1.KeptMedium) {
	for _, k := range kept {
		a.Hint("and %s", a.keptLine(k))
	}
}

// keptLine says what a deleted volume takes, and why.
func (a *App) keptLine(k *atollv1.KeptMedium) string {
	room := "size not known yet"
	if k.Bytes > 0 {
		room = a.Size(k.Bytes) + " per replica"
	}
	return fmt.Sprintf("%s of %s, which is deleted, for %s", room, k.Name, orDash(strings.Join(k.Clones, ", ")))
}

func (a *App) printVolumes(all []*atollv1.Volume, long bool, kept []*atollv1.KeptMedium) {
	rows := make([][]string, 0, len(all))
	parents := parentNames(all, kept)
	for _, v := range all {
		mapped, versions := a.figures(v.MappedBytes, v.Versions)
		row := []string{v.Name, a.Size(v.SizeBytes), mapped, versions, fmt.Sprint(v.Connections), orDash(v.Server), client.Ago(v.Created.AsTime())}
		if long {
			row = []string{v.Name, a.Size(v.SizeBytes), mapped, versions, fmt.Sprint(v.Replicas), orDash(v.Owner), orDash(v.Schedule), orDash(namedParent(v.Parent, parents))}
		}
		rows = append(rows, row)
	}
	headers := []string{"NAME", ">SIZE", ">USED", ">VERSIONS", ">CONNS", "SERVER", ">AGE"}
	if long {
		headers = []string{"NAME", ">SIZE", ">USED", ">VERSIONS", ">COPIES", "OWNER", "SCHEDULE", "PARENT"}
	}
	a.Table(withHealth(headers, rows, all))
	if len(rows) == 0 {
		a.Hint("no volumes yet; create one with: atoll volume create disk1 10G")
	}
}

// parentNames returns, by id, the names of the media that may be parents. That of a deleted one ends in deletedMark.
func parentNames(all []*atollv1.Volume, kept []*atollv1.KeptMedium) map[string]string {
	names := make(map[string]string, len(all))
	for _, k := range kept {
		names[k.Id] = k.Name + deletedMark
	}
	for _, v := range all {
		names[v.Id] = v.Name
	}
	return names
}

// deletedMark cannot be part of a name.
const deletedMark = "@"

// namedParent is a parent with its name instead of its id.
func namedParent(parent string, names map[string]string) string {
	id, version, at := strings.Cut(parent, "@")
	switch name, deleted := strings.CutSuffix(names[id], deletedMark); {
	case !at || name == "":
		return parent
	case deleted:
		return name + "@" + version + " (deleted)"
	default:
		return name + "@" + version
	}
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func (a *App) volumeInfo() *cobra.Command {
	return &cobra.Command{
		Use:     "info NAME[@VERSION]",
		Aliases: []string{"show", "status"},
		Short:   "Show details of a volume",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.Volume(cmd, args[0], false)
			if err != nil {
				return err
			}
			if v.MappedBytes == nil {
				_ = a.Call(cmd, func(ctx context.Context, c *api.Client) error { // the rest is worth showing without them
					countIdle(ctx, c, []*atollv1.Volume{v})
					return nil
				})
			}
			return a.Show(v, func() { a.printVolume(v) })
		},
	}
}

// line prints one property of a thing.
func (a *App) line(key, format string, args ...any) {
	a.Line(fmt.Sprintf("%-12s ", key), client.Printable(fmt.Sprintf(format, args...)))
}

func (a *App) printVolume(v *atollv1.Volume) {
	a.line("name", "%s", v.Name)
	a.line("id", "%s", v.Id)
	if v.Kind == kindFS.word || v.Kind == kindDB.word {
		a.line("kind", "%s", v.Kind)
	} else {
		a.line("size", "%s", a.Size(v.SizeBytes))
	}
	if exact := ExactSize(v.Properties, v.SizeBytes); exact != v.SizeBytes {
		a.line("image size", "%d bytes", exact)
	}
	if v.Redundancy == "" || strings.HasPrefix(v.Redundancy, "replicas=") {
		a.line("replicas", "%d%s", v.Replicas, minimumText(v))
	} else {
		a.line("redundancy", "%s, %s of what is not encoded yet%s", v.Redundancy, api.Counted(int(v.Replicas), "replica", "replicas"), minimumText(v))
	}
	if v.SharedRedundancy != "" {
		a.line("shared data", `only %s, until "atoll flatten"`, v.SharedRedundancy)
	}
	a.printClassesOf(v)
	a.printCompressionOf(v)
	if v.Kind != kindFS.word && v.Kind != kindDB.word {
		a.line("cache", "%s", v.Cache)
		if v.Exclusive {
			a.line("exclusive", "one client at a time")
		}
	}
	if v.Public {
		a.line("public", "anyone may read what its bucket policy or ACLs allow")
	}
	a.lineIf("encryption", mediumEncryptionText(v.Encryption))
	a.line("created", "%s", moment(v.Created.AsTime()))
	a.lineIf("owner", v.Owner)
	a.lineIf("description", v.Description)
	a.lineIf("versions", versionsLine(v))
	a.lineIf("parent", v.Parent)
	a.lineIf("schedule", scheduleText(scheduleOf(v)))
	a.lineIf("locked", strings.TrimPrefix(lockText(v.LockedUntil), "locked "))
	a.lineIf("mirror", mirrorText(v))
	for _, c := range v.RemoteCopies {
		a.line("copy", "%s", copyLine(c))
	}
	if v.Incomplete {
		a.line("incomplete", "not restored in full yet; clients are refused")
	}
	if v.QuotaBytes > 0 {
		a.line("quota", "%s", a.quotaLine(v.QuotaBytes, v.GetLiveBytes()))
	}
	if v.Limits != nil {
		a.lineIf("limits", a.limitsLine(v.Limits))
	}
	if v.Expires != nil {
		a.line("expires", "%s", moment(v.Expires.AsTime()))
	}
	for _, u := range printedURLs(v) {
		a.line("url", "%s", u)
	}
	a.printMeta(v)
	a.printState(v)
}

func (a *App) lineIf(key, value string) {
	if value != "" {
		a.line(key, "%s", value)
	}
}

func versionsLine(v *atollv1.Volume) string {
	if v.Versions == nil && v.Cache != "read-only" {
		return unknownFigure
	}
	if v.GetVersions() == 0 {
		return ""
	}
	text := fmt.Sprintf("%d, last %d", v.GetVersions(), v.GetLast())
	if v.GetRelease() > 0 {
		text += fmt.Sprintf(", release %d", v.GetRelease())
	}
	return text
}

// printMeta prints what is kept beside the volume.
func (a *App) printMeta(v *atollv1.Volume) {
	for _, key := range slices.Sorted(maps.Keys(v.Properties)) {
		if name, ok := strings.CutPrefix(key, PropMeta); ok {
			a.line("meta", "%s = %s", name, v.Properties[key])
		} else if key != PropSize {
			a.line("property", "%s = %s", key, v.Properties[key])
		}
	}
}

// printState prints what is known of a volume that is open.
func (a *App) printState(v *atollv1.Volume) {
	if v.Cache == "read-only" {
		a.line("used", "%s", a.Size(v.GetMappedBytes()))
		return
	}
	switch _, err := atoll.ParseMediumID(strings.Split(v.Parent, "@")[0]); {
	case v.KeptBytes > 0:
		a.line("kept", "%s of deleted parents, until it is flattened or deleted", a.Size(v.KeptBytes))
	case v.Parent != "" && err == nil && v.Granted == "": // by its id: it has no name any more
		a.line("kept", "data shared with its removed parent; size not known yet")
	}
	a.lineIf("server", v.Server)
	a.printAttachments(v)
	if !v.Open {
		if v.ServedBy != "" {
			a.line("state", "open on another server (process %s)", v.ServedBy)
		} else {
			a.line("state", "idle")
		}
		mapped, _ := a.figures(v.MappedBytes, v.Versions)
		a.line("mapped", "%s", mapped)
		return
	}
	a.line("state", "open, epoch %d, %s", v.Epoch, count(int(v.Connections), "connection"))
	a.line("mapped", "%s", a.Size(v.GetMappedBytes()))
	live := ""
	if v.GetLiveBytes() > 0 {
		live = a.Size(v.GetLiveBytes()) + " of it live at the last checkpoint, "
	}
	a.line("log", "%s in %s, %skept %s", a.Size(v.GetLogBytes()), count(int(v.GetSegments()), "segment"), live, count(int(v.Replicas), "time"))
	if v.RawBytes != nil && strings.HasPrefix(v.Redundancy, "ec=") {
		a.line("stored", "%s on all nodes, %s of the log coded", a.Size(v.GetRawBytes()), a.Size(v.GetCodedBytes()))
	}
	if v.GetReclaimableBytes() > 0 {
		a.line("reclaimable", "%s", a.Size(v.GetReclaimableBytes()))
	}
	if v.GetShortSegments() > 0 {
		a.line("short", "%s missing or not verified yet", api.Counted(int(v.GetShortSegments()), "replica", "replicas"))
	}
}

// asVolume is a version as if it were a volume.
func asVolume(v *atollv1.Volume, version *atollv1.Version) (*atollv1.Volume, error) {
	out := &atollv1.Volume{Id: v.Id, Kind: v.Kind, Name: v.Name + "@" + versionName(version), SizeBytes: version.SizeBytes, Replicas: v.Replicas, Cache: "read-only",
		Created: version.Time, Owner: v.Owner, Description: version.Memo, Properties: version.Properties, MappedBytes: &version.UsedBytes}
	for _, u := range v.Urls {
		p, err := exportURL(u, out.Name)
		if err != nil {
			return nil, err
		}
		out.Urls = append(out.Urls, p)
	}
	out.SharedUrl, _ = exportURL(v.SharedUrl, out.Name) // The result is empty unless that is an NBD URL.
	return out, nil
}

// printedURLs returns a medium's URLs, beginning with the one that survives the death of a server.
func printedURLs(v *atollv1.Volume) []string {
	if v.SharedUrl == "" {
		return v.Urls
	}
	return append([]string{v.SharedUrl}, v.Urls...)
}

func (a *App) volumeURL() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:     "url NAME[@VERSION]",
		Short:   "Print the NBD URL of a volume or version",
		Long:    "Print the NBD URL of a volume or version. If the server has a --shared-name,\nthe URL names that and survives the death of a server. Otherwise it names the\nprimary.",
		Example: "  nbdinfo \"$(atoll volume url disk1)\"\n  qemu-img info \"$(atoll volume url disk1)\"",
		Args:    exactArgs(1, "a volume's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := a.Volume(cmd, args[0], false)
			if err != nil {
				return err
			}
			if a.Output != "table" {
				return a.JSON(v)
			}
			if v.Urls = printedURLs(v); len(v.Urls) == 0 {
				return fmt.Errorf("url of %s: %w", v.Name, noAddress())
			}
			if !all {
				v.Urls = v.Urls[:1]
			}
			for _, u := range v.Urls {
				fmt.Fprintln(a.Out, u)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "print all URLs, not only the preferred one")
	return cmd
}
