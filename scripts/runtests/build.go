package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/internal/testing/testplan"
)

// binaryDir keeps the linked tests between runs. The go command links one again only if its source has changed.
const binaryDir = "bin/tests"

// binaries maps a package to its linked tests.
type binaries struct {
	root        string
	packages    []string // These are all that have tests.
	plain, race map[string]string
	// program is the atoll that the tests below e2e run, if there are any.
	program string
}

func (b *binaries) of(j testplan.Job) string {
	if j.Name == testplan.Race {
		return b.race[j.Package]
	}
	return b.plain[j.Package]
}

// build links what the jobs run.
func build(ctx context.Context, root string, s suite) (b *binaries, err error) {
	var plain, race []string
	for _, j := range s.jobs {
		if j.Name == testplan.Race {
			race = append(race, j.Package)
		} else {
			plain = append(plain, j.Package)
		}
	}
	b = &binaries{root: root, packages: s.packages}
	if slices.ContainsFunc(plain, func(pkg string) bool { return strings.HasPrefix(pkg, "e2e") }) {
		b.program = filepath.Join(root, binaryDir, "atoll")
		err = goCommand(ctx, false, "build", "-ldflags=-w", "-o", b.program, "./cmd/atoll")
		if err != nil {
			return nil, err
		}
	}
	b.plain, err = b.link(ctx, plain, false)
	if err != nil {
		return nil, err
	}
	b.race, err = b.link(ctx, race, true)
	return b, err
}

// link calls the go command as rarely as it can, because each call loads all dependencies. One call writes into one
// directory, and names each file after the last element of its package. Packages of one name thus need a call each.
func (b *binaries) link(ctx context.Context, packages []string, race bool) (map[string]string, error) {
	if len(packages) == 0 {
		return nil, nil
	}
	flags := []string{"test", "-c", "-vet=off", "-toolexec", "bash '" + b.root + "/scripts/toolexec.sh'"}
	if race {
		flags = append(flags, "-race")
	}
	// The go command does not know that toolexec.sh replaces the runtime. This unused flag makes it link again
	// when that runtime changes. If there is none, toolexec.sh says so.
	archive, _ := virtualRuntime()
	flags = append(flags, "-ldflags=-s -w -X=main.runtimeArchive="+filepath.Base(archive))

	files, calls := map[string]string{}, map[string][]string{}
	for _, pkg := range slices.Compact(slices.Sorted(slices.Values(packages))) {
		dir := b.dirOf(pkg, race)
		files[pkg] = filepath.Join(dir, binaryName(pkg))
		calls[dir] = append(calls[dir], "./"+pkg)
	}
	for dir, packages := range calls {
		err := goCommand(ctx, race, slices.Concat(flags, []string{"-o", dir + "/"}, packages)...)
		if err != nil {
			return nil, err
		}
	}
	return files, nil
}

func binaryName(pkg string) string { return path.Base(path.Join(module, pkg)) + ".test" }

// dirOf returns a directory in which no other package has the same name. It is the same in every suite.
func (b *binaries) dirOf(pkg string, race bool) string {
	namesakes := slices.DeleteFunc(slices.Clone(b.packages), func(other string) bool { return binaryName(other) != binaryName(pkg) })
	dir := filepath.Join(b.root, binaryDir, strconv.Itoa(slices.Index(namesakes, pkg)))
	if race {
		return dir + "-race"
	}
	return dir
}

func goProgram() string { return cmp.Or(os.Getenv("GO"), "go") }

// goCommand runs the go command. Only the race detector gets cgo.
func goCommand(ctx context.Context, race bool, args ...string) error {
	cmd := exec.CommandContext(ctx, goProgram(), args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "GOGC=400"), os.Stdout, os.Stderr
	if race {
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1")
	}
	err := cmd.Run()
	if err != nil {
		return fmt.Errorf("go %s: %w", args[0], err)
	}
	return nil
}
