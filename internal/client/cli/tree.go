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

// KindDir is a directory among the entries of the tree.
const KindDir = "dir"

// treeCommands are those of the tree of directories and volumes.
func (a *App) treeCommands() []*cobra.Command {
	ls, mkdir, mv := a.treeList(), a.treeMake(), a.treeMove()
	a.alsoForFiles(ls, func(cmd *cobra.Command, specs []fileSpec) error {
		return a.listFiles(cmd, specs, flagIsSet(cmd, "recursive"))
	})
	a.alsoForFiles(mkdir, func(cmd *cobra.Command, specs []fileSpec) error {
		return a.makeDirectories(cmd, specs, flagIsSet(cmd, "parents"))
	})
	cmds := []*cobra.Command{ls, mkdir, a.treeRemove(), mv, a.treeOwner(), a.grantCommand()}
	for _, c := range cmds {
		c.GroupID, c.ValidArgsFunction = "use", a.completeArgs
	}
	ls.GroupID, mv.GroupID = groupMedia, groupMedia
	return cmds
}

// cleanPath takes slashes off both ends; "" and "/" are the root.
func cleanPath(p string) string { return strings.Trim(p, "/") }

func (a *App) treeList() *cobra.Command {
	var recursive bool
	cmd := &cobra.Command{
		Use:     "ls [PATH]",
		Short:   "List media and directories, or files in a file system",
		Example: "  atoll ls\n  atoll ls projects -r\n  atoll ls photos:/2024",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			path := ""
			if len(args) == 1 {
				path = cleanPath(args[0])
			}
			if strings.Contains(path, "@") {
				return client.Usagef("%q is not a directory of media; for its files, add :/ to the name", path)
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				all, err := listTree(ctx, c, path, recursive, true)
				if err != nil {
					return err
				}
				countIdleEntries(ctx, c, all)
				return client.ShowList(&a.App, &atollv1.ListDirectoryResponse{Entries: all}, all, func() { a.printTree(path, recursive, all) })
			})
		},
	}
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "list subdirectories recursively")
	return cmd
}

// ListTree lists a directory, and with deep those below it.
func ListTree(ctx context.Context, c *api.Client, path string, deep bool) ([]*atollv1.Entry, error) {
	return listTree(ctx, c, path, deep, false)
}

// listTree is ListTree, optionally with the usage of media.
func listTree(ctx context.Context, c *api.Client, path string, deep, usage bool) ([]*atollv1.Entry, error) {
	var all []*atollv1.Entry
	for after := ""; ; {
		r, err := c.Names.ListDirectory(ctx, &atollv1.ListDirectoryRequest{Path: path, After: after, Usage: usage})
		if err != nil {
			return nil, err
		}
		for _, e := range r.Entries {
			all = append(all, e)
			if deep && e.Kind == KindDir {
				below, err := listTree(ctx, c, e.Path, deep, usage)
				if err != nil {
					return nil, err
				}
				all = append(all, below...)
			}
		}
		if after = r.Next; after == "" {
			return all, nil
		}
	}
}

func (a *App) printTree(path string, recursive bool, all []*atollv1.Entry) {
	if len(all) == 0 {
		a.Hint("the directory is empty")
		return
	}
	rows := make([][]string, 0, len(all))
	for _, e := range all {
		name, size, use := e.Path, a.Size(e.SizeBytes), ""
		if !recursive {
			name = strings.TrimPrefix(strings.TrimPrefix(name, path), "/")
		}
		used, versions := a.figures(e.MappedBytes, e.Versions)
		if e.Kind == KindDir {
			name, size, used, versions = name+"/", "-", "-", "-"
		}
		if e.Kind == kindFS.word || e.Kind == kindDB.word { // they grow as needed
			size = "-"
		}
		if e.InUse {
			use = "open"
		}
		if unhealthy(e.Health) {
			use = e.Health
		}
		if e.Incomplete {
			use = "incomplete"
		}
		if e.Public {
			use = strings.TrimPrefix(use+",public", ",")
		}
		rows = append(rows, []string{e.Kind, orDash(e.Owner), size, used, versions, shortTime(e.Created.AsTime()), use, name})
	}
	const state = 6
	headers := []string{"KIND", "OWNER", ">SIZE", ">USED", ">VERSIONS", "CREATED", "STATE", "NAME"}
	if !slices.ContainsFunc(rows, func(row []string) bool { return row[state] != "" }) {
		headers = slices.Delete(headers, state, state+1)
		for i := range rows {
			rows[i] = slices.Delete(rows[i], state, state+1)
		}
	}
	a.Table(headers, rows)
}

func (a *App) treeMake() *cobra.Command {
	var req atollv1.MakeDirectoryRequest
	var parents bool
	cmd := &cobra.Command{
		Use:     "mkdir PATH...",
		Short:   "Create directories",
		Example: "  atoll mkdir projects\n  atoll mkdir -P projects/2026/mail\n  atoll mkdir photos:/2024",
		Args:    someArgs("a path"),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Parents = parents
			return a.eachPath(cmd, args, func(ctx context.Context, c *api.Client, path string) error {
				req.Path = path
				r, err := c.Names.MakeDirectory(ctx, &req)
				if errors.Is(err, atoll.ErrNotExist) && !parents {
					err = api.WithHint(err, "--parents (-P) also creates the parent directories")
				}
				if err != nil {
					return err
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "%s/\n", r.Path) })
			})
		},
	}
	cmd.Flags().BoolVarP(&parents, "parents", "P", false, "create parent directories; no error if the directory exists")
	cmd.Flags().StringVar(&req.Owner, "owner", "", "owner (default: you)")
	return cmd
}

func (a *App) treeRemove() *cobra.Command {
	return &cobra.Command{
		Use:     "rmdir PATH...",
		Short:   "Remove empty directories",
		Example: "  atoll rmdir projects",
		Args:    someArgs("a path"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.eachPath(cmd, args, func(ctx context.Context, c *api.Client, path string) error {
				_, err := c.Names.RemoveDirectory(ctx, &atollv1.RemoveDirectoryRequest{Path: path})
				return err
			})
		},
	}
}

// eachPath calls fn for each argument in one session.
func (a *App) eachPath(cmd *cobra.Command, args []string, fn func(ctx context.Context, c *api.Client, path string) error) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		for _, arg := range args {
			if err := fn(ctx, c, cleanPath(arg)); err != nil {
				return err
			}
		}
		return nil
	})
}

func (a *App) treeMove() *cobra.Command {
	var replace bool
	cmd := &cobra.Command{
		Use:     "mv PATH[@VERSION] NEW",
		Aliases: []string{"rename"},
		Short:   "Rename a medium or a version, or move a file",
		Example: "  atoll mv disk1 archive/disk1\n  atoll mv disk1@3 before-upgrade\n  atoll mv photos:/2019 archive:/photos/",
		Args:    exactArgs(2, "a path and the new path"),
		RunE: func(cmd *cobra.Command, args []string) error {
			from, fromFile := parseFileSpec(args[0])
			if to, toFile := parseFileSpec(args[1]); fromFile && toFile && from.path != "" { // A medium's name may end with a colon.
				return a.moveFile(cmd, from, to, replace)
			}
			return a.rename(cmd, cleanPath(args[0]), cleanPath(args[1]), replace)
		},
	}
	cmd.Flags().BoolVar(&replace, "replace", false, "if the new name exists, move that medium to the trash, or overwrite that file")
	return cmd
}

func (a *App) treeOwner() *cobra.Command {
	return &cobra.Command{
		Use:     "chown USER PATH...",
		Short:   "Change the owner of media and directories",
		Example: "  atoll chown alice projects/mail",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) < 2 {
				return client.Usagef("want a user and at least one path")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.eachPath(cmd, args[1:], func(ctx context.Context, c *api.Client, path string) error {
				r, err := c.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: path, Owner: args[0]})
				if err != nil {
					return DidYouMean(ctx, c, path, err)
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "%s belongs to %s\n", r.Path, r.Owner) })
			})
		},
	}
}
