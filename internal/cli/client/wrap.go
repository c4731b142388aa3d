package client

import (
	"fmt"
	"strings"
)

// wrapWidth is the width that status and doctor fit their lines to.
const wrapWidth = 80

// Wrapped prints text after a prefix, broken into lines that are indented as far as the
// prefix is long. Text in double quotes stays on one line, so that a command can be copied.
func (a *App) Wrapped(prefix, text string) {
	indent := Width(prefix)
	line, empty := prefix, true
	for _, word := range quotedWords(text) {
		if !empty && Width(line)+1+Width(word) > wrapWidth {
			fmt.Fprintln(a.Out, line)
			line, empty = strings.Repeat(" ", indent), true
		}
		if !empty {
			line += " "
		}
		line, empty = line+word, false
	}
	fmt.Fprintln(a.Out, line)
}

// quotedWords splits text at the spaces outside double quotes.
func quotedWords(text string) []string {
	quoted, paired := false, strings.Count(text, `"`)%2 == 0
	return strings.FieldsFunc(text, func(r rune) bool {
		if r == '"' && paired {
			quoted = !quoted
		}
		return r == ' ' && !quoted
	})
}
