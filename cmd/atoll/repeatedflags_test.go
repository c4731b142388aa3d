package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// No flag of any command drops one of two values: it is a list, or the command is refused before it runs.
func TestNoFlagDropsAValue(t *testing.T) {
	var stderr strings.Builder
	app := &cli.App{App: client.App{In: strings.NewReader(""), Out: &stderr, Err: &stderr}}
	root := commandTree(app)
	checked := 0
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		for _, sub := range c.Commands() {
			visit(sub)
		}
		if c.DisableFlagParsing {
			return
		}
		c.Run, c.RunE = nil, func(*cobra.Command, []string) error { return nil }
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if _, isList := f.Value.(pflag.SliceValue); isList {
				return
			}
			if strings.Contains(f.Usage, "repeatable") {
				t.Errorf("%s --%s is called repeatable, but holds one value", c.CommandPath(), f.Name)
			}
			stderr.Reset()
			args := append(strings.Fields(c.CommandPath())[1:], "--"+f.Name+"=1", "--"+f.Name+"=0")
			if code := cli.Run(t.Context(), app, root, args); code != client.ExitUsage || !strings.Contains(stderr.String(), "given twice") {
				t.Errorf("atoll %s: exit code %d, %q", strings.Join(args, " "), code, stderr.String())
			}
			checked++
		})
	}
	visit(root)
	if checked < 300 {
		t.Errorf("found only %d flags", checked)
	}
	for _, line := range []string{"status -q --quiet -o json --output=json", "events --kind call --kind node", "fs cat -- --timeout=1s --timeout=2s"} {
		stderr.Reset()
		if cli.Run(t.Context(), app, root, strings.Fields(line)); strings.Contains(stderr.String(), "given twice") {
			t.Errorf("atoll %s: %s", line, stderr.String())
		}
	}
}
