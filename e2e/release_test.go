package e2e_test

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// releases returns the released commits, the oldest first.
func releases(t *testing.T) []string {
	t.Helper()
	text, err := os.ReadFile("../scripts/released-commit")
	must(t, err)
	return strings.Fields(string(text))
}

// lastRelease returns the commit of the newest release.
func lastRelease(t *testing.T) string {
	t.Helper()
	all := releases(t)
	return all[len(all)-1]
}

// releasedProgram returns the binary of the first release.
func releasedProgram(t *testing.T) string { return programOf(t, releases(t)[0]) }

// programOf returns the binary of a commit.
func programOf(t *testing.T, commit string) string {
	t.Helper()
	r := command(t, os.Environ(), "", "bash", "../scripts/release.sh", commit)
	if r.code == 3 {
		t.Skip(r.err)
	}
	if r.code != 0 {
		t.Fatalf("build the released program: %s", r.err)
	}
	return strings.TrimSpace(r.out)
}

// levelOf returns the format level of a release.
func levelOf(t *testing.T, commit string) int {
	t.Helper()
	level, known := map[string]int{"97e7f2b": 2, "7e68920": 5, "ae67ab3": 6, "83c495c": 7}[commit[:7]]
	if !known {
		t.Fatalf("levelOf needs the format level of release %s", commit[:7])
	}
	return level
}

// Each release has its own test of the rolling upgrade and of its stored data. The tests of the last
// release name no commit, so a new release needs two new tests for the one before it.
func TestEveryReleaseIsTested(t *testing.T) {
	all := releases(t)
	for file, helper := range map[string]string{"upgrade_test.go": "testRollingUpgrade", "release_test.go": "testReleasedData"} {
		source, err := os.ReadFile(file)
		must(t, err)
		for i, commit := range all {
			argument := strconv.Quote(commit[:7])
			if i == len(all)-1 {
				argument = "lastRelease(t)"
			}
			if call := fmt.Sprintf("%s(t, %s)", helper, argument); !strings.Contains(string(source), "\n\t"+call+"\n") {
				t.Errorf("%s needs a test that calls %s", file, call)
			}
		}
	}
}

// A data directory that the last release left by SIGKILL opens whole, with
// every kind of medium, versions, clones, erasure coding, the trash, users, buckets and access keys.
// The release opens it again before the upgrade is finalized. If that raises the format level,
// the release refuses afterwards and does no harm. The tests that follow do the same for the earlier releases.
func TestReleasedData(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	testReleasedData(t, lastRelease(t))
}

func TestReleasedDataFrom010(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	testReleasedData(t, "97e7f2b")
}

func TestReleasedDataFrom020(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	testReleasedData(t, "7e68920")
}

func TestReleasedDataFrom030(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	testReleasedData(t, "ae67ab3")
}

func testReleasedData(t *testing.T, commit string) {
	need(t, "git")
	released := programOf(t, commit)
	level := levelOf(t, commit)
	s := newStored(t, level, workload{generate: noise, unit: 1 << 20, codedUnits: 24})
	s.program = released
	s.start()
	s.fill()
	s.change(1)
	s.kill()

	s.program = atollPath
	s.start()
	s.finishPending()
	s.verify("after the upgrade")
	s.change(2)
	s.kill()
	s.start()
	s.verify("after a crash of this program")

	if level < catalog.LevelLockedVersions { // The release would not respect a lock.
		if r := s.try("protect", "disk@last", "--until", "1d"); !strings.Contains(r.err, "needs format level") {
			t.Errorf("a lock before the upgrade is finalized: exit code %d: %s", r.code, r.err)
		}
	}
	if level < catalog.LevelCompression { // The release could not read compressed data.
		s.refuses(1, "needs format level", "set", "disk", "--compress")
	}
	s.change(3)
	s.kill()
	s.program = released
	s.start()
	s.verify("after going back")
	s.change(4)
	s.stop()
	s.program = atollPath
	s.start()

	s.finalizeFrom(level)
	s.expireField()
	s.atoll("remote", "add", "vault", tempDir(t), "--unencrypted")
	s.atoll("remote", "rule", "set", "later", "vault", "later", "--keep", "daily=1")

	s.program = released // The released commands run against the current server.
	s.change(5)
	s.kill()
	if level < catalog.Level {
		s.refusesFormatLevel()
	} else {
		s.start()
		s.verify("after going back from a finalized upgrade")
		s.kill()
	}
	s.program = atollPath
	s.start()
	s.verify("after the released program's attempt")
}
