package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) fileDeleted() *cobra.Command {
	var days int
	var back string
	cmd := &cobra.Command{
		Use:   "deleted NAME",
		Short: "Set how long deleted files are kept, or recover them",
		Long: `Show or set how many days a file system keeps files that were deleted or
replaced. They stay in its .trash directory, in one subdirectory per hour (UTC),
until they expire or are deleted there. --put-back moves all files of one hour
back to their original paths.`,
		Example: "  atoll fs deleted photos --days 7\n  atoll fs ls photos:/.trash\n  atoll fs deleted photos --put-back 2026-12-24-18",
		Args:    exactArgs(1, "a file system's name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := wantFile(args[0] + ":/")
			if err != nil {
				return err
			}
			if s.path != "" {
				return client.Usagef("%q: this command applies to a whole file system; want its name", args[0])
			}
			if set := cmd.Flags().Changed("days"); set && back != "" || days < 0 {
				return client.Usagef("want --days with 0 or more, or --put-back with an hour")
			}
			return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				t := files.At(c.Do, s.name)
				var now files.Trash
				switch {
				case back != "":
					now, err = t.PutBack(ctx, back)
				case cmd.Flags().Changed("days"):
					now, err = t.SetTrash(ctx, days)
				default:
					now, err = t.Trash(ctx)
				}
				if err != nil {
					return err
				}
				return a.printTrash(s.name, now, back != "")
			})
		},
	}
	cmd.Flags().IntVar(&days, "days", 0, "days to keep deleted files; 0 disables the trash")
	cmd.Flags().StringVar(&back, "put-back", "", "recover the files of this hour, named as in .trash")
	return addYes(cmd, "do not ask before kept files are deleted sooner, or put back under a rule that deletes them")
}

func (a *App) printTrash(name string, t files.Trash, back bool) error {
	switch {
	case a.Output != "table":
		return a.Plain(t)
	case back:
		fmt.Fprintf(a.Out, "%s put back\n", api.Counted(t.Back, "file or directory", "files and directories"))
		if t.Left > 0 {
			a.Hint("%d remain in .trash: the original path exists or its directory is gone", t.Left)
		}
	case t.Days == 0:
		fmt.Fprintf(a.Out, "%s keeps no removed files\n", name)
	default:
		fmt.Fprintf(a.Out, "%s keeps removed files for %s\n", name, count(t.Days, "day"))
	}
	return nil
}
