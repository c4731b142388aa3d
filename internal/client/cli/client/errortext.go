package client

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// errorText is the message of err for people. Its lines are printable, and do not end in a generic kind after they
// have given the cause: the exit code reports the kind.
func errorText(err error) string {
	lines := strings.Split(strings.TrimSpace(err.Error()), "\n")
	for i, line := range lines {
		text := strings.TrimLeft(line, "\t") // cobra indents its suggestions
		lines[i] = line[:len(line)-len(text)] + Printable(withoutKind(text, err))
	}
	return strings.Join(lines, "\n")
}

// withoutKind drops the kind of err from the end of line if it adds nothing. In
// `volume "x": does not exist` the kind is the cause, and stays.
func withoutKind(line string, err error) string {
	generic := []error{atoll.ErrInvalid, atoll.ErrTooLarge, atoll.ErrBusy, atoll.ErrConflict, atoll.ErrUnavailable, atoll.ErrUnsupported}
	for _, kind := range atoll.Kinds() {
		rest, ok := strings.CutSuffix(line, ": "+kind.Error())
		if !ok || !errors.Is(err, kind) {
			continue
		}
		repeated := strings.HasSuffix(rest, ": "+kind.Error()) || kind == atoll.ErrNotExist && strings.HasSuffix(rest, syscall.ENOENT.Error())
		if repeated && slices.Contains(generic, kind) {
			return withoutKind(rest, err)
		}
		if repeated || slices.Contains(generic, kind) && givesCause(rest, kind) {
			return rest
		}
	}
	return line
}

// givesCause distinguishes a statement, such as `version 1 is protected`, from the mere name of an operation or an
// object, such as `update medium "x"`.
func givesCause(text string, kind error) bool {
	text = regexp.MustCompile(`"(\\.|[^"\\])*"`).ReplaceAllString(text, "")
	if kind == atoll.ErrInvalid && strings.Contains(text, ": ") {
		return true
	}
	verbs := strings.Fields("is are was were has have want need needs require requires must cannot would no not denied")
	return slices.ContainsFunc(strings.Fields(text), func(word string) bool { return slices.Contains(verbs, word) })
}
