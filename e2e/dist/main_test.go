package dist_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	repo = "../.."

	// patience bounds a wait for what must happen eventually.
	patience = 5 * time.Minute

	// tourPassed is what the tour prints when its export equals its import.
	tourPassed = "the same, byte for byte"
)

// artefact returns the path of the one file of "make dist" that matches a pattern, in which
// ARCH is this machine's architecture.
func artefact(t *testing.T, pattern string) string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(distDir(t), strings.ReplaceAll(pattern, "ARCH", runtime.GOARCH)))
	if err != nil || len(found) != 1 {
		t.Fatalf("%s matches %q: %v", pattern, found, err)
	}
	return found[0]
}

func distDir(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("ATOLL_DIST")
	if dir == "" {
		tiertest.Separate(t, "make test-dist")
	}
	return dir
}

// distVersion is the version that the artefacts have in their names.
func distVersion(t *testing.T) string {
	t.Helper()
	name := filepath.Base(artefact(t, "atoll-*-linux-ARCH.deb"))
	return "v" + strings.TrimSuffix(strings.TrimPrefix(name, "atoll-"), "-linux-"+runtime.GOARCH+".deb")
}

// try runs a program and returns its standard output, and its standard error as part of the error.
func try(dir string, env []string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute) // Some commands compile Atoll.
	defer cancel()
	var out, errOut strings.Builder
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = dir, append(os.Environ(), env...), &out, &errOut, time.Minute
	if err := cmd.Run(); err != nil {
		return out.String(), &failure{err, errOut.String()}
	}
	return strings.TrimSpace(out.String()), nil
}

// failure is the error of a program.
type failure struct {
	error
	stderr string
}

func (f *failure) Error() string { return f.error.Error() + "\n" + f.stderr }

// runIn runs a program that must succeed, with additions to its environment.
func runIn(t *testing.T, dir string, env []string, args ...string) string {
	t.Helper()
	out, err := try(dir, env, args...)
	if err != nil {
		t.Fatalf("%s: %v%s", strings.Join(args, " "), err, out)
	}
	return out
}

func run(t *testing.T, args ...string) string {
	t.Helper()
	return runIn(t, "", nil, args...)
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("no %q in:\n%s", part, text)
		}
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// eventually repeats check until it succeeds.
func eventually(t *testing.T, what string, check func() error) {
	t.Helper()
	if _, err := rig.Eventually(context.Background(), patience, what, func(context.Context) error { return check() }); err != nil {
		t.Fatal(err)
	}
}
