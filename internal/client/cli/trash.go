package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) trashCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "trash", Short: "List, restore and permanently delete removed media", GroupID: groupMedia}
	cmd.AddCommand(a.trashMove(), a.trashList(), a.trashRestore(), a.trashRemove(), a.trashPurge())
	return cmd
}

func (a *App) trashMove() *cobra.Command {
	var expires string
	cmd := &cobra.Command{
		Use:               "mv NAME...",
		Aliases:           []string{"move"},
		Short:             "Move media to the trash",
		Example:           "  atoll trash mv disk1 --expires-at 30d",
		Args:              someArgs("the name of at least one medium"),
		ValidArgsFunction: a.completeArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			req := &atollv1.MoveToTrashRequest{}
			if cmd.Flags().Changed("expires-at") {
				t, err := ParseExpiry(expires, time.Now())
				if err != nil {
					return err
				}
				req.Expires = timestamppb.New(t)
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				for _, name := range args {
					req.Name = volumeName(name)
					r, err := c.Trash.MoveToTrash(ctx, req)
					if err != nil {
						return DidYouMean(ctx, c, name, err)
					}
					if err := a.Show(r, func() { a.moved(req.Name, r.Id, r.Expires) }); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
	cmd.Flags().StringVar(&expires, "expires-at", "", "when it may be deleted permanently: a date, or a duration from now")
	return cmd
}

// moved tells where a volume went and how it comes back.
func (a *App) moved(name, id string, expires *timestamppb.Timestamp) {
	until := ", and stays there because it has a protected version"
	if expires != nil {
		until = ", kept until " + expires.AsTime().Local().Format("2006-01-02 15:04")
	}
	fmt.Fprintf(a.Out, "%s is in the trash%s\n", name, until)
	a.Hint("undo with: atoll trash restore %s", id)
}

// ListTrash fetches what is in the trash.
func ListTrash(ctx context.Context, c *api.Client) ([]*atollv1.TrashEntry, error) {
	var all []*atollv1.TrashEntry
	for after := ""; ; {
		r, err := c.Trash.ListTrash(ctx, &atollv1.ListTrashRequest{After: after})
		if err != nil {
			return nil, err
		}
		all = append(all, r.Entries...)
		if after = r.Next; after == "" {
			return all, nil
		}
	}
}

func (a *App) trashList() *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the contents of the trash",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				all, err := ListTrash(ctx, c)
				if err != nil {
					return err
				}
				return client.ShowList(&a.App, &atollv1.ListTrashResponse{Entries: all}, all, func() {
					rows := make([][]string, 0, len(all))
					for _, e := range all {
						size := "-"
						if e.Kind == "volume" {
							size = a.Size(e.SizeBytes)
						}
						rows = append(rows, []string{shortID(e.Id, all), e.Kind, size, shortTime(e.Removed.AsTime()), expiry(e.Expires), e.Path})
					}
					if len(rows) == 0 {
						a.Hint("the trash is empty")
						return
					}
					a.Table([]string{"ID", "KIND", ">SIZE", "REMOVED", "EXPIRES", "NAME"}, rows)
				})
			})
		},
	}
}

func expiry(t *timestamppb.Timestamp) string {
	if t == nil {
		return "never"
	}
	return shortTime(t.AsTime())
}

// shortID is the beginning of an id that no other entry has.
func shortID(id string, all []*atollv1.TrashEntry) string {
	n := min(8, len(id))
	for _, e := range all {
		for e.Id != id && n < len(id) && strings.HasPrefix(e.Id, id[:n]) {
			n++
		}
	}
	return id[:n]
}

// FindTrash finds the entry that a user means: by id, the beginning of one, or
// the name it had, of which the newest counts.
func FindTrash(ctx context.Context, c *api.Client, word string) (*atollv1.TrashEntry, error) {
	all, err := ListTrash(ctx, c)
	if err != nil {
		return nil, err
	}
	return findInTrash(all, word)
}

// findToPurge is FindTrash, but refuses a name that several media have. Otherwise a repeated command would delete the next.
func findToPurge(all []*atollv1.TrashEntry, word string) (*atollv1.TrashEntry, error) {
	var ids []string
	for _, e := range all {
		if e.Id == word {
			return e, nil
		}
		if e.Path == volumeName(word) {
			ids = append(ids, shortID(e.Id, all))
		}
	}
	if len(ids) > 1 {
		return nil, api.WithHint(client.Usagef("the trash has %d media named %q; want an ID, such as %s", len(ids), word, ids[0]), `"atoll trash ls" lists them`)
	}
	return findInTrash(all, word)
}

func findInTrash(all []*atollv1.TrashEntry, word string) (*atollv1.TrashEntry, error) {
	var byID, byPath *atollv1.TrashEntry
	matches := 0
	for _, e := range all {
		if e.Id == word {
			return e, nil
		}
		if len(word) >= 4 && strings.HasPrefix(e.Id, word) {
			byID, matches = e, matches+1
		}
		if e.Path == volumeName(word) && (byPath == nil || byPath.Removed.AsTime().Before(e.Removed.AsTime())) {
			byPath = e
		}
	}
	switch {
	case byPath != nil:
		return byPath, nil
	case matches == 1:
		return byID, nil
	case matches > 1:
		return nil, client.Usagef("%q is a prefix of %d IDs", word, matches)
	}
	return nil, api.WithHint(fmt.Errorf("%q in the trash: %w", word, atoll.ErrNotExist), `"atoll trash ls" lists the trash`)
}

func (a *App) trashRestore() *cobra.Command {
	var as string
	cmd := &cobra.Command{
		Use:               "restore ID|NAME",
		Aliases:           []string{"undelete"},
		Short:             "Restore a medium from the trash",
		Example:           "  atoll trash restore disk1\n  atoll trash restore 3f9a01c2 --as disk1-old",
		Args:              exactArgs(1, "an id or a name"),
		ValidArgsFunction: a.completeTrash,
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				e, err := FindTrash(ctx, c, args[0])
				if err != nil {
					return err
				}
				r, err := c.Trash.RestoreTrash(ctx, &atollv1.RestoreTrashRequest{Id: e.Id, NewPath: volumeName(as)})
				if err != nil {
					return err
				}
				return a.Show(r, func() { fmt.Fprintf(a.Out, "restored %s\n", r.Path) })
			})
		},
	}
	cmd.Flags().StringVar(&as, "as", "", "restore under this name")
	cmd.Flags().StringVar(&as, "image", "", "same as --as (rbd's spelling)")
	_ = cmd.Flags().MarkHidden("image") // fails only for a flag that is not there
	return addYes(cmd, "do not ask before grants and access keys work again")
}

func (a *App) trashRemove() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:               "rm ID|NAME...",
		Short:             "Permanently delete media in the trash",
		Example:           "  atoll trash rm 3f9a01c2 --yes",
		Args:              someArgs("an id or a name"),
		ValidArgsFunction: a.completeTrash,
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				for _, word := range args {
					all, err := ListTrash(ctx, c)
					if err != nil {
						return err
					}
					e, err := findToPurge(all, word)
					if err != nil {
						return err
					}
					if !yes {
						if err := a.Confirm("permanently delete %s %s, removed %s?", kindOf(e.Kind).name, e.Path, moment(e.Removed.AsTime())); err != nil {
							return err
						}
					}
					if err := a.purge(ctx, c, &atollv1.PurgeTrashRequest{Id: e.Id}, e.Path); err != nil {
						return err
					}
				}
				return nil
			})
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}

func (a *App) purge(ctx context.Context, c *api.Client, req *atollv1.PurgeTrashRequest, what string) error {
	r, err := c.Trash.PurgeTrash(ctx, req)
	if err != nil {
		return err
	}
	return a.Show(r, func() {
		if what == "" {
			what = api.Counted(int(r.Removed), "medium", "media")
		}
		room := ""
		if r.Bytes > 0 {
			room = fmt.Sprintf(" (%s per replica)", a.Size(r.Bytes))
		}
		fmt.Fprintf(a.Out, "permanently removed %s%s\n", what, room)
		if r.Protected > 0 {
			fmt.Fprintf(a.Out, "kept %s with protected versions\n", api.Counted(int(r.Protected), "medium", "media"))
		}
	})
}

func (a *App) trashPurge() *cobra.Command {
	var before string
	var all, yes bool
	cmd := &cobra.Command{
		Use:     "purge",
		Short:   "Permanently delete expired media, or with --all everything",
		Example: "  atoll trash purge\n  atoll trash purge --expired-before 7d\n  atoll trash purge --all --yes",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			req := &atollv1.PurgeTrashRequest{All: all, ExpiredBefore: timestamppb.Now()}
			if cmd.Flags().Changed("expired-before") {
				t, err := ParseExpiry(before, time.Now())
				if err != nil {
					return err
				}
				req.ExpiredBefore = timestamppb.New(t)
			}
			if all {
				req.ExpiredBefore = nil
			}
			if (all || before != "") && !yes {
				if err := a.Confirm("permanently delete media in the trash?"); err != nil {
					return err
				}
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error { return a.purge(ctx, c, req, "") })
		},
	}
	cmd.Flags().StringVar(&before, "expired-before", "", "delete what expires before this date, or within this duration from now")
	cmd.Flags().BoolVar(&all, "all", false, "everything")
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return cmd
}
