package cli

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// changesCommand is "atoll changes".
func (a *App) changesCommand() *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:        "changes NAME[@VERSION]",
		Short:      "List what changed since a version",
		SuggestFor: []string{"diff"},
		Long: `List what changed in a volume since a version, by default NAME@last.

Files and keys are marked as added (+), removed (-) or modified (M), and files
whose attributes alone changed with A. JSON output encodes keys in base64. Block
devices have ranges of 4 KiB blocks, which now hold "data" or read as "zero".`,
		Example: "  atoll volume changes disk1\n  atoll volume changes disk1@monday --to tuesday",
		Args:    exactArgs(1, "NAME or NAME@VERSION"),
		RunE: func(cmd *cobra.Command, args []string) error {
			arg := args[0]
			file, isPath := parseFileSpec(arg)
			if isPath {
				arg = file.name
			}
			from, err := ParseSpec(arg)
			if err != nil {
				return err
			}
			from.Version = cmp.Or(from.Version, versionLast)
			later := Spec{Name: from.Name}
			if to != versionCur {
				later.Version = to
			}
			return a.LongCall(cmd, func(ctx context.Context, c *api.Client) error {
				k, err := lookUpKind(ctx, c, from.Name)
				switch {
				case err != nil:
				case k == kindFS:
					err = a.printChanges(ctx, files.At(c.Do, later.String()), file.path, from.Version)
				case isPath:
					err = client.Usagef("%s is a %s, which has no paths", from.Name, k.name)
				case k == kindDB:
					err = a.printKeyChanges(ctx, c, &atollv1.DiffRequest{Name: later.String(), From: from.Version, Keys: true})
				default:
					err = a.printDiff(ctx, c, &atollv1.DiffRequest{Name: later.String(), From: from.Version})
				}
				return DidYouMean(ctx, c, from.String(), err)
			})
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "the later version (default: the current state)")
	return cmd
}
