package dist_test

import (
	"os"
	"testing"
)

// The Makefile's version follows the rules of Go's pseudo-versions.
func TestVersionScript(t *testing.T) {
	dir := t.TempDir()
	run(t, "install", "-D", repo+"/scripts/version.sh", dir+"/scripts/version.sh")
	env := []string{"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_COMMITTER_DATE=2026-01-02T04:04:05+01:00"}
	git := func(args ...string) string {
		t.Helper()
		return runIn(t, dir, env, append([]string{"git", "-c", "user.name=a", "-c", "user.email=a@example.com"}, args...)...)
	}
	commit := func() (stamp string) {
		t.Helper()
		git("commit", "--allow-empty", "--message", "a change")
		return "20260102030405-" + git("rev-parse", "HEAD")[:12]
	}
	want := func(version string) {
		t.Helper()
		if got := runIn(t, dir, env, "bash", "scripts/version.sh"); got != version {
			t.Errorf("%s, want %s", got, version)
		}
	}
	want("v0.0.0-dev")
	git("init")
	want("v0.0.0-" + commit())
	git("tag", "v1.9.0-rc.1")
	git("tag", "nightly")
	want("v1.9.0-rc.1.0." + commit())
	git("tag", "v1.9.0-rc.2")
	git("tag", "v1.9.0")
	want("v1.9.0")
	want("v1.9.1-0." + commit())
	git("tag", "v1.10.0")
	git("add", ".")
	want("v1.10.0+dirty")
	want("v1.10.1-0." + commit())
}
