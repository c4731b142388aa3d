// Package tiertest lets a test state its tier. A test that states none is short, and is part of
// every run. The package also gives tests their seeds, and limits how many run servers at a time.
//
// ATOLL_TIER names the highest tier that runs. Without it, "go test" runs up to the extended tier,
// and "go test -short" the short one. ATOLL_LONG=1 means the long tier.
//
// Package testplan finds the marks in the source, so a test calls Extended in its own body and
// not in a helper. In CI, scripts/runtests fails every skip that does not come from here.
package tiertest

import (
	"os"
	"slices"
	"testing"
)

// Standard marks a test that is too slow for "make test-short" and the race detector.
// Its row in .ci/tests.tsv says whether "make test" or a shard of CI runs it.
func Standard(t testing.TB) {
	t.Helper()
	require(t, "standard")
}

// Extended marks a test that is too slow for "make test", or needs a large program. It runs in a shard of CI.
func Extended(t testing.TB) {
	t.Helper()
	require(t, "extended")
}

// Long marks a test that only "make test-long" runs.
func Long(t testing.TB) {
	t.Helper()
	require(t, "long")
}

// FullSize reports whether tests run at their full size, as they do in "make test-long".
func FullSize() bool {
	return os.Getenv("ATOLL_LONG") != "" || os.Getenv("ATOLL_TIER") == "long"
}

// Separate skips a test that needs the set-up of the given command.
func Separate(t testing.TB, command string) {
	t.Helper()
	t.Skip("run by: " + command)
}

// NotApplicable skips a test that means nothing with this kernel, file system or build. It is not
// for a program that could be installed.
func NotApplicable(t testing.TB, reason string) {
	t.Helper()
	t.Skip("not applicable: " + reason)
}

// require skips the test unless the run includes the tier.
func require(t testing.TB, tier string) {
	t.Helper()
	tiers := []string{"short", "standard", "extended", "long"}
	highest := os.Getenv("ATOLL_TIER")
	switch {
	case testing.Short():
		highest = "short"
	case FullSize():
		highest = "long"
	case highest == "":
		highest = "extended"
	case !slices.Contains(tiers, highest):
		t.Fatalf("ATOLL_TIER is %q, want one of %v", highest, tiers)
	}
	if slices.Index(tiers, tier) > slices.Index(tiers, highest) {
		t.Skip("tier: " + tier)
	}
}
