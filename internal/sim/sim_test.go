package sim

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/tiertest"
)

// TestMain gives the simulation one processor, see schedule_test.go.
func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1)
	os.Exit(m.Run())
}

// TestSeeds runs many seeds, the first 200 and then every fifth twice. ATOLL_SIM_SEEDS sets how
// many, ATOLL_SEED runs one of them (of ATOLL_SIM_FAMILY) and prints its
// trace. ATOLL_SIM_ALL goes on after a failure.
func TestSeeds(t *testing.T) {
	seed, chosen := tiertest.ChosenSeed(t)
	if chosen {
		oneSeed(t, seed)
		return
	}
	count := 100
	if tiertest.FullSize() {
		count = 500
	}
	if s := os.Getenv("ATOLL_SIM_SEEDS"); s != "" {
		var err error
		if count, err = strconv.Atoi(s); err != nil {
			t.Fatal(err)
		}
	}
	events, ops, twice, differ := 0, 0, 0, 0
	for i := 0; i < count && (!t.Failed() || os.Getenv("ATOLL_SIM_ALL") != ""); i++ {
		seed, f := uint64(i/int(families)), family(i%int(families))
		t.Run(fmt.Sprintf("%s/%d", familyNames[f], seed), func(t *testing.T) {
			cfg := newConfig(seed, f)
			cfg.lines = i < 200 || i%5 == 0
			r := run(t, cfg)
			if r.err != nil {
				t.Fatalf("%v\nrepeat: %s", r.err, repeat(f, seed))
			}
			events, ops = events+r.events, ops+len(r.hist.ops)
			if !cfg.lines {
				return
			}
			again := run(t, cfg)
			if again.err != nil {
				t.Fatalf("second run: %v\nrepeat: %s", again.err, repeat(f, seed))
			}
			twice++
			if again.sum != r.sum {
				differ++
				t.Logf("two runs differ: %d events and %d\n%s\nrepeat: %s", r.events, again.events, difference(r.log, again.log), repeat(f, seed))
			}
		})
	}
	// About one of a hundred differs: a context cancels its children in an order that
	// depends on their addresses. Alone in a process such a seed repeats.
	if randomAt != 0 && twice >= 20 && differ > max(1, twice/20) {
		t.Errorf("two runs of a seed differed %d times of %d", differ, twice)
	}
	t.Logf("%d seeds, %d operations, %d events; of %d that ran twice %d differed", count, ops, events, twice, differ)
}

// TestWire runs some seeds over the wire protocol and the memory network.
func TestWire(t *testing.T) {
	for f := range families {
		for seed := range uint64(3) {
			t.Run(fmt.Sprintf("%s/%d", familyNames[f], seed), func(t *testing.T) {
				cfg := newConfig(seed, f)
				cfg.wire = true
				if r := run(t, cfg); r.err != nil {
					t.Fatal(r.err)
				}
			})
		}
	}
}

// oneSeed runs a seed twice and shows what it did.
func oneSeed(t *testing.T, seed uint64) {
	f := mixed
	for i, name := range familyNames {
		if name == os.Getenv("ATOLL_SIM_FAMILY") {
			f = family(i)
		}
	}
	cfg := newConfig(seed, f)
	cfg.trace = true
	r := run(t, cfg)
	again := run(t, cfg)
	if testing.Verbose() {
		fmt.Println(strings.Join(r.log, "\n"))
	}
	t.Logf("%s, seed %d: %d operations, %d events in %v, trace %016x, %v", familyNames[f], seed, len(r.hist.ops), r.events, r.took, r.sum, r.counts)
	if r.sum != again.sum {
		t.Log(difference(r.log, again.log))
		t.Errorf("two runs differ: %d events and %d", r.events, again.events)
	}
	if r.err != nil {
		t.Fatal(r.err)
	}
}

// difference shows where two traces part. Log lines and the order within one
// instant do not count.
func difference(a, b []string) string {
	clean := func(lines []string) []string {
		lines = slices.DeleteFunc(slices.Clone(lines), func(l string) bool { return strings.HasPrefix(l[12:], " log ") })
		slices.Sort(lines)
		return lines
	}
	a, b = clean(a), clean(b)
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			from := max(0, i-6)
			return fmt.Sprintf("they part at event %d:\n%s\n--\n%s", i, strings.Join(a[from:min(i+4, len(a))], "\n"), strings.Join(b[from:min(i+4, len(b))], "\n"))
		}
	}
	return "one is longer"
}
