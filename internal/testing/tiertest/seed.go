package tiertest

import (
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
)

// drawn holds the process's random seed, and how many seeds each test has taken.
var drawn = struct {
	sync.Mutex
	base  uint64
	count map[string]uint64
}{base: rand.Uint64() >> 16, count: map[string]uint64{}}

// Seed returns ATOLL_SEED, or else a random seed, and logs it for the run's report. Further calls by
// the same test count up from it, so the first seed in a test's log repeats them all.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, chosen := ChosenSeed(t)
	if chosen { // Each round of "go test -count" begins with the chosen seed again.
		t.Cleanup(func() {
			drawn.Lock()
			defer drawn.Unlock()
			delete(drawn.count, t.Name())
		})
	} else {
		seed = drawn.base
	}
	drawn.Lock()
	defer drawn.Unlock()
	seed += drawn.count[t.Name()]
	drawn.count[t.Name()]++
	t.Logf("seed: ATOLL_SEED=%d", seed)
	return seed
}

// SeedOr returns ATOLL_SEED, or else the seed that the test always uses.
func SeedOr(t testing.TB, usual uint64) uint64 {
	t.Helper()
	seed, chosen := ChosenSeed(t)
	if !chosen {
		return usual
	}
	return seed
}

// ChosenSeed returns ATOLL_SEED, and whether it is set.
func ChosenSeed(t testing.TB) (uint64, bool) {
	t.Helper()
	text := os.Getenv("ATOLL_SEED")
	if text == "" {
		return 0, false
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("ATOLL_SEED is %q, want an unsigned 64-bit number", text)
	}
	return seed, true
}
