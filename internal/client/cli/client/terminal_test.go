package client

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestTableOfUsersNames(t *testing.T) {
	var out strings.Builder
	(&App{Out: &out}).Table([]string{"NAME", ">N"}, [][]string{{"照片", "1"}, {"cafe\u0301", "2"}, {"a\nb", "3"}, {"\x1b[m", "4"}, {"\xe9", "5"}, {"\u202e", "6"}})
	const want = "NAME    N\n照片    1\ncafe\u0301    2\na\\nb    3\n\\x1b[m  4\n\\xe9    5\n\\u202e  6\n"
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}

func TestFit(t *testing.T) {
	for text, want := range map[string]string{"abcd": "abcd", "abcde": "abc…", "照": "照  ", "照片": "照片", "照片集": "照… ", "a\n": `a\n `} {
		if got := Fit(text, 4); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func TestErrorText(t *testing.T) {
	of := func(text string, kind error) error { return fmt.Errorf("%s: %w", text, kind) }
	for want, err := range map[string]error{
		"ec=4+2 needs 6 nodes":                   of("ec=4+2 needs 6 nodes", atoll.ErrInvalid),
		`name "a@b": contains @`:                 of(`name "a@b": contains @`, atoll.ErrInvalid),
		"version 1 is protected":                 of("version 1 is protected", atoll.ErrBusy),
		`group "it is": invalid argument`:        of(`group "it is"`, atoll.ErrInvalid),
		`size "9E": too large`:                   of(`size "9E"`, atoll.ErrTooLarge),
		"/this is mine: does not exist":          of("/this is mine", atoll.ErrNotExist),
		"copy: read a: invalid argument":         of("copy: read a", syscall.EINVAL),
		"open a: permission denied":              of("open a: permission denied", atoll.ErrDenied),
		"open a: no such file or directory":      of("open a: no such file or directory", atoll.ErrNotExist),
		"a is wrong\n\t\\x1b[2J: does not exist": errors.Join(of("a is wrong", atoll.ErrInvalid), of("\t\x1b[2J", atoll.ErrNotExist)),
	} {
		if got := errorText(err); got != want {
			t.Errorf("%q: %q, want %q", err, got, want)
		}
	}
}
