package resp_test

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// growthBound limits the work and the allocations on a key ten times as large.
type growthBound struct {
	factor, extra int64
	// oom says whether a command must or may be refused if the key is larger than its limit. It may if its reply is large.
	oom string
}

func (b growthBound) holds(small, large int64) bool { return large <= b.factor*small+b.extra }

// holdsForBytes allows for slices and maps that double, and for buffers that only the smaller of n elements fit into.
func (b growthBound) holdsForBytes(small, large int64, n int) bool {
	return large <= 2*b.factor*small+(b.factor-1)*int64(n)<<10+256<<10
}

var growthBounds = map[string]growthBound{
	"constant": {1, 40, "never"},
	"indexed":  {1, 800, "never"}, // Up to three elements lie anywhere in their blocks of 256 ranks.
	"passes":   {12, 40, "never"},
	"linear":   {12, 40, "may"},
	"gathers":  {12, 40, "must"},
}

// growthLimit is the memory of a command in the third rig, and growthLimitSize is the size of its keys.
const growthLimit, growthLimitSize = 128 << 10, 4000

// withoutRow lists the commands that read no keys, and SYNC, which streams a snapshot outside of turns.
var withoutRow = strings.Fields(`acl auth bgsave client command config discard echo hello lastsave latency lolwut monitor multi
	ping psubscribe publish pubsub punsubscribe quit replconf replicaof reset role save script select sentinel shutdown slaveof
	slowlog spublish ssubscribe subscribe sunsubscribe swapdb sync time unsubscribe unwatch wait waitaof
	function|delete function|dump function|flush function|kill function|list function|restore function|stats
	memory|doctor memory|purge object|freq`)

// growthRow is a line of testdata/growth.txt.
type growthRow struct {
	order, text string
	commands    []string
	bound       growthBound
	asRedis     bool
}

func growthRows(t *testing.T) (rows []growthRow) {
	for line := range strings.Lines(readText(t, "testdata/growth.txt")) {
		if line[0] == '#' || line == "\n" {
			continue
		}
		var row growthRow
		row.order, row.text, _ = strings.Cut(strings.TrimSpace(line), ": ")
		row.commands = strings.Split(row.text, "; ")
		if row.bound, row.asRedis = growthBounds[row.order]; !row.asRedis {
			row.bound = growthBounds["passes"]
		}
		if regexp.MustCompile(`\{(pages|all|bits)}`).MatchString(row.text) {
			row.bound.factor = 20 // On a slow machine, the keys of a request are also read ahead.
		}
		rows = append(rows, row)
	}
	return rows
}

// compareGrowth checks the work of all rows at two sizes. It returns the rows whose allocations grow too much.
func compareGrowth(t *testing.T, rows []growthRow, n int) (greedy map[int]string) {
	greedy = map[int]string{}
	small, large := newGrowthRig(t, n, 0), newGrowthRig(t, 10*n, 0)
	for i, row := range rows {
		few, many := small.measure(row.commands), large.measure(row.commands)
		t.Logf("%7d %8d records, %8d %9d bytes  %s", few.work, many.work, few.allocated, many.allocated, row.text)
		if !row.asRedis && growthBounds["constant"].holds(few.work, many.work) {
			t.Errorf("%s: %d and %d records are no exception", row.text, few.work, many.work)
		}
		if !row.bound.holds(few.work, many.work) {
			t.Errorf("%s: %d records, and %d at ten times the size; want %s", row.text, few.work, many.work, row.order)
		}
		if !row.bound.holdsForBytes(few.allocated, many.allocated, n) {
			greedy[i] = fmt.Sprintf("%s: %d bytes, and %d at ten times the size; want %s", row.text, few.allocated, many.allocated, row.order)
		}
	}
	return greedy
}

// Each command visits and allocates as much more on keys ten times as large as Redis documents, unless the manual says otherwise.
func TestGrowthCommands(t *testing.T) {
	tiertest.Standard(t)
	n := 1200 // Smaller collections get no index in memory.
	if tiertest.FullSize() {
		n = 10_000
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // Compactions then rarely run during a command.
	rows := growthRows(t)
	greedy := compareGrowth(t, rows, n)
	for try := 1; try < 4 && len(greedy) > 0; try++ { // The index allocates too, but not during the same command each time.
		t.Log("measuring again:", greedy)
		again := compareGrowth(t, rows, n+30*try)
		maps.DeleteFunc(greedy, func(i int, _ string) bool { return again[i] == "" })
	}
	for _, complaint := range greedy {
		t.Error(complaint)
	}
	if tiertest.FullSize() {
		tiertest.Figure(t, fmt.Sprintf("%d Redis requests, keys 10x as large", len(rows)), fmt.Sprintf("%d named exceptions", len(documentedExceptions(t))), "as Redis")
	}
}

// On keys that are larger than its limit, each command stays within that, or is refused and changes nothing.
func TestGrowthWithinLimit(t *testing.T) {
	tiertest.Standard(t)
	r := newGrowthRig(t, growthLimitSize, growthLimit)
	for _, row := range growthRows(t) {
		last := len(row.commands) - 1
		r.measure(row.commands[:last])
		before := r.versions(row.commands[last])
		cost := r.measure(row.commands[last:])
		switch refused := strings.HasPrefix(r.last, "-OOM"); {
		case refused && row.bound.oom == "never":
			t.Errorf("%s is refused", row.text)
		case refused && r.versions(row.commands[last]) != before:
			t.Errorf("%s is refused, and has changed something", row.text)
		case !refused && (row.bound.oom == "must" || row.bound.oom == "may" && len(r.last) < r.n):
			t.Errorf("%s is not refused: %.40s", row.text, r.last)
		case cost.records > growthLimit+int64(2*r.stringBytes()*strings.Count(row.commands[last], "string")): // A single value is exempt.
			t.Errorf("%s keeps %d bytes of records", row.text, cost.records)
		}
	}
}

// The table has every command, and its exceptions are those of the manual.
func TestGrowthTableIsComplete(t *testing.T) {
	measured, exceptions := map[string]bool{}, map[string]bool{}
	for _, row := range growthRows(t) {
		if !row.asRedis {
			exceptions[row.order] = true
		}
		words := strings.Fields(row.commands[len(row.commands)-1])
		measured[words[0]], measured[strings.Join(words[:min(2, len(words))], "|")] = true, true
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
	limit  int // If this is not 0, it is the memory of a command.
	cost   resp.Cost
	target string // MIGRATE sends to this server.
	last   string // This is the previous reply.
}

func newGrowthRig(t *testing.T, n, limit int) *growthRig {
	memory := db.NewMemory(256 << 20)
	defer memory.Close()
	// The clock stands still, so that the sweeper adds no work.
	d, err := db.OpenMemory(db.Options{Memory: memory, MaxUnitBytes: limit, Clock: func() int64 { return 1 << 40 }})
	if err != nil {
		t.Fatal(err)
	}
	addr, s := start(t, resp.Options{})
	s.put("db0", d)
	r := &growthRig{client: dial(t, addr), db: d, n: n, limit: limit}
	r.target, _ = start(t, resp.Options{})
	r.fill()
	s.server.MeasureCommands(&r.cost)
	return r
}

func (r *growthRig) stringBytes() int { return 128 * r.n }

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
		"set string " + strings.Repeat("x", r.stringBytes()),
		"mset {pairs}",
		"pfadd hll" + repeated(n, " #"),
		"rpush list" + repeated(n, " #"),
		"hsetex hash ex 1000 fields " + strconv.Itoa(n) + repeated(n, " # 1"),
		"sadd set" + repeated(n, " #"),
		"sadd few {mid} {last} other",
		"zadd zset" + repeated(n, " # #"),
		"geoadd places" + repeated(n, " 13 52 #"),
		"xgroup create stream g 0 mkstream",
		"xgroup create team g 0 mkstream",
	} {
		r.run(command)
	}
	r.pipeline(repeated(n, "xadd stream # f v\n") + repeated(n/10, "xreadgroup group g early count 10 streams stream >\n"))
	r.pipeline(repeated(n/40, "set page# "+strings.Repeat("x", 4<<10)+"\n"))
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
	if r.last = r.reply(false); r.limit > 0 && strings.HasPrefix(r.last, "-OOM the command needs more memory") {
		return
	}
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
	case "{pages}":
		return strings.Fields(repeated(r.n/40, " page#"))
	case "{all}":
		return strings.Fields(repeated(r.n, " #"))
	case "{bits}":
		var all []string
		for i := range r.n / 100 {
			all = append(all, "set", "u8", strconv.Itoa(i<<17+100_000), "1") // Each is near the end of a piece.
		}
		return all
	case "{payload}": // It is that of a list.
		return []string{resp.ListPayload(r.n)}
	case "{sets}":
		return strings.Fields(repeated(r.n/10, " a#"))
	case "{library}":
		return []string{"#!lua name=lib\nredis.register_function{function_name='size', flags={'no-writes'}, callback=function() return redis.call('scard', 'set') end}"}
	case "{drain}": // The reads outweigh the changes only if each of them visits those.
		return []string{fmt.Sprintf("redis.call('zpopmin', 'zset', %d) for i = 1, 100 do redis.call('zrange', 'zset', 0, 0) end return 1", r.n/100)}
	}
	if strings.Contains(word, "{") {
		word = strings.NewReplacer("{n}", strconv.Itoa(r.n), "{n/2}", strconv.Itoa(r.n/2), "{mid}", element(r.n/2), "{last}", element(r.n-1), "{last-190}", element(r.n-191)).Replace(word)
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

// growthCost is what a command has taken: visits of records, and bytes.
type growthCost struct{ work, allocated, records int64 }

// measure runs commands and returns the cost of the last.
func (r *growthRig) measure(commands []string) (cost growthCost) {
	for _, command := range commands {
		before := r.db.Work()
		r.run(command)
		cost = growthCost{r.db.Work() - before, r.cost.Allocated.Swap(0), r.cost.Records.Swap(0)}
	}
	return cost
}

// versions describes the state of the keys that a command may name.
func (r *growthRig) versions(command string) (all string) {
	tx := r.db.Enter()
	defer tx.Leave()
	for word := range strings.FieldsSeq(command) {
		if tx.Exists(db.None, []byte(word)) {
			all += fmt.Sprintln(word, tx.Version(db.None, []byte(word)))
		}
		if s, _ := tx.Entries([]byte(word), false); s != nil && s.Group([]byte("g")) != nil {
			g := s.Group([]byte("g"))
			all += fmt.Sprintln(g.Last, g.Pending, g.ConsumerCount())
		}
	}
	return all + fmt.Sprint(tx.Keys(db.None))
}
