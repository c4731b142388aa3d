package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// checkRestoreTargets refuses paths in copies that are not named after a file system of this
// cluster, such as those that are named by their source or ID.
func (a *App) checkRestoreTargets(cmd *cobra.Command, specs []fileSpec) error {
	for _, s := range specs {
		name, ok := atoll.ParseCopyName(s.name)
		if !ok {
			continue
		}
		err := a.Call(cmd, func(ctx context.Context, c *api.Client) error {
			_, err := lookUpKind(ctx, c, name.Medium)
			return err
		})
		if errors.Is(err, atoll.ErrNotExist) || errors.Is(err, atoll.ErrInvalid) {
			return api.WithHint(fmt.Errorf("restore into file system %q: %w", name.Medium, atoll.ErrNotExist),
				fmt.Sprintf("name a target: atoll cp -r %s NAME:/PATH", s))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
