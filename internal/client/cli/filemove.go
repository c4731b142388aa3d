package cli

import (
	"context"
	"fmt"
	"path"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
)

// moveFile moves a file or a directory, within a file system or to another.
func (a *App) moveFile(cmd *cobra.Command, from, to fileSpec, replace bool) error {
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		src, dst := files.At(c.Do, from.name), files.At(c.Do, to.name)
		if e, err := dst.Stat(ctx, to.path); to.into || err == nil && e.Type == files.TypeDir {
			to.path = path.Join(to.path, path.Base(from.path))
		}
		if err := src.MoveTo(ctx, from.path, dst, to.path, replace); err != nil {
			return err
		}
		if a.Output != "table" {
			return a.Plain(map[string]any{"from": from.String(), "to": to.String()})
		}
		fmt.Fprintf(a.Out, "moved %s to %s\n", from, to)
		return nil
	})
}
