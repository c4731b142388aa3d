package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// addSynonyms lets each command that answers to one spelling of a verb answer to all of them.
func addSynonyms(c *cobra.Command) {
	for _, sub := range c.Commands() {
		addSynonyms(sub)
	}
	answersTo := func(word string) bool { return c.Name() == word || c.HasAlias(word) }
	for _, words := range [][]string{{"ls", "list"}, {"rm", "remove", "delete"}} {
		if slices.ContainsFunc(words, answersTo) {
			c.Aliases = append(c.Aliases, slices.DeleteFunc(words, answersTo)...)
		}
	}
}

// harmlessVerbs are the commands that may be suggested, because they only read or add.
const harmlessVerbs = `add attach cat changes check children clone console copies create deleted demo doctor du events
	export export-diff get help info keygen ls man mkdir mount protect server show snapshot stats status support top url
	verify version versions`

// suggestion returns advice for a word that is no command of a group. People run a suggestion without
// reading its help, so it names only another group or a harmless verb.
func suggestion(group *cobra.Command, word string) string {
	meant, label := subcommand(group.Root(), word), (*cobra.Command).CommandPath
	if meant == nil {
		meant, label = nearestCommand(group, word), (*cobra.Command).Name
	}
	if meant == nil {
		if subcommand(group, "ls") != nil && group.HasParent() {
			return fmt.Sprintf("to list: %q", group.CommandPath()+" ls")
		}
	} else if meant.Annotations[isGroup] != "" || slices.Contains(strings.Fields(harmlessVerbs), meant.Name()) {
		return fmt.Sprintf("did you mean %q?", label(meant))
	}
	return fmt.Sprintf("see %q", group.CommandPath()+" --help")
}

// subcommand returns the visible command of a group that answers to word, or nil.
func subcommand(group *cobra.Command, word string) *cobra.Command {
	c, _, err := group.Find([]string{word})
	if err != nil || c == group || c.Hidden {
		return nil
	}
	return c
}

// nearestCommand returns the command of a group that begins with word or is spelled most like it, or nil.
func nearestCommand(group *cobra.Command, word string) *cobra.Command {
	names := group.SuggestionsFor(word)
	if len(names) == 0 {
		return nil
	}
	begun := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, word) })
	if begun >= 0 {
		return subcommand(group, names[begun])
	}
	return subcommand(group, cmp.Or(nearest(word, names), names[0]))
}
