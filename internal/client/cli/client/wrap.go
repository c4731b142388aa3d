package client

import (
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// wrapWidth is the width that status and doctor fit their lines to.
const wrapWidth = 80

// Wrapped prints text after a prefix, broken into lines that are indented as far as the
// prefix is long. Text in double quotes stays on one line, so that a command can be copied.
func (a *App) Wrapped(prefix, text string) { a.wrap(prefix, text, wrapWidth) }

// Line prints text after a prefix. Only a terminal that is too narrow gets it as Wrapped breaks it.
func (a *App) Line(prefix, text string) {
	if width := TerminalWidth(a.Out); width > 0 && Width(prefix+text) > width {
		a.wrap(prefix, text, width)
	} else {
		fmt.Fprintln(a.Out, prefix+text)
	}
}

// TerminalWidth returns the width of a terminal, or 0 for anything else.
func TerminalWidth(w io.Writer) int {
	if f, ok := w.(*os.File); ok {
		if width, _, err := term.GetSize(int(f.Fd())); err == nil {
			return width
		}
	}
	return 0
}

func (a *App) wrap(prefix, text string, width int) {
	indent := Width(prefix)
	line, empty := prefix, true
	for _, word := range quotedWords(text) {
		if !empty && Width(line)+1+Width(word) > width {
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
