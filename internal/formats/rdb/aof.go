package rdb

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// An append-only file has an optional snapshot and then commands, as clients send them; a line
// that begins with # is a comment. The stream from a primary to its replica has the same commands.

// maxLine is the length of the longest comment or count.
const maxLine = 1024

// Command reads the next command, whose arguments are valid until the next call. It returns
// io.EOF if the input ends before one.
func (r *Reader) Command() ([][]byte, error) {
	for r.file.has(1) && r.err == nil && r.file.buf[r.file.pos] == '#' {
		r.line()
	}
	if !r.file.has(1) && r.err == nil {
		return nil, io.EOF
	}
	f := &r.fields
	f.reset()
	n := r.prefixed('*')
	if n == 0 || n > maxFields {
		r.damaged("a command announces %d arguments", n)
	}
	for ; n > 0 && r.err == nil; n-- {
		f.add(r.file.appendBytes(f.bytes, r.prefixed('$')))
		if string(r.file.take(2)) != "\r\n" {
			r.damaged("an argument is longer than it announces")
		}
	}
	if r.err != nil {
		return nil, r.err
	}
	return f.all(), nil
}

// prefixed reads a line with a prefix and a number.
func (r *Reader) prefixed(prefix byte) uint64 {
	if r.file.need(1) && r.file.buf[r.file.pos] != prefix {
		r.damaged("not a command: byte %#x where %q must be", r.file.buf[r.file.pos], prefix)
	}
	line := r.line()
	if r.err != nil {
		return 0
	}
	n, err := strconv.ParseUint(string(line[1:]), 10, 63)
	if err != nil {
		r.damaged("not a command: %.40q is no count", line)
	}
	return n
}

// line reads a line and returns it without its end.
func (r *Reader) line() []byte {
	in := &r.file
	for n := 1; n <= maxLine && r.err == nil && in.need(n); n++ {
		if in.buf[in.pos+n-1] == '\n' {
			return bytes.TrimSuffix(in.take(n)[:n-1], []byte("\r"))
		}
	}
	r.damaged("not a command: a line of more than %d bytes", maxLine)
	return nil
}

// maxManifest is the size of the longest manifest.
const maxManifest = 1 << 20

// Manifest reads the manifest of an AOF directory, and returns the names of the files to load, in
// order. Each line is pairs of words, such as "file appendonly.aof.1.base.rdb seq 1 type b".
func Manifest(source io.Reader) ([]string, error) {
	var base, increments []string
	limited := &io.LimitedReader{R: source, N: maxManifest}
	lines := bufio.NewScanner(limited)
	for number := 1; lines.Scan(); number++ {
		line := strings.TrimSpace(lines.Text())
		if line == "" || line[0] == '#' {
			continue
		}
		words := manifestWords(line)
		switch name, typ := words["file"], words["type"]; {
		case !filepath.IsLocal(name) || name != filepath.Base(name):
			return nil, fmt.Errorf("line %d names no file of this directory: %w", number, atoll.ErrCorrupt)
		case typ == "b" && len(base) == 0:
			base = append(base, name)
		case typ == "i":
			increments = append(increments, name)
		case typ != "h": // Type h marks a history file, which a rewrite has replaced.
			return nil, fmt.Errorf("line %d has a second base file or the unknown type %q: %w", number, typ, atoll.ErrCorrupt)
		}
	}
	switch {
	case lines.Err() != nil:
		return nil, lines.Err()
	case limited.N == 0:
		return nil, fmt.Errorf("the manifest has %s or more: %w", atoll.FormatSize(maxManifest), atoll.ErrTooLarge)
	case len(base)+len(increments) == 0:
		return nil, fmt.Errorf("the manifest names no files: %w", atoll.ErrCorrupt)
	}
	return append(base, increments...), nil
}

// manifestWords returns the pairs of a line, nil if it is not pairs. A word may be in quotes.
func manifestWords(line string) map[string]string {
	pairs := make(map[string]string)
	for line != "" {
		key, rest, ok := strings.Cut(line, " ")
		if !ok {
			return nil
		}
		if quoted, err := strconv.QuotedPrefix(rest); err == nil && rest[0] == '"' {
			pairs[key], _ = strconv.Unquote(quoted) // QuotedPrefix has checked it
			line = strings.TrimPrefix(rest[len(quoted):], " ")
		} else {
			pairs[key], line, _ = strings.Cut(rest, " ")
		}
	}
	return pairs
}
