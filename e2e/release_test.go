package e2e_test

import (
	"os"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// release is a release whose stored data is in testdata/released.
type release struct {
	commit string
	level  int // It is the format level.
}

// releases lists them, the oldest first. Tests run the program of the last one only.
var releases = []release{{"97e7f2b", 2}, {"7e68920", 5}, {"ae67ab3", 6}, {"83c495c", 7}, {"0da1ebd", 8}}

// lastRelease returns the release that scripts/released-commit names.
func lastRelease(t *testing.T) release {
	t.Helper()
	commit, err := os.ReadFile("../scripts/released-commit")
	must(t, err)
	last := releases[len(releases)-1]
	if !strings.HasPrefix(string(commit), last.commit) {
		t.Fatalf("add %.7s to the list of releases in e2e/release_test.go", commit)
	}
	return last
}

// releasedProgram returns the binary of the last release.
func releasedProgram(t *testing.T) string {
	t.Helper()
	need(t, "git")
	r := command(t, os.Environ(), "", "bash", "../scripts/release.sh")
	if r.code == 3 {
		t.Skip(r.err)
	}
	if r.code != 0 {
		t.Fatalf("build the released program: %s", r.err)
	}
	return strings.TrimSpace(r.out)
}

// A data directory that the last release left by SIGKILL opens whole, with
// every kind of medium, versions, clones, erasure coding, the trash, users, buckets and access keys.
// The release opens it again before the upgrade is finalized. If that raises the format level,
// the release refuses afterwards and does no harm.
func TestReleasedData(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	released, level := releasedProgram(t), lastRelease(t).level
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
