package crypt

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
)

// These limits apply to a source of keys.
const (
	maxKeys      = 16
	maxText      = 64 << 10
	sourceWait   = 30 * time.Second
	maxComplaint = 200 // An error quotes this many bytes of a command's standard error.
)

// GenerateKey returns a new cluster key as a line of a key file, and its id.
func GenerateKey() (line string, id KeyID) {
	var secret [KeySize]byte
	rand.Read(secret[:])
	return hex.EncodeToString(secret[:]) + "\n", NewClusterKey(secret).ID()
}

// ParseKeys reads cluster keys, one on each line, as 64 hexadecimal digits or in base64. Empty
// lines and those that begin with "#" are skipped. An error never repeats the text.
func ParseKeys(data []byte) (keys []*ClusterKey, err error) {
	if len(data) > maxText {
		return nil, fmt.Errorf("more than %d bytes: %w", maxText, atoll.ErrTooLarge)
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		secret, err := hex.DecodeString(line)
		if err != nil {
			secret, err = base64.StdEncoding.DecodeString(line)
		}
		if err != nil || len(secret) != KeySize {
			return nil, fmt.Errorf(`line %d is not a key: want %d bytes in hexadecimal or base64, as from "atoll encryption keygen": %w`, i+1, KeySize, atoll.ErrInvalid)
		}
		key := NewClusterKey([KeySize]byte(secret))
		if !slices.ContainsFunc(keys, func(k *ClusterKey) bool { return k.id == key.id }) {
			keys = append(keys, key)
		}
		if len(keys) > maxKeys {
			return nil, fmt.Errorf("more than %d keys: %w", maxKeys, atoll.ErrTooLarge)
		}
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("it has no key: %w", atoll.ErrInvalid)
	}
	return keys, nil
}

// Source is where a server gets its cluster keys: a file, or what a shell command prints.
type Source struct{ File, Command string }

// IsZero reports whether there is no source.
func (s Source) IsZero() bool { return s == Source{} }

// String names the source without the command, which may hold a credential.
func (s Source) String() string {
	if s.File != "" {
		return "key file " + s.File
	}
	return "key command"
}

// Read returns the keys, the preferred one first. Every failure is ErrKey.
func (s Source) Read(ctx context.Context) (keys []*ClusterKey, err error) {
	ctx, cancel := context.WithTimeout(ctx, sourceWait)
	defer cancel()
	read := s.runCommand
	if s.File != "" {
		read = s.readFile
	}
	text, err := read(ctx)
	defer clear(text)
	if err == nil {
		keys, err = ParseKeys(text)
	}
	if err != nil {
		return nil, fmt.Errorf("%v: %v: %w", s, err, ErrKey)
	}
	return keys, nil
}

// readFile gives up when ctx ends: the file may be a pipe without a writer, or on a mount that hangs.
func (s Source) readFile(ctx context.Context) ([]byte, error) {
	type result struct {
		text []byte
		err  error
	}
	done := make(chan result, 1)
	go func() {
		f, err := os.Open(s.File)
		if err != nil {
			done <- result{nil, err}
			return
		}
		defer f.Close()
		text, err := io.ReadAll(io.LimitReader(f, maxText+1))
		done <- result{text, err}
	}()
	select {
	case r := <-done:
		return r.text, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s Source) runCommand(ctx context.Context) ([]byte, error) {
	stdout, stderr := &prefix{limit: maxText + 1}, &prefix{limit: maxComplaint}
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", s.Command)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, stderr, time.Second
	switch err := cmd.Run(); {
	case err == nil, errors.Is(err, exec.ErrWaitDelay): // The command may leave an agent running.
		return stdout.text, nil
	case ctx.Err() != nil:
		return stdout.text, ctx.Err()
	default:
		return stdout.text, fmt.Errorf("%w: %q", err, bytes.TrimSpace(stderr.text))
	}
}

// prefix keeps the beginning of what is written to it.
type prefix struct {
	text  []byte
	limit int
}

func (p *prefix) Write(data []byte) (int, error) {
	p.text = append(p.text, data[:min(len(data), p.limit-len(p.text))]...)
	return len(data), nil
}

// CheckOutside returns ErrInvalid if the key file lies in one of the directories, also by way of symbolic
// links: the key would be stored with what it protects.
func (s Source) CheckOutside(dirs ...string) error {
	if s.File == "" {
		return nil
	}
	resolved := func(path string) string {
		if target, err := filepath.EvalSymlinks(path); err == nil {
			return target
		}
		return path
	}
	for _, dir := range dirs {
		if rel, err := filepath.Rel(resolved(dir), resolved(s.File)); err == nil && filepath.IsLocal(rel) {
			return fmt.Errorf("%v is inside %s; keep it off the disks that it protects: %w", s, dir, atoll.ErrInvalid)
		}
	}
	return nil
}
