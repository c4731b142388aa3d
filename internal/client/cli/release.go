package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/client/cli/client"
)

// Build is what "atoll version" shows besides the version.
type Build struct {
	Commit      string `json:"commit,omitempty"`      // Commit is empty if the build did not record it.
	FormatLevel int    `json:"formatLevel,omitempty"` // FormatLevel is 0 in a client-only build.
}

// String describes the build in a few words.
func (b Build) String() string {
	commit, level := "commit not recorded", "client only"
	if b.Commit != "" {
		commit = fmt.Sprintf("commit %.12s", b.Commit)
	}
	if b.FormatLevel != 0 {
		level = fmt.Sprint("format level ", b.FormatLevel)
	}
	return commit + ", " + level
}

// versionCommand is "atoll version".
func (a *App) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the release of this program",
		Long: `Print this program's version, its commit, and the newest format level that it
supports as a server. "atoll status" shows the versions of the servers.`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return client.Usagef("unexpected argument %q; did you mean %q?", args[0], "atoll versions "+args[0])
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.Output != "table" {
				return a.Plain(struct {
					Version string `json:"version"`
					Build
				}{cmd.Root().Version, a.Build})
			}
			_, err := fmt.Fprintf(a.Out, "atoll %s (%s)\n", cmd.Root().Version, a.Build)
			return err
		},
	}
}
