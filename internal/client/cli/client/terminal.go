package client

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/width"
)

// Printable replaces each line break or control character with an escape, such as \n or \x1b. It does the same with
// bytes that are not UTF-8.
func Printable(text string) string {
	var out strings.Builder
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		char := text[:size]
		if r == utf8.RuneError && size == 1 || unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			char = strings.Trim(strconv.Quote(char), `"`)
		}
		out.WriteString(char)
		text = text[size:]
	}
	return out.String()
}

// Width returns the number of columns that printable text takes on a terminal.
func Width(text string) (columns int) {
	for _, r := range text {
		columns += runeWidth(r)
	}
	return columns
}

func runeWidth(r rune) int {
	if r < utf8.RuneSelf {
		return 1
	}
	// macOS writes Korean names with their vowels and final consonants apart.
	isJoiningJamo := r >= 0x1160 && r <= 0x11ff
	if isJoiningJamo || unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf) {
		return 0
	}
	if kind := width.LookupRune(r).Kind(); kind == width.EastAsianWide || kind == width.EastAsianFullwidth {
		return 2
	}
	return 1
}

// Clip makes text printable and shortens it to at most the given number of columns.
func Clip(text string, columns int) string {
	text = Printable(text)
	if Width(text) <= columns {
		return text
	}
	for i, r := range text {
		columns -= runeWidth(r)
		if columns < 1 {
			return text[:i] + "…"
		}
	}
	return text
}

// Fit is like Clip, but also pads text to the given number of columns.
func Fit(text string, columns int) string {
	text = Clip(text, columns)
	return text + strings.Repeat(" ", max(0, columns-Width(text)))
}

// minShortened is the fewest columns to which a table shortens a cell.
const minShortened = 12

// clipStart shortens printable text to at most the given number of columns, and keeps its end.
func clipStart(text string, columns int) string {
	if Width(text) <= columns {
		return text
	}
	for i := range text {
		if Width(text[i:]) < columns {
			return "…" + text[i:]
		}
	}
	return "…"
}
