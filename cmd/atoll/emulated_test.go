package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// emulated are the commands that parse the command lines of other programs.
var emulated = []string{"rbd", "curve", "curve-nbd"}

// checkEmulated has an emulated command parse a command line with --help added, so that it runs nothing, and finds the
// line's command and options in the help.
func checkEmulated(args []string) error {
	if len(args) == 1 || args[1] == "COMMAND" {
		return nil
	}
	var out strings.Builder
	app := &cli.App{App: client.App{In: strings.NewReader(""), Out: &out, Err: &out}}
	if cli.Run(context.Background(), app, commandTree(app), append(slices.Clone(args), "--help")) != client.ExitOK {
		return errors.New(out.String())
	}
	help := strings.Fields(strings.NewReplacer("[", " ", "]", " ", ",", " ").Replace(out.String()))
	switch word := args[1]; {
	case word == "help" || word == "--help":
		return nil
	case args[0] == "rbd" && strings.Contains(out.String(), "\n    "+strings.Join(args[1:], " ")+" "): // The words name a group of commands.
		return nil
	case slices.Contains(help, "<command>") && args[0] == "rbd", args[0] == "curve-nbd" && !slices.Contains(help, word):
		return fmt.Errorf("%s has no such command", args[0])
	}
	for _, arg := range args {
		if option, _, _ := strings.Cut(arg, "="); strings.HasPrefix(option, "--") && option != "--help" && !slices.Contains(help, option) {
			return fmt.Errorf("%s is no option of this command", option)
		}
	}
	return nil
}

func TestCheckEmulated(t *testing.T) {
	for line, valid := range map[string]bool{
		"rbd snap create a@b": true, "rbd create a --size 1G": true, "curve stat --user u --filename /a": true, "curve-nbd map a --read-only": true,
		"rbd snap make a@b": false, "rbd create a --sise 1G": false, "rbd ls --size 1G": false,
		"curve status": false, "curve stat --length 1": false, "curve-nbd attach a": false, "curve-nbd map a --fast": false,
	} {
		if err := checkEmulated(strings.Fields(line)); (err == nil) != valid {
			t.Errorf("%s: %v", line, err)
		}
	}
}
