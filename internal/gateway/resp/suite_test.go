package resp_test

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

var suiteTable = flag.Bool("suite-table", false, "write the results of Redis's suite into docs/reference/compatibility.md")

// suite lists the units of Redis 7.0.15's own tests, with how many are right on
// Redis itself in this profile and how many here, and the tests that are left out, with the reason.
var suite = []struct {
	unit  string
	redis int
	here  int
	skip  map[string]string // name: reason
}{
	{"unit/protocol", 19, 19, nil},
	{"unit/type/string", 72, 71, map[string]string{"trim on SET with big value": "runs only where jemalloc is"}},
	{"unit/type/incr", 23, 23, nil},
	{"unit/type/hash", 72, 70, map[string]string{
		"Hash ziplist of various encodings":                 "wants the fields in the order of insertion",
		"Hash ziplist of various encodings - sanitize dump": "wants the fields in the order of insertion",
	}},
	{"unit/type/list", 220, 220, nil},
	{"unit/type/list-3", 9, 9, nil},
	{"unit/type/set", 94, 94, nil},
	{"unit/type/zset", 270, 270, nil},
	{"unit/type/stream", 63, 63, nil},
	{"unit/type/stream-cgroups", 48, 48, nil},
	{"unit/expire", 56, 56, nil},
	{"unit/scan", 17, 17, nil},
	{"unit/keyspace", 52, 52, nil},
	{"unit/sort", 48, 48, nil},
	{"unit/bitops", 45, 45, nil},
	{"unit/bitfield", 16, 16, nil},
	{"unit/hyperloglog", 16, 15, map[string]string{"PFADD / PFCOUNT cache invalidation works": "wants PFCOUNT to write"}},
	{"unit/geo", 59, 59, nil},
	{"unit/multi", 35, 31, map[string]string{
		"MULTI and script timeout":           "wants BUSY after lua-time-limit",
		"EXEC and script timeout":            "wants BUSY after lua-time-limit",
		"MULTI-EXEC body and script timeout": "wants BUSY after lua-time-limit",
		"just EXEC and script timeout":       "wants BUSY after lua-time-limit",
	}},
	{"unit/dump", 9, 8, map[string]string{"MIGRATE cached connections are released after some time": "wants MIGRATE to keep its connection"}},
	{"unit/pubsub", 29, 29, nil},
	{"unit/quit", 3, 3, nil},
	{"unit/scripting", 186, 164, map[string]string{
		"Timedout read-only scripts can be killed by SCRIPT KILL":                     "wants BUSY after lua-time-limit",
		"Timedout read-only scripts can be killed by SCRIPT KILL even when use pcall": "wants BUSY after lua-time-limit",
		"Timedout script does not cause a false dead client":                          "wants BUSY after lua-time-limit",
		"Timedout script link is still usable after Lua returns":                      "wants BUSY after lua-time-limit",
		"EVAL - SELECT inside Lua should not affect the caller":                       "SELECT in a script",
		"EVAL does not leak in the Lua stack":                                         "reads Lua's memory from INFO",
		"SCRIPTING FLUSH ASYNC":                                                       "reads Lua's memory from INFO",
		"CLUSTER RESET can not be invoke from within a script":                        "the wording of errors",
		"Binary code loading failed":                                                  "string.dump",
		"Script ACL check":                                                            "ACL SETUSER",
		"not enough good replicas":                                                    "min-replicas-to-write",
		"reject script do not cause a Lua stack leak":                                 "maxmemory",
		"Consistent eval error reporting":                                             "maxmemory",
	}},
	{"unit/functions", 86, 81, map[string]string{
		"FUNCTION - test function kill":                                 "wants BUSY after lua-time-limit",
		"FUNCTION - test script kill not working on function":           "wants BUSY after lua-time-limit",
		"FUNCTION - test function kill not working on eval":             "wants BUSY after lua-time-limit",
		"LIBRARIES - load timeout":                                      "the wording of errors",
		"FUNCTION - test function restore with function name collision": "the wording of errors",
	}},
}

// Redis's own suite runs against us, by "make suites-redis". It is no part of this repository: the
// variable ATOLL_REDIS_SOURCE names a folder with the source of Redis 7.0.15, in whose src
// redis-cli and redis-benchmark are.
func TestRedisSuite(t *testing.T) {
	dir := os.Getenv("ATOLL_REDIS_SOURCE")
	if dir == "" {
		tiertest.Separate(t, "make suites-redis")
	}
	for _, s := range suite {
		for server, where := range []string{"primary", "remote"} {
			t.Run(strings.ReplaceAll(s.unit, "/", "-")+"/"+where, func(t *testing.T) {
				c := startCluster(t, 0)
				for c.noLogin = true; len(c.addrs) <= server; {
					c.join()
				}
				unit := s.unit
				if server > 0 {
					unit = paced(t, dir, unit)
				}
				if n := runUnit(t, dir, c.addrs[server], unit, s.skip); n != s.here {
					t.Errorf("%d tests are right, want %d", n, s.here)
				}
			})
		}
	}
}

// pacing pauses when a test turns to another connection without having read a reply, unless it
// polls INFO. Some count on such commands to run in the order of their sending, which forwarding
// does not keep.
const pacing = `
set ::unanswered {}
proc pace {call op} {
    lassign $call - id method
    if {$::unanswered ne {} && $::unanswered ne $id && $method ne "info"} {after 40}
    set ::unanswered {}
    if {[info exists ::redis::deferred($id)] && $::redis::deferred($id) && $method ne "read"} {set ::unanswered $id}
}
trace add execution ::redis::__dispatch__ enter pace
`

// paced writes a unit that runs another with pacing, and returns its name.
func paced(t *testing.T, dir, unit string) string {
	t.Helper()
	if err := os.WriteFile(dir+"/tests/"+unit+"-paced.tcl", []byte(pacing+"source tests/"+unit+".tcl\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	return unit + "-paced"
}

// The documentation has the numbers that TestRedisSuite insists on, and a reason for all that is missing.
func TestSuiteTable(t *testing.T) {
	var table bytes.Buffer
	table.WriteString("| unit | right on Redis | right here | why tests are left out |\n|---|---|---|---|\n")
	total, right := 0, 0
	for _, s := range suite {
		if (s.here < s.redis) != (len(s.skip) > 0) {
			t.Errorf("%s: %d of %d are right, and %d left out", s.unit, s.here, s.redis, len(s.skip))
		}
		total, right = total+s.redis, right+s.here
		reasons := slices.Compact(slices.Sorted(maps.Values(s.skip)))
		fmt.Fprintf(&table, "| %s | %d | %d | %s |\n", s.unit, s.redis, s.here, strings.Join(reasons, "; "))
	}
	fmt.Fprintf(&table, "| all | %d | %d | |\n", total, right)
	const path = "../../../docs/reference/compatibility.md"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := regexp.MustCompile(`(?s)\| unit \|.*$`).ReplaceAllLiteral(text, table.Bytes())
	if *suiteTable {
		if err := os.WriteFile(path, want, 0o644); err != nil {
			t.Fatal(err)
		}
	} else if !bytes.Equal(text, want) {
		t.Errorf("%s has another table; -suite-table writes this:\n%s", path, &table)
	}
}

var (
	colors   = regexp.MustCompile("\x1b\\[[0-9;]*m")
	failures = regexp.MustCompile(`(?m)^\[(err|exception)\].*\n.*`)
)

// runUnit runs a unit against a server and returns how many tests were right.
func runUnit(t *testing.T, dir, addr, unit string, skip map[string]string) int {
	t.Helper()
	host, port, _ := net.SplitHostPort(addr)
	args := []string{"--host", host, "--port", port, "--single", unit, "--durable", "--ignore-encoding", "--ignore-digest", "--no-latency",
		"--tags", "-needs:debug -needs:repl -needs:config-maxmemory -needs:config-resetstat -needs:save -needs:pfdebug -needs:reset -slow"}
	for name := range skip {
		args = append(args, "--skiptest", name)
	}
	cmd := exec.CommandContext(t.Context(), "./runtest", args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	out = colors.ReplaceAll(out, nil)
	for _, failure := range failures.FindAll(out, -1) {
		t.Errorf("%.500s", failure)
	}
	if err != nil {
		t.Errorf("%v\n%.3000s", err, out[max(len(out)-3000, 0):])
	}
	return bytes.Count(out, []byte("\n[ok]"))
}
