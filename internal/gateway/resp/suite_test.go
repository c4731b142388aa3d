package resp_test

import (
	"bytes"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

var suiteTable = flag.Bool("suite-table", false, "write the results of Redis's suite into docs/redis.md")

// suite lists the units of Redis 7.0.15's own tests, with how many are right on
// Redis itself in this profile, and the tests that are left out, with the reason.
var suite = []struct {
	unit  string
	redis int
	skip  map[string]string // name: reason
}{
	{"unit/protocol", 19, nil},
	{"unit/type/string", 72, nil},
	{"unit/type/incr", 23, nil},
	{"unit/type/hash", 72, map[string]string{
		"Hash ziplist of various encodings":                 "wants the fields in the order of insertion; ours are sorted",
		"Hash ziplist of various encodings - sanitize dump": "the same",
	}},
	{"unit/type/list", 220, map[string]string{"SWAPDB awakes blocked client": "SWAPDB"}},
	{"unit/type/list-3", 9, nil},
	{"unit/type/set", 94, nil},
	{"unit/type/zset", 270, nil},
	{"unit/type/stream", 63, nil},
	{"unit/type/stream-cgroups", 48, map[string]string{
		"XGROUP DESTROY should unblock XREADGROUP with -NOGROUP":          "counts errors by INFO",
		"Loading from legacy (Redis <= v6.2.x, rdb_ver < 10) persistence": "RESTORE of Redis's own format",
		"Blocking XREADGROUP: swapped DB, key doesn't exist":              "SWAPDB",
		"Blocking XREADGROUP: swapped DB, key is not a stream":            "SWAPDB",
	}},
	{"unit/expire", 56, nil},
	{"unit/scan", 17, nil},
	{"unit/keyspace", 52, nil},
	{"unit/sort", 48, nil},
	{"unit/bitops", 45, nil},
	{"unit/bitfield", 16, nil},
	{"unit/hyperloglog", 16, map[string]string{"PFADD / PFCOUNT cache invalidation works": "wants PFCOUNT to write"}},
	{"unit/geo", 59, nil},
	{"unit/multi", 35, map[string]string{
		"SWAPDB is able to touch the watched keys that exist":        "SWAPDB",
		"SWAPDB is able to touch the watched keys that do not exist": "SWAPDB",
		"MULTI and script timeout":                                   "SCRIPT KILL",
		"EXEC and script timeout":                                    "SCRIPT KILL",
		"MULTI-EXEC body and script timeout":                         "SCRIPT KILL",
		"just EXEC and script timeout":                               "SCRIPT KILL",
	}},
	{"unit/dump", 9, map[string]string{"MIGRATE cached connections are released after some time": "MIGRATE"}},
	{"unit/pubsub", 29, nil},
	{"unit/quit", 3, nil},
	{"unit/functions", 86, map[string]string{
		"FUNCTION - test function kill":                                 "SCRIPT KILL",
		"FUNCTION - test script kill not working on function":           "SCRIPT KILL",
		"FUNCTION - test function kill not working on eval":             "SCRIPT KILL",
		"LIBRARIES - load timeout":                                      "the wording of errors",
		"LIBRARIES - register function inside a function":               "the wording of errors",
		"FUNCTION - test function restore with function name collision": "the wording of errors",
	}},
}

// Redis's own suite runs against us. It is no part of this repository: the variable
// ATOLL_REDIS_SOURCE names a folder with the source of Redis 7.0.15, in whose src
// redis-cli and redis-benchmark are.
func TestRedisSuite(t *testing.T) {
	dir := os.Getenv("ATOLL_REDIS_SOURCE")
	if dir == "" {
		t.Skip("ATOLL_REDIS_SOURCE names no folder with the source of Redis 7.0.15")
	}
	var table bytes.Buffer
	table.WriteString("| unit | right on Redis | right here | left out |\n|---|---|---|---|\n")
	total, right := 0, 0
	for _, s := range suite {
		t.Run(strings.ReplaceAll(s.unit, "/", "-"), func(t *testing.T) {
			n := runUnit(t, dir, s.unit, s.skip)
			total, right = total+s.redis, right+n
			var out []string
			for name, why := range s.skip {
				out = append(out, name+" ("+why+")")
			}
			if len(out) > 2 {
				out = []string{fmt.Sprintf("%d that need SWAPDB, SCRIPT KILL and the like", len(out))}
			}
			fmt.Fprintf(&table, "| %s | %d | %d | %s |\n", s.unit, s.redis, n, strings.Join(out, "; "))
		})
	}
	fmt.Fprintf(&table, "| all | %d | %d | |\n", total, right)
	t.Logf("\n%s", table.String())
	if *suiteTable && !t.Failed() {
		const path = "../../../docs/redis.md"
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text = regexp.MustCompile(`(?s)\| unit \|.*$`).ReplaceAllLiteral(text, table.Bytes())
		if err := os.WriteFile(path, text, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

var colors = regexp.MustCompile("\x1b\\[[0-9;]*m")

// runUnit runs a unit against a new server and returns how many tests were right.
func runUnit(t *testing.T, dir, unit string, skip map[string]string) int {
	t.Helper()
	addr, _ := start(t, resp.Options{})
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
	for _, l := range strings.Split(string(out), "\n") {
		if strings.HasPrefix(l, "[err]") || strings.HasPrefix(l, "[exception]") {
			t.Error(l)
		}
	}
	if err != nil {
		t.Errorf("%v\n%.3000s", err, out[max(len(out)-3000, 0):])
	}
	return bytes.Count(out, []byte("\n[ok]"))
}
