package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/cli/client"
)

// kind is what is the same for file systems and databases: they are media like
// volumes, with the same versions, and have most commands in common with these.
type kind struct {
	word    string // in commands and in the API
	name    string // for people
	plural  string
	example string
}

var (
	kindFS = kind{"fs", "file system", "file systems", "photos"}
	kindDB = kind{"db", "database", "databases", "todo"}
)

// fsCommand is "atoll fs".
func (a *App) fsCommand() *cobra.Command {
	return a.withFiles(a.kindCommand(kindFS, a.kindCreate(kindFS, nil)))
}

// dbCommand is "atoll db".
func (a *App) dbCommand() *cobra.Command {
	var split bool
	create := a.kindCreate(kindDB, func(req *atollv1.CreateVolumeRequest) {
		if split {
			req.Properties = map[string]string{"keyspace": "split"}
		}
	})
	create.Flags().BoolVar(&split, "split", false, "give each data type its own keyspace, as MiMei's clients expect; by default a key has one type, as in Redis")
	cmd := a.kindCommand(kindDB, create, a.dbImport(), a.dbExport())
	cmd.AddCommand(a.dbDiff())
	return cmd
}

// kindCommand groups the commands for media of a kind. The more special ones come
// first.
func (a *App) kindCommand(k kind, special ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: k.word, Short: "Manage " + k.plural, GroupID: "use"}
	cmd.AddGroup(&cobra.Group{ID: "kind", Title: strings.ToUpper(k.plural[:1]) + k.plural[1:] + ":"}, &cobra.Group{ID: "versions", Title: "Versions:"})
	add := func(group string, cmds ...*cobra.Command) {
		for _, c := range cmds {
			c.GroupID = group
			if c.ValidArgsFunction == nil && !c.HasSubCommands() {
				c.ValidArgsFunction = a.completeArgs
			}
			cmd.AddCommand(c)
		}
	}
	add("kind", append(special, a.kindList(k))...)
	common := []*cobra.Command{a.volumeInfo(), a.volumeSet(), a.volumeRename(), a.volumeRemove(), a.volumeCheck()}
	versions := []*cobra.Command{a.volumeBackup(), a.volumeVersions(), a.volumeRelease(), a.volumeRestore(), a.volumeClone(), a.volumeSchedule()}
	for _, c := range append(common, versions...) {
		k.reword(c)
	}
	for _, c := range versions {
		for _, flag := range []string{"freeze", "force"} { // they are for block devices
			if f := c.Flags().Lookup(flag); f != nil && (f.Usage == freezeUsage || f.Usage == forceUsage) {
				f.Hidden = true
			}
		}
	}
	add("kind", common...)
	add("versions", versions...)
	return cmd
}

// mediaCommands are those for media of all kinds.
func (a *App) mediaCommands() []*cobra.Command {
	any := kind{"", "medium", "media", "disk1"}
	cmds := []*cobra.Command{a.volumeInfo(), a.volumeRemove(), a.volumeBackup(), a.volumeVersions(), a.volumeRelease(), a.volumeRestore(), a.volumeClone(), a.volumeSchedule()}
	for _, c := range cmds {
		any.reword(c)
		a.withPaths(any, c)
		c.Aliases = slices.DeleteFunc(c.Aliases, func(s string) bool { return s == "status" }) // another command's name
		c.GroupID, c.ValidArgsFunction = "use", a.completeArgs
	}
	trash := a.volumeTrash()
	for _, c := range append(trash.Commands(), trash) {
		any.reword(c)
	}
	trash.GroupID = "use"
	return append(cmds, trash)
}

// command is what the kind's commands begin with.
func (k kind) command() string { return strings.TrimSpace("atoll " + k.word) }

// reword lets the help of a command for volumes speak of the kind.
func (k kind) reword(c *cobra.Command) {
	r := strings.NewReplacer(flattenHelp, flattenHelp, "atoll volume", k.command(), "volumes", k.plural, "Volumes", k.plural, "volume", k.name, "disk1", k.example)
	c.Short, c.Long, c.Example = r.Replace(c.Short), r.Replace(c.Long), r.Replace(c.Example)
}

// kindCreate makes a medium of a kind; more sets what is special about it.
func (a *App) kindCreate(k kind, more func(*atollv1.CreateVolumeRequest)) *cobra.Command {
	req := &atollv1.CreateVolumeRequest{Kind: k.word}
	cmd := &cobra.Command{
		Use:     "create NAME",
		Short:   "Create a " + k.name,
		Example: fmt.Sprintf("  atoll %s create %s\n  atoll %[1]s create archive --redundancy ec=4+2", k.word, k.example),
		Args:    exactArgs(1, "a name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.Name = args[0]; more != nil {
				more(req)
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Volumes.CreateVolume(ctx, connect.NewRequest(req))
				if err != nil {
					return err
				}
				return a.Show(r.Msg, func() {
					fmt.Fprintf(a.Out, "%s: %s, %s%s\n", r.Msg.Name, k.name, redundancy(r.Msg), spaced(first(r.Msg.Urls)))
				})
			})
		},
	}
	cmd.Flags().Int32Var(&req.Replicas, "replicas", 0, "number of replicas, 1 to 5 (default: 3, or the number of nodes if fewer)")
	cmd.Flags().StringVar(&req.Redundancy, "redundancy", "", "replicas=N, or ec=K+M to erasure-code sealed segments into K data and M parity shards on separate nodes")
	cmd.Flags().StringVar(&req.Description, "description", "", "description, shown in listings")
	cmd.Flags().StringVar(&req.Owner, "owner", "", "owner (default: you)")
	return cmd
}

// spaced puts room before text, if there is any.
func spaced(s string) string {
	if s == "" {
		return ""
	}
	return "   " + s
}

func (a *App) kindList(k kind) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List " + k.plural,
		Args:    exactArgs(0, "nothing"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				all, err := listMedia(ctx, c, k.word)
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, &atollv1.ListVolumesResponse{Volumes: all}, all, func() {
					rows := make([][]string, 0, len(all))
					for _, v := range all {
						used, versions := "-", "-"
						if v.Open {
							used, versions = a.Size(v.GetMappedBytes()), fmt.Sprint(v.GetVersions())
						}
						rows = append(rows, []string{v.Name, used, versions, redundancy(v), orDash(v.Owner), orDash(v.Server), client.Ago(v.Created.AsTime())})
					}
					a.Table([]string{"NAME", ">USED", ">VERSIONS", "KEPT", "OWNER", "SERVER", ">AGE"}, rows)
					if len(rows) == 0 {
						a.Hint("no %s yet; create one with: atoll %s create %s", k.plural, k.word, k.example)
					}
				})
			})
		},
	}
}
