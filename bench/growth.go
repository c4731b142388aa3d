package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// figureMark begins the lines that tiertest.Figure logs.
const figureMark = "figure: "

// growth runs the tests of large, aged state at their full size, and prints their figures. They are tests
// because modelled disks need virtual time, so this scenario measures the source tree and not the binary.
func (b *versionsBench) growth(ctx context.Context) error {
	files, err := exec.CommandContext(ctx, "grep", "-rl", "--include=*_test.go", "^func TestGrowth", "./internal").Output()
	if err != nil {
		return fmt.Errorf("find the tests; run this in the top directory of the source: %w", err)
	}
	var packages []string
	for _, file := range strings.Fields(string(files)) {
		packages = append(packages, "./"+filepath.Dir(file))
	}
	slices.Sort(packages)
	const line = "%-41s %-21s %s\n"
	fmt.Printf("\n"+line, "growth", "measured", "goal")
	for _, pkg := range slices.Compact(packages) {
		out, err := runGrowthTests(ctx, pkg)
		for text := range strings.Lines(out) {
			_, figure, _ := strings.Cut(strings.TrimSpace(text), figureMark)
			if cells := strings.Split(figure, " | "); len(cells) == 3 {
				fmt.Printf(line, cells[0], cells[1], cells[2])
			}
		}
		if err != nil {
			return fmt.Errorf("%s: %w\n%s", pkg, err, out[max(0, len(out)-2000):])
		}
	}
	return nil
}

func runGrowthTests(ctx context.Context, pkg string) (string, error) {
	toolexec, err := filepath.Abs("scripts/toolexec.sh")
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, "go", "test", "-vet=off", "-toolexec", "'"+toolexec+"'", "-count=1", "-timeout=30m", "-v", "-run=^TestGrowth", pkg)
	cmd.Env = append(os.Environ(), "ATOLL_LONG=1")
	out, err := cmd.CombinedOutput()
	return string(out), err
}
