package cli

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// namesVersion reports whether an argument has the form NAME@VERSION.
func namesVersion(arg string) bool { return strings.Contains(arg, "@") }

// removeVersions implements rm for NAME@VERSION. With all, it deletes the unprotected versions of the named media.
func (a *App) removeVersions(cmd *cobra.Command, args []string, all, dry, yes bool) error {
	specs := make([]Spec, len(args))
	for i, arg := range args {
		s, err := ParseSpec(arg)
		switch {
		case err != nil:
			return err
		case all && s.Version != "":
			return client.Usagef("--versions deletes all versions; want %s without a version", s.Name)
		case !all && s.Version == "":
			return client.Usagef("want media or versions, not both; %q names no version", arg)
		case s.Version == versionLast:
			return api.WithHint(client.Usagef("%s would mean another version after the deletion; want its number or name", s),
				fmt.Sprintf("%q lists them", "atoll versions "+s.Name))
		}
		specs[i] = s
	}
	if all && !dry && !yes {
		if err := a.Confirm("delete all unprotected versions of %s?", strings.Join(args, ", ")); err != nil {
			return err
		}
	}
	return a.Call(cmd, func(ctx context.Context, c *api.Client) (err error) {
		for _, s := range specs {
			if all {
				err = a.purgeVersions(ctx, c, s.Name, dry)
			} else {
				err = a.deleteVersions(ctx, c, s.String(), &atollv1.DeleteVersionRequest{Name: s.String(), DryRun: dry})
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
