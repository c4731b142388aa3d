package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// kind is a kind of media, as commands name it.
type kind struct {
	word    string // in commands and in the API
	name    string // for people
	plural  string
	example string
}

var (
	kindAny    = kind{"", "medium", "media", "disk1"}
	kindVolume = kind{"volume", "volume", "volumes", "disk1"}
	kindFS     = kind{"fs", "file system", "file systems", "photos"}
	kindDB     = kind{"db", "database", "databases", "todo"}
)

// kindOf returns the kind that the API calls word.
func kindOf(word string) kind {
	for _, k := range []kind{kindFS, kindDB} {
		if k.word == word {
			return k
		}
	}
	return kindVolume
}

// listed is the kind's word in a request for a listing.
func (k kind) listed() string { return cmp.Or(k.word, "all") }

// fsCommand is "atoll fs".
func (a *App) fsCommand() *cobra.Command {
	cmd := a.kindCommand(kindFS, "Create and mount file systems, and work with their files", a.kindCreate(kindFS, nil), a.listingFiles(a.kindList(kindFS)))
	a.addGroup(cmd, kindFS, "files", "Files:", append(a.mountCommands(), a.fileCat(), a.fileMkdir(), a.fileStats(), a.fileDeleted())...)
	return cmd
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
	cmd := a.kindCommand(kindDB, "Create, import and export Redis databases", create, a.kindList(kindDB))
	a.addGroup(cmd, kindDB, "data", "Data:", a.dbImport(), a.dbExport())
	return cmd
}

// command is what the kind's commands begin with.
func (k kind) command() string { return strings.TrimSpace("atoll " + k.word) }

// listHint says how to list the media of the kind.
func (k kind) listHint() string { return fmt.Sprintf("%q lists the %s", k.command()+" ls", k.plural) }

// reword lets the help of a command for volumes speak of the kind.
func (k kind) reword(c *cobra.Command) {
	if k == kindVolume {
		return
	}
	r := strings.NewReplacer("atoll volume", k.command(), "volumes", k.plural, "Volumes", k.plural, "volume", k.name, "disk1", k.example)
	c.Short, c.Long, c.Example = r.Replace(c.Short), r.Replace(c.Long), r.Replace(c.Example)
	if check := c.Args; check != nil {
		c.Args = func(cmd *cobra.Command, args []string) error {
			err := check(cmd, args)
			if errors.As(err, new(client.UsageError)) {
				return client.Usagef("%s", r.Replace(err.Error()))
			}
			return err
		}
	}
}

// kindCreate makes a medium of a kind; more sets what is special about it.
func (a *App) kindCreate(k kind, more func(*atollv1.CreateVolumeRequest)) *cobra.Command {
	req := &atollv1.CreateVolumeRequest{Kind: k.word}
	cmd := &cobra.Command{
		Use:     "create NAME",
		Short:   "Create a " + k.name,
		Example: fmt.Sprintf("  atoll %s create %s\n  atoll %[1]s create archive --redundancy ec=2+1", k.word, k.example),
		Args:    exactArgs(1, "a name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.Name = args[0]; more != nil {
				more(req)
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.Volumes.CreateVolume(ctx, req)
				if err != nil {
					return err
				}
				return a.Show(r, func() {
					fmt.Fprintf(a.Out, "%s: %s, %s%s\n", r.Name, k.name, redundancy(r), spaced(first(r.Urls)))
				})
			})
		},
	}
	cmd.Flags().Int32Var(&req.Replicas, "replicas", 0, "number of replicas, 1 to 5 (default: 3, or the number of nodes if fewer)")
	cmd.Flags().StringVar(&req.Redundancy, "redundancy", "", "replicas=N, or ec=K+M to erasure-code sealed segments into K data and M parity shards on separate nodes")
	cmd.Flags().StringVar(&req.Description, "description", "", "description, shown in listings")
	cmd.Flags().StringVar(&req.Owner, "owner", "", "owner (default: you)")
	addMinReplicasFlag(cmd, &req.MinReplicas)
	addClassFlags(cmd, req)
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
	var long bool
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List " + k.plural,
		Args:  exactArgs(0, "nothing"),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				all, err := listMedia(ctx, c, k.word)
				if err != nil {
					return err
				}
				countIdle(ctx, c, all)
				return client.ShowList(&a.App, &atollv1.ListVolumesResponse{Volumes: all}, all, func() {
					headers := []string{"NAME", ">USED", ">VERSIONS", "KEPT", "OWNER", "SERVER", ">AGE"}
					var parents map[string]string
					if long {
						headers, parents = append(headers[:5], "SCHEDULE", "PARENT"), parentNames(all, a.kept(ctx, c, all))
					}
					rows := make([][]string, 0, len(all))
					for _, v := range all {
						used, versions := a.figures(v.MappedBytes, v.Versions)
						row := []string{v.Name, used, versions, redundancy(v), orDash(v.Owner), orDash(v.Server), client.Ago(v.Created.AsTime())}
						if long {
							row = append(row[:5], orDash(v.Schedule), orDash(namedParent(v.Parent, parents)))
						}
						rows = append(rows, row)
					}
					headers, rows = withHealth(headers, rows, all)
					a.Table(withPublic(headers, rows, all))
					a.hintUnknown(all)
					if len(rows) == 0 {
						a.Hint("no %s yet; create one with: atoll %s create %s", k.plural, k.word, k.example)
					}
				})
			})
		},
	}
	cmd.Flags().BoolVarP(&long, "long", "l", false, "show schedule and parent")
	return cmd
}
