package resp_test

import (
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// numberFrom returns the number in an environment variable, if that is set.
func numberFrom(t *testing.T, variable string, otherwise int) int {
	t.Helper()
	if os.Getenv(variable) == "" {
		return otherwise
	}
	n, err := strconv.Atoi(os.Getenv(variable))
	if err != nil {
		t.Fatalf("%s: %v", variable, err)
	}
	return n
}

var luaAddresses = regexp.MustCompile(`: 0x[0-9a-f]{6,}`)

// Random programs have the results that they have in Redis, in turns at the primary and through
// another server. ATOLL_SEED draws others, and ATOLL_LUA_PROGRAMS says how many.
func TestLuaProgramsLikeRedis(t *testing.T) {
	tiertest.Standard(t)
	t.Setenv("LC_ALL", "C") // Redis compares strings by the locale.
	theirs := redis(t)
	servers := startCluster(t, 2)
	primary, remote := servers.dial(0, "default"), servers.dial(1, "default")
	primary.want("+OK", "CONFIG", "SET", "lua-time-limit", "600000")
	programs := 2000
	if tiertest.FullSize() {
		programs = 100_000
	}
	seed := tiertest.SeedOr(t, 1)
	failures := 0
	for i := range numberFrom(t, "ATOLL_LUA_PROGRAMS", programs) {
		if i%1000 == 0 {
			theirs.want("+OK", "SCRIPT", "FLUSH")
		}
		g := luaGenerator{Rand: rand.New(rand.NewPCG(seed, uint64(i)))}
		program := g.program()
		ours := primary
		if i%2 == 1 {
			ours = remote
		}
		theirs.send("EVAL", program, "0")
		have := luaAddresses.ReplaceAllString(ours.do("EVAL", program, "0"), "")
		want := luaAddresses.ReplaceAllString(theirs.reply(false), "")
		if strings.HasPrefix(want, "-") {
			t.Errorf("program %d is faulty: %s\n%s", i, want, strings.TrimPrefix(program, luaPrelude))
		} else if have != want {
			same := 0
			for same < min(len(have), len(want)) && have[same] == want[same] {
				same++
			}
			from := max(same-100, 0)
			t.Errorf("program %d:\n%s\nHere:  %.250q\nRedis: %.250q", i, strings.TrimPrefix(program, luaPrelude), have[from:], want[from:])
		} else {
			continue
		}
		if failures++; failures == 30 {
			t.FailNow()
		}
	}
}

// Of the library os, scripts have only the clock, as in Redis 7.4.
func TestLuaClock(t *testing.T) {
	x := startCluster(t, 1).dial(0, "alice")
	x.want(":1", "EVAL", "local from = os.clock() repeat until os.clock() > from return from >= 0", "0")
	x.want("[clock]", "EVAL", "local names = {} for name in pairs(os) do names[#names + 1] = name end return names", "0")
	if reply := x.do("EVAL", "os.clock = nil", "0"); !strings.Contains(reply, "readonly table") {
		t.Errorf("a script has changed os: %s", reply)
	}
}
