package textfile

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

type line struct {
	number int
	text   string
}

// contentLines returns the lines that are neither blank nor comments.
func contentLines(text string) (lines []line) {
	for i, l := range strings.Split(text, "\n") {
		if trimmed := strings.TrimSpace(l); trimmed != "" && trimmed[0] != '#' {
			lines = append(lines, line{i + 1, l})
		}
	}
	return lines
}

// ReadToken returns the one token in a file, or "" if it has none.
func ReadToken(path string) (string, error) {
	text, err := Read(path)
	if err != nil {
		return "", err
	}
	lines := contentLines(text)
	if len(lines) == 0 {
		return "", nil
	}
	if len(lines) > 1 {
		return "", fmt.Errorf("%s:%d: a second line of text after line %d; want one token, and # before comments", path, lines[1].number, lines[0].number)
	}
	token := Value(lines[0].text)
	if strings.ContainsAny(token, "\"'“”‘’") {
		return "", fmt.Errorf("%s:%d: a stray quote; want only the token", path, lines[0].number)
	}
	return token, nil
}

// Password holds the possible readings of a password file. Quotes, spaces and "#" can be part of a password, so only
// the server can decide which reading is right.
type Password struct {
	readings  []string // There are one to three readings, the likeliest first.
	ambiguity string   // ambiguity explains why the file is ambiguous, for error messages.
}

// ReadPassword reads a password file.
func ReadPassword(path string) (Password, error) {
	data, err := readBytes(path)
	if err != nil {
		return Password{}, err
	}
	var p Password
	text, err := Decode(data)
	switch lines := contentLines(text); {
	case err != nil:
		p.ambiguity = path + ": it has NUL bytes; save it as UTF-8"
	case len(lines) == 0:
		p.add(strings.TrimRight(text, "\n")) // The password may begin with "#".
		p.ambiguity = path + ": it has only comments and blank lines"
	case len(lines) == 1:
		p.add(lines[0].text)
		p.add(Value(lines[0].text))
	default:
		p.ambiguity = fmt.Sprintf("%s:%d: a second line of text after line %d; want one password, and # before comments", path, lines[1].number, lines[0].number)
	}
	// The password may have been set from these very bytes.
	p.add(strings.TrimRight(string(data), "\r\n"))
	return p, nil
}

func (p *Password) add(reading string) {
	if !slices.Contains(p.readings, reading) {
		p.readings = append(p.readings, reading)
	}
}

// Plain returns the likeliest reading, and whether the file is unambiguous.
func (p Password) Plain() (password string, certain bool) {
	return p.readings[0], len(p.readings) == 1 && p.ambiguity == ""
}

// Has reports whether password is one of the readings.
func (p Password) Has(password string) bool { return slices.Contains(p.readings, password) }

// Try calls login with each reading while that fails with ErrDenied, and returns the last one
// that it tried. A refusal says what is unclear about the file.
func (p Password) Try(login func(password string) error) (password string, err error) {
	for _, password = range p.readings {
		if err = login(password); !errors.Is(err, atoll.ErrDenied) {
			return password, err
		}
	}
	if p.ambiguity != "" {
		err = fmt.Errorf("%s: %w", p.ambiguity, err)
	}
	return password, err
}

// ReadNewPassword returns the first line of r that is not empty. Quotes, spaces and "#" stay, since
// there is nobody to ask whether they belong. What looks like a comment above a password is
// refused. Otherwise it does not wait for the end of r.
func ReadNewPassword(r io.Reader) (string, error) {
	in := bufio.NewReader(io.LimitReader(r, MaxBytes))
	data, err := in.ReadBytes('\n')
	first := strings.TrimPrefix(strings.TrimRight(string(data), "\r\n"), "\ufeff")
	if err != nil && err != io.EOF {
		return "", err
	}
	if first != "" && !IsUTF16(data) && !strings.HasPrefix(first, "# ") {
		return first, nil
	}
	rest, err := io.ReadAll(in)
	if err != nil {
		return "", err
	}
	text, err := Decode(append(data, rest...))
	if err != nil {
		return "", err
	}
	first, _, _ = strings.Cut(strings.TrimLeft(text, "\n"), "\n")
	if lines := contentLines(text); strings.HasPrefix(first, "# ") && len(lines) > 0 {
		return "", fmt.Errorf("line %d may be the password, or the line with # above it; want only the password: %w", lines[0].number, atoll.ErrInvalid)
	}
	return first, nil
}
