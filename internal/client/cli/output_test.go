package cli

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/client/cli/client"
)

func TestShellQuote(t *testing.T) {
	for in, want := range map[string]string{
		"nbd://h/disk1": "nbd://h/disk1", "nbd+unix:///d?socket=/x": "'nbd+unix:///d?socket=/x'", "a'b c": `'a'\''b c'`, "": "",
	} {
		if got := shellQuote(in); got != want {
			t.Errorf("%q: %s, want %s", in, got, want)
		}
	}
}

func TestEditDistance(t *testing.T) {
	for _, w := range []struct {
		a, b string
		want int
	}{{"", "", 0}, {"abc", "abc", 0}, {"disk1", "disk2", 1}, {"dsk1", "disk1", 1}, {"", "abc", 3}, {"kitten", "sitting", 3}} {
		if got := editDistance(w.a, w.b); got != w.want {
			t.Errorf("%q to %q: %d, want %d", w.a, w.b, got, w.want)
		}
	}
}

// tooWide returns the lines that do not fit a terminal.
func tooWide(text string) (wide []string) {
	for _, l := range strings.Split(text, "\n") {
		if utf8.RuneCountInString(l) > client.Columns {
			wide = append(wide, l)
		}
	}
	return wide
}

func TestExitCodesHelp(t *testing.T) {
	for _, args := range [][]string{{"help", "exit-codes"}, {"exit-codes"}, {"exit-codes", "--help"}} {
		code, out, _ := run(t, args...)
		if code != 0 || !strings.Contains(out, "8  damaged data") || !strings.Contains(out, "130  interrupted") {
			t.Errorf("%v: %d %s", args, code, out)
		}
	}
}
