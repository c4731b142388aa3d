package service

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

// lockTable returns the second column of each name that the first column of the manual's table has in backticks.
func lockTable(t *testing.T) map[string]string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/reference/locks.md")
	if err != nil {
		t.Fatal(err)
	}
	table := map[string]string{}
	for _, row := range regexp.MustCompile(`(?m)^\| ([^|]*) \| ([^|]*) \| [^|]* \|$`).FindAllStringSubmatch(string(page), -1) {
		for _, name := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(row[1], -1) {
			table[name[1]] = row[2]
		}
	}
	return table
}

func TestEveryCallIsReviewedForLocks(t *testing.T) {
	table, words := lockTable(t), map[lockEffect]string{harmless: "harmless", refused: "refused", atServer: "server only"}
	for _, row := range allRPCs() {
		if name := path.Base(row.procedure); row.locks == unreviewed || table[name] != words[row.locks] {
			t.Errorf("%s is %q in rpcs.go, and %q in docs/reference/locks.md", name, words[row.locks], table[name])
		}
	}
}

func TestEveryGatewayAndJobIsReviewedForLocks(t *testing.T) {
	table, job, count := lockTable(t), regexp.MustCompile(`(?:periodic\.Job\{\s*Name: |\b(?:step|job)\()"([^"]+)"`), 0
	review := func(name, file string) {
		if count++; table[name] == "" {
			t.Errorf("%q of %s needs a row in docs/reference/locks.md", name, file)
		}
	}
	err := filepath.WalkDir("../..", func(file string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && filepath.Dir(file) == filepath.FromSlash("../../gateway") {
			review("gateway/"+d.Name(), file)
		}
		if err != nil || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
			return err
		}
		source, err := os.ReadFile(file)
		for _, name := range job.FindAllSubmatch(source, -1) {
			review(string(name[1]), file)
		}
		return err
	})
	if err != nil || count < 30 {
		t.Errorf("found %d gateways and jobs: %v", count, err)
	}
}

func TestFullClusterNamesItsLocks(t *testing.T) {
	full, locked := []catalog.Problem{{Code: "node-full"}}, &atollv1.GetStatusResponse{LockedMedia: 1, LockedBytes: 3 << 30}
	if notes := lockedSpace(full, locked); len(notes) != 1 || !strings.Contains(notes[0].Text, "3 GiB") {
		t.Errorf("a full cluster with locks has the notes %v", notes)
	}
	if notes := append(lockedSpace(nil, locked), lockedSpace(full, &atollv1.GetStatusResponse{})...); len(notes) > 0 {
		t.Errorf("a cluster with space or without locks has the notes %v", notes)
	}
}
