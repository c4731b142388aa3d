package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// propBeforeRestore marks a version that a restore has saved, and which does not become NAME@last.
const propBeforeRestore = "atoll.before-restore"

// restoreFiles is "atoll restore" with paths.
func (a *App) restoreFiles(cmd *cobra.Command, specs []fileSpec) error {
	if err := a.checkRestoreTargets(cmd, specs); err != nil {
		return err
	}
	var sources []fileSpec // All are looked up first, so that a wrong one changes nothing.
	err := a.eachFile(cmd, specs, func(ctx context.Context, t *files.Tree, s fileSpec) error {
		if _, version := s.parts(); version == "" {
			return client.Usagef("%s names no version; want NAME@VERSION:/PATH", s)
		}
		sources = append(sources, s)
		_, err := t.Stat(ctx, s.path)
		return err
	})
	if err != nil {
		return err
	}
	return a.Work(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		saved := map[string]bool{}
		for _, s := range sources {
			medium, version := s.parts()
			if !saved[medium] && !flagIsSet(cmd, "discard") {
				v, err := saveBeforeRestore(ctx, c, s)
				if err != nil {
					return err
				}
				saved[medium] = true
				a.Hint("the state before the restore is saved as %s@%s", medium, versionName(v))
			}
			if err := files.At(c.Do, s.name).CopyTo(ctx, s.path, files.At(c.Do, medium), s.path); err != nil {
				return err
			}
			fmt.Fprintf(a.Out, "restored %s:/%s from %s\n", medium, client.Printable(s.path), version)
		}
		return nil
	})
}

// saveBeforeRestore makes a version of the file system into which a path is restored.
func saveBeforeRestore(ctx context.Context, c *api.Client, s fileSpec) (*atollv1.Version, error) {
	medium, version := s.parts()
	r, err := c.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{
		Media: []string{medium}, Memo: "before the restore of files from " + version, Properties: map[string]string{propBeforeRestore: "true"}})
	if err != nil {
		return nil, api.WithHint(fmt.Errorf("save %s as a version: %w", medium, err), "--discard restores without that")
	}
	return r.Versions[0], nil
}
