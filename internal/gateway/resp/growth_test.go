package resp_test

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// growthBound limits the work on a key ten times as large.
type growthBound struct{ factor, extra int64 }

func (b growthBound) holds(small, large int64) bool { return large <= b.factor*small+b.extra }

var growthBounds = map[string]growthBound{
	"constant": {1, 40},
	"indexed":  {1, 800}, // Up to three elements lie anywhere in their blocks of 256 ranks.
	"linear":   {12, 40},
}

// withoutRow lists the commands that read no keys, and SYNC, which streams a snapshot outside of turns.
var withoutRow = strings.Fields(`acl auth bgsave client command config discard echo hello lastsave latency lolwut monitor multi
	ping psubscribe publish pubsub punsubscribe quit replconf replicaof reset role save script select sentinel shutdown slaveof
	slowlog spublish ssubscribe subscribe sunsubscribe swapdb sync time unsubscribe unwatch wait waitaof
	function|delete function|dump function|flush function|kill function|list function|restore function|stats
	memory|doctor memory|purge object|freq`)

// Each command visits as many more records on keys ten times as large as Redis documents, unless the manual says otherwise.
func TestGrowthCommands(t *testing.T) {
	tiertest.Standard(t)
	n := 1200 // Smaller collections get no index in memory.
	if tiertest.FullSize() {
		n = 10_000
	}
	small, large := newGrowthRig(t, n), newGrowthRig(t, 10*n)
	measured, exceptions, rows := map[string]bool{}, map[string]bool{}, 0
	for line := range strings.Lines(readText(t, "testdata/growth.txt")) {
		if line[0] == '#' || line == "\n" {
			continue
		}
		order, text, _ := strings.Cut(strings.TrimSpace(line), ": ")
		commands := strings.Split(text, "; ")
		few, many := small.work(commands), large.work(commands)
		t.Logf("%7d %8d  %s", few, many, text)
		bound, asRedis := growthBounds[order]
		if !asRedis {
			exceptions[order], bound = true, growthBounds["linear"]
			if growthBounds["constant"].holds(few, many) {
				t.Errorf("%s: %d and %d records are no exception", text, few, many)
			}
		}
		if !bound.holds(few, many) {
			t.Errorf("%s: %d records, and %d at ten times the size; want %s", text, few, many, order)
		}
		words := strings.Fields(commands[len(commands)-1])
		measured[words[0]], measured[strings.Join(words[:min(2, len(words))], "|")] = true, true
		rows++
	}
	for name := range resp.Usage() {
		parent, sub, _ := strings.Cut(name, "|")
		exempt := sub == "help" || slices.Contains(withoutRow, name) || slices.Contains(withoutRow, parent)
		if !measured[name] && !exempt {
			t.Errorf("%s has no row in testdata/growth.txt", name)
		}
	}
	have, want := slices.Sorted(maps.Keys(exceptions)), documentedExceptions(t)
	if !slices.Equal(have, want) {
		t.Errorf("the exceptions are %q, but the manual has %q", have, want)
	}
	if tiertest.FullSize() {
		tiertest.Figure(t, fmt.Sprintf("%d Redis requests, keys 10x as large", rows), fmt.Sprintf("%d named exceptions", len(have)), "as Redis")
	}
}

func readText(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// documentedExceptions returns the first column of the manual's table, sorted.
func documentedExceptions(t *testing.T) (cases []string) {
	_, section, _ := strings.Cut(readText(t, "../../../docs/reference/databases.md"), "## Cost of commands")
	section, _, _ = strings.Cut(section, "\n## ")
	_, table, _ := strings.Cut(section, "|---")
	for _, row := range regexp.MustCompile(`(?m)^\| (.+?) \|`).FindAllStringSubmatch(table, -1) {
		cases = append(cases, row[1])
	}
	slices.Sort(cases)
	return cases
}

// growthRig is a server with n small keys, and a key of n elements of each type.
type growthRig struct {
	*client
	db     *db.DB
	n      int
	target string // MIGRATE sends to this server.
	last   string // This is the previous reply.
}

func newGrowthRig(t *testing.T, n int) *growthRig {
	memory := db.NewMemory(256 << 20)
	defer memory.Close()
	// The clock stands still, so that the sweeper adds no work.
	d, err := db.OpenMemory(db.Options{Memory: memory, Clock: func() int64 { return 1 << 40 }})
	if err != nil {
		t.Fatal(err)
	}
	addr, s := start(t, resp.Options{})
	s.put("db0", d)
	r := &growthRig{client: dial(t, addr), db: d, n: n}
	r.target, _ = start(t, resp.Options{})
	r.fill()
	return r
}

// element returns a name that is also a score and a stream ID, and sorts equally as each.
func element(i int) string { return strconv.Itoa(1_000_000 + i) }

// repeated returns a text n times, each with another element in place of #.
func repeated(n int, text string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(strings.ReplaceAll(text, "#", element(i)))
	}
	return b.String()
}

func (r *growthRig) fill() {
	n := r.n
	for _, command := range []string{
		"set string " + strings.Repeat("x", 128*n),
		"mset {pairs}",
		"pfadd hll" + repeated(n, " #"),
		"rpush list" + repeated(n, " #"),
		"hsetex hash ex 1000 fields " + strconv.Itoa(n) + repeated(n, " # 1"),
		"sadd set" + repeated(n, " #"),
		"sadd few {mid} {last} other",
		"zadd zset" + repeated(n, " # #"),
		"xgroup create stream g 0 mkstream",
		"xgroup create team g 0 mkstream",
	} {
		r.run(command)
	}
	r.pipeline(repeated(n, "xadd stream # f v\n") + "xreadgroup group g early streams stream >\n")
	r.pipeline(repeated(n/10, "sadd a# #\nxadd team # f v\nxreadgroup group g c# streams team >\n"))
	r.pipeline("copy team crowd\n" + repeated(n/10, "xgroup create crowd g# 0\n"))
}

// pipeline runs each line as a command.
func (r *growthRig) pipeline(text string) {
	for lines := range slices.Chunk(slices.Collect(strings.Lines(text)), 500) {
		if _, err := r.Write([]byte(strings.Join(lines, ""))); err != nil {
			r.t.Fatal(err)
		}
		for _, line := range lines {
			r.receive(line)
		}
	}
}

// receive reads a reply, which must show that the command found something to work on.
func (r *growthRig) receive(command string) {
	r.last = r.reply(false)
	if strings.HasPrefix(r.last, "-") || r.last == "(nil)" || r.last == "[]" {
		r.t.Errorf("%.80s: %s", command, r.last)
	}
}

// expand returns the arguments that a word of a row stands for.
func (r *growthRig) expand(word string) []string {
	switch word {
	case "{reply}":
		return []string{r.last}
	case "{target}":
		return strings.Split(r.target, ":")
	case "{pairs}":
		return strings.Fields(repeated(r.n, " key# 1"))
	case "{sets}":
		return strings.Fields(repeated(r.n/10, " a#"))
	case "{library}":
		return []string{"#!lua name=lib\nredis.register_function{function_name='size', flags={'no-writes'}, callback=function() return redis.call('scard', 'set') end}"}
	case "{drain}": // The reads outweigh the changes only if each of them visits those.
		return []string{fmt.Sprintf("redis.call('zpopmin', 'zset', %d) for i = 1, 100 do redis.call('zrange', 'zset', 0, 0) end return 1", r.n/100)}
	}
	if strings.Contains(word, "{") {
		word = strings.NewReplacer("{mid}", element(r.n/2), "{last}", element(r.n-1), "{last-190}", element(r.n-191)).Replace(word)
	}
	return []string{word}
}

func (r *growthRig) run(command string) {
	var args []string
	for word := range strings.FieldsSeq(command) {
		args = append(args, r.expand(word)...)
	}
	r.send(args...)
	r.receive(command)
}

// work runs commands and returns how many records the last has visited.
func (r *growthRig) work(commands []string) int64 {
	var before int64
	for _, command := range commands {
		before = r.db.Work()
		r.run(command)
	}
	return r.db.Work() - before
}
