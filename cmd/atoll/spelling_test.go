package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// visibleCommands returns c and all commands below it that the help shows.
func visibleCommands(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		if !sub.Hidden {
			all = append(all, visibleCommands(sub)...)
		}
	}
	return all
}

// answering returns the subcommands of c that answer to a word.
func answering(c *cobra.Command, word string) []*cobra.Command {
	return slices.DeleteFunc(slices.Clone(c.Commands()), func(sub *cobra.Command) bool { return sub.Name() != word && !sub.HasAlias(word) })
}

// Whatever can be created, set or listed can be listed and removed, in each spelling of these verbs.
func TestEveryNounHasLsAndRm(t *testing.T) {
	for _, c := range visibleCommands(commandTree(&cli.App{})) {
		if !slices.ContainsFunc([]string{"create", "add", "set", "ls"}, func(word string) bool { return len(answering(c, word)) > 0 }) {
			continue
		}
		for word, same := range map[string]string{"list": "ls", "remove": "rm", "delete": "rm"} {
			found := answering(c, word)
			if len(found) != 1 || !slices.Equal(found, answering(c, same)) {
				t.Errorf("%s: %s and %s are not one command", c.CommandPath(), word, same)
			}
		}
	}
}

// No help that a user can find names a hidden command.
func TestHelpOmitsHiddenCommands(t *testing.T) {
	visible := visibleCommands(commandTree(&cli.App{}))
	var hidden []string
	for _, c := range visible {
		for _, sub := range c.Commands() {
			if sub.Hidden {
				hidden = append(hidden, sub.CommandPath())
			}
		}
	}
	mention := regexp.MustCompile(`(` + strings.Join(hidden, "|") + `)[^\w-]`)
	for _, c := range visible {
		found := mention.FindString(strings.Join(strings.Fields(c.Long+" "+c.UsageString()), " "))
		if found != "" {
			t.Errorf("the help of %s names %q", c.CommandPath(), found)
		}
	}
}

func TestHelpShowsBoolFlagsWithoutValues(t *testing.T) {
	root := commandTree(&cli.App{})
	rm, _, err := root.Find([]string{"rm"})
	if err != nil {
		t.Fatal(err)
	}
	help := rm.UsageString()
	for _, flag := range []string{"--yes ", "--quiet "} { // The second one is inherited.
		if !strings.Contains(help, flag) {
			t.Errorf("the help lacks %q:\n%s", flag, help)
		}
	}
}

// Every group is given every command's name, whole and with typing errors.
func TestNoDestructiveSuggestion(t *testing.T) {
	destructive := regexp.MustCompile(`\b(rm|rmdir|remove|delete|purge|prune|forget|revoke|restore|rollback|recover|replace|resync|promote|demote|` +
		`finalize|fence|drain|cancel|disable|unset|unprotect|detach|umount|resize|import|bench|cp|mv|kill|corrupt|fail|fill)\b`)
	app := &cli.App{}
	app.Out = &strings.Builder{}
	root := commandTree(app)
	cli.Run(t.Context(), app, root, []string{"--help"}) // Run makes the groups refuse unknown words.
	var words []string
	for _, c := range visibleCommands(root) {
		for _, name := range append([]string{c.Name()}, c.Aliases...) {
			words = append(words, name, name+"x", name[1:], name[:len(name)-1], name[1:2]+name[:1]+name[2:])
		}
	}
	slices.Sort(words)
	words = slices.Compact(words)
	suggested := 0
	for _, c := range visibleCommands(root) {
		for _, word := range words {
			if c.Annotations["group"] == "" || len(answering(c, word)) > 0 {
				continue
			}
			_, advice, _ := strings.Cut(c.RunE(c, []string{word}).Error(), "; ")
			if destructive.MatchString(advice) {
				t.Fatalf("%s %s: %s", c.CommandPath(), word, advice)
			}
			suggested += strings.Count(advice, "did you mean")
		}
	}
	if suggested == 0 {
		t.Error("nothing was suggested")
	}
}

func TestFirstStepsTeachSnapshotsAndS3(t *testing.T) {
	for name, text := range map[string]string{"help": printed(t, "--help"), "quick start": readFile(t, "docs/start/quickstart.md")} {
		if !strings.Contains(text, "S3") || !regexp.MustCompile(`(atoll|\n ) snapshot `).MatchString(text) {
			t.Errorf("the %s lacks S3 or the command snapshot", name)
		}
	}
}

func checkBucketRemoval(s shell) {
	s.run("fs create shared")
	s.exits(client.ExitUsage, "s3 bucket rm shared")
	s.run("s3 bucket enable shared")
	s.run("snapshot shared@v1")
	code, _, _ := s.try("", "s3 bucket rm shared@v1")
	if code == 0 {
		s.Error("a version was taken for its bucket")
	}
	s.run("s3 bucket rm shared")
	s.exits(client.ExitNotFound, "s3 bucket rm shared")
	s.run("trash restore shared")
	s.prints("shared", "s3 bucket ls")
}
