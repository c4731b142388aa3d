// Package rigtest builds the program under test, and runs a test of a package directly under e2e in a world of its own.
package rigtest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
)

// Options say what a test needs.
type Options struct {
	Programs []string // The test is skipped without these programs.
	// Overlay, if it is set, writes a file for "go build -overlay" into dir and returns its path.
	Overlay func(dir string) (string, error)
}

// InWorld reports whether the test is inside a world. If not, it runs the test again in a new process
// that is, and the caller has nothing left to do.
func InWorld(t *testing.T, o Options) bool {
	t.Helper()
	if _, inside := rig.Inside(); inside {
		return true
	}
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin")
	if reason := rig.Unable(); reason != "" {
		t.Skip(reason)
	}
	for _, name := range o.Programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skip(name + " is not installed")
		}
	}
	code, err := enter(t, o)
	if err := errors.Join(err, TouchSources("../..")); err != nil {
		t.Fatal(err)
	}
	if code != 0 {
		t.Errorf("the test's process exited with code %d", code)
	}
	return false
}

// enter builds the program and runs the test inside a world.
func enter(t *testing.T, o Options) (int, error) {
	if os.Getenv("CHAOS_DISK") == "" && memory() < 8<<30 {
		t.Setenv("CHAOS_DISK", os.TempDir()) // tmpfs would need too much of it
	}
	dir, err := os.MkdirTemp(os.Getenv("CHAOS_DISK"), "atoll-chaos-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	program := filepath.Join(dir, "atoll")
	world := filepath.Join(dir, "w")
	if err := os.Mkdir(world, 0o700); err != nil {
		return 0, err
	}
	run := func(program string) (int, error) {
		args := []string{"-test.v", "-test.run=^" + t.Name() + "$"}
		if deadline, ok := t.Deadline(); ok { // The inner process times out first, since its stacks matter.
			args = append(args, fmt.Sprint("-test.timeout=", time.Until(deadline)-5*time.Second))
		}
		return rig.Enter(t.Context(), program, world, t.Output(), args...)
	}
	if other := os.Getenv("CHAOS_PROGRAM"); other != "" {
		return run(other)
	}
	overlay := ""
	if o.Overlay != nil {
		if overlay, err = o.Overlay(dir); err != nil {
			return 0, err
		}
	}
	if err := Build(program, "-overlay="+overlay, MainPackage); err != nil {
		return 0, err
	}
	return run(program)
}

// memory is how many bytes are available.
func memory() (n int64) {
	text, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0
	}
	if _, rest, ok := strings.Cut(string(text), "MemAvailable:"); ok {
		_, _ = fmt.Sscan(rest, &n)
	}
	return n << 10
}
