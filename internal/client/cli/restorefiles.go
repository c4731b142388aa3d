package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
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
			var v *atollv1.Version
			if !saved[medium] && !flagIsSet(cmd, "discard") {
				if v, err = saveBeforeRestore(ctx, c, s); err != nil {
					return err
				}
				saved[medium] = true
			}
			err := files.At(c.Do, s.name).CopyTo(ctx, s.path, files.At(c.Do, medium), s.path)
			if v != nil && (err == nil || !dropUnneeded(ctx, c, s, v, err)) {
				a.Hint("the state before the restore is saved as %s@%s", medium, versionName(v))
			}
			if err != nil {
				return err
			}
			fmt.Fprintf(a.Out, "restored %s:/%s from %s\n", medium, client.Printable(s.path), version)
		}
		return nil
	})
}

// dropUnneeded deletes the version that was saved for a restore which has failed and changed nothing, and reports whether it has.
func dropUnneeded(ctx context.Context, c *api.Client, s fileSpec, saved *atollv1.Version, failure error) bool {
	refusals := []error{atoll.ErrDenied, atoll.ErrExist, atoll.ErrInvalid, atoll.ErrNoSpace, atoll.ErrCorrupt, atoll.ErrBusy}
	if !slices.ContainsFunc(refusals, func(kind error) bool { return errors.Is(failure, kind) }) { // The restore may still be running.
		return false
	}
	medium, _ := s.parts()
	number := strconv.FormatUint(saved.Number, 10)
	for _, err := range files.At(c.Do, medium).Diff(ctx, s.path, number) {
		if !errors.Is(err, atoll.ErrNotExist) {
			return false
		}
	}
	_, err := c.Versions.DeleteVersion(api.Confirmed(ctx), &atollv1.DeleteVersionRequest{Name: medium + "@" + number}) // This command has made it.
	return err == nil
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
