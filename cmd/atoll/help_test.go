package main

import (
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/client/cli"
)

// standardTerms maps words that help must avoid to those that users search for.
var standardTerms = map[string]string{
	`anew`:                     "again",
	`at once`:                  "immediately or concurrently",
	`for good`:                 "permanently",
	`mend(s|ed|ing)?`:          "repair",
	`room`:                     "space",
	`doors?`:                   "gateway or endpoint",
	`heirs?`:                   "replacement",
	`office`:                   "controller role",
	`doubt(ful)?|dubious`:      "unverified",
	`rights`:                   "permissions",
	`tells?|told`:              "show or report",
	`neighbours?`:              "peer",
	`(?:the|an|its) authority`: "CA",
}

// Help fits 80 columns and uses the field's standard terms.
func TestHelpWording(t *testing.T) {
	avoid := map[*regexp.Regexp]string{}
	for words, better := range standardTerms {
		avoid[regexp.MustCompile(`(?i)\b(?:`+words+`)\b`)] = better
	}
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		help := printed(t, append([]string{"help"}, strings.Fields(c.CommandPath())[1:]...)...)
		for line := range strings.SplitSeq(help, "\n") {
			if utf8.RuneCountInString(line) > 80 {
				t.Errorf("%s: too wide: %s", c.CommandPath(), line)
			}
		}
		help = strings.Join(strings.Fields(help), " ")
		for words, better := range avoid {
			if found := words.FindString(help); found != "" {
				t.Errorf("%s: %q; write %s", c.CommandPath(), found, better)
			}
		}
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(commandTree(&cli.App{}))
}

// The server's help names every port that it opens by default.
func TestServerHelpNamesPorts(t *testing.T) {
	server, _, err := commandTree(&cli.App{}).Find([]string{"server"})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"listen", "nbd", "redis"} {
		if addr := server.Flags().Lookup(name).DefValue; addr == "" || !strings.Contains(server.Long, addr) {
			t.Errorf("the description does not name %q, the default of --%s", addr, name)
		}
	}
}
