package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
)

// errSkipped marks what cannot run on this machine; the rest is measured without it.
var errSkipped = errors.New("skipped")

// installed returns errSkipped if a program is missing.
func installed(programs ...string) error {
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("%w: %s is not installed (make packages)", errSkipped, name)
		}
	}
	return nil
}

// capture runs a command and returns its output. An error has the end of what it printed.
func capture(cmd *exec.Cmd) ([]byte, error) {
	var stderr bytes.Buffer
	cmd.Stderr, cmd.WaitDelay = &stderr, 5*time.Second
	out, err := cmd.Output()
	if err != nil {
		text := bytes.TrimSpace(stderr.Bytes())
		if len(text) == 0 {
			text = bytes.TrimSpace(out)
		}
		return nil, fmt.Errorf("%s: %w: %s", filepath.Base(cmd.Path), err, text[max(len(text)-500, 0):])
	}
	return out, nil
}

// cleanups undo a set-up.
type cleanups []func() error

func (c *cleanups) add(undo func() error) { *c = append(*c, undo) }

// run undoes everything, the last first, and adds the errors to *err.
func (c *cleanups) run(err *error) {
	for _, undo := range slices.Backward(*c) {
		*err = errors.Join(*err, undo())
	}
	*c = nil
}

// daemon starts a program that the cleanups kill, and returns its process id.
func (c *cleanups) daemon(cmd *exec.Cmd) (int, error) {
	if err := cmd.Start(); err != nil {
		return 0, fmt.Errorf("start %s: %w", filepath.Base(cmd.Path), err)
	}
	c.add(func() error {
		_ = cmd.Process.Kill() // The process may have exited already.
		_ = cmd.Wait()         // The error only reports the signal.
		return nil
	})
	return cmd.Process.Pid, nil
}

// untilOK calls try until it succeeds, and returns its last error after the limit.
func untilOK(ctx context.Context, limit time.Duration, try func(context.Context) error) error {
	_, err := rig.Eventually(ctx, limit, "success", try)
	return err
}
