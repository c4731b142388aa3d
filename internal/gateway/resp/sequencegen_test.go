package resp_test

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// This file generates command sequences whose replies depend neither on time nor on chance.

// moreGrammar continues grammar. T is a time to live and A a point in time, W a timeout and N a
// database. A = in front says that the arguments have to stay as they are.
const moreGrammar = `
set k v ex T|set k v px T get|set k v exat A nx|set k v pxat A|setex k T v|psetex k T v|getex k|getex k persist|getex k ex T|getex k pxat A|decr k|substr k i i|lcs k k len|lcs k k idx minmatchlen i
setbit k i i|bitpos k 0 i i byte|bitpos k 0|bitcount k i i byte|bitfield k get i64 i set u63 #1 n|bitfield k overflow wrap incrby i64 0 n|bitfield_ro k get u8 i|bitop or k k k
hmset k f v f n|hrandfield k|hrandfield k i|hrandfield k i withvalues|=hscan k 0 count 1000|=hscan k 0 match d* count 1000
lpush k i|rpushx k v v|lpos k v rank i count i maxlen i|lmpop 1 k right|lmove k k right right|blpop k k W|brpop k W|blmove k k right left W|brpoplpush k k W|blmpop W 2 k k left count i
sadd k v|srandmember k|srandmember k i|=spop k 1000|=spop k 0|=spop k -1|=sscan k 0 count 1000|sintercard 1 k limit i
zadd k lt s f|zadd k xx incr s f|zrandmember k|zrandmember k i withscores|=zscan k 0 count 1000|zpopmin k i|zpopmax k|zmpop 2 k k max count i|bzpopmin k k W|bzpopmax k W|bzmpop W 1 k min count 2
zrange k r r byscore limit i i withscores|zrange L x x bylex rev|zrange k i i rev|zrangestore k k r r byscore limit i i|zunion 2 k k weights s s aggregate min withscores|zinterstore k 2 k k weights s s|zintercard 2 k k limit i
xread block 1 streams k I|xreadgroup group g f block 1 streams k >|xgroup create k g 0 mkstream|xpending k g idle T - + 10|xclaim k g f 0 I time i|xinfo stream k full count i
expire k T|pexpire k T xx|expire k T nx|expireat k A|expireat k A gt|pexpireat k A lt|pexpireat k A xx gt|pttl k|ttl k|pexpiretime k|=scan 0 count 1000|=scan 0 match k* count 1000 type list|randomkey|sort_ro k limit i i alpha|sort k by k* get k* desc
select N|move k N|copy k k db N|flushdb|ping|ping v|echo v|publish v v|=script exists v|=client getname|=client setname f|eval_ro return(redis.call('type',KEYS[1])) 1 k`

// oddArguments are at or beyond the borders of what commands take.
var oddArguments = []string{"", " ", "0", "-0", "1", "-1", "+1", " 1", "1 ", "01", "0x10", "1.0", "1.5", ".5", "1e2", "inf", "-inf", "+inf", "nan",
	"4294967296", "9223372036854775807", "9223372036854775808", "-9223372036854775807", "-9223372036854775808", "18446744073709551615",
	"(", "[", "(1", "-", "+", "$", ">", "~", "=", "0-0", "1-", "x", "k1", "\r\n\xff"}

// sequenceGenerator draws commands, most of them of one type.
type sequenceGenerator struct {
	*rand.Rand
	theme []string
}

var allPatterns, patternsByType, wordsOfCommand = func() (all []string, byType [][]string, words map[string][]string) {
	var types []string
	words = map[string][]string{}
	for line := range strings.Lines(strings.TrimSpace(grammar + moreGrammar)) {
		kind := line[:1] // The first letters of a line give its type.
		if kind == "s" {
			kind = line[:2]
		}
		if !slices.Contains(types, kind) {
			types, byType = append(types, kind), append(byType, nil)
		}
		for pattern := range strings.SplitSeq(strings.TrimSpace(line), "|") {
			pattern = strings.TrimLeft(pattern, "~?")
			i, fields := slices.Index(types, kind), strings.Fields(pattern)
			all, byType[i] = append(all, pattern), append(byType[i], pattern)
			words[fields[0]] = append(words[fields[0]], fields[1:]...)
		}
	}
	return all, byType, words
}()

func (g *sequenceGenerator) pick(list ...string) string { return list[g.IntN(len(list))] }

// sequence returns at least n commands, which leave no transaction open.
func (g *sequenceGenerator) sequence(n int) (commands [][]string) {
	g.theme = patternsByType[g.IntN(len(patternsByType))]
	for len(commands) < n {
		switch g.IntN(40) {
		case 0, 1:
			commands = append(commands, g.transaction()...)
		case 2, 3:
			if a := g.command(); !slices.Contains([]string{"select", "move", "copy", "client", "script"}, strings.ToLower(a[0])) {
				commands = append(commands, append([]string{"eval", g.pick("", "redis.setresp(3) ") + "return redis.pcall(unpack(ARGV))", "0"}, a...))
			}
		case 4:
			commands = append(commands, g.fill(strings.Fields(g.pick("watch k", "watch k k", "watch k", "unwatch", "exec", "discard"))))
		default:
			commands = append(commands, g.command())
		}
	}
	return commands
}

// transaction stays in one database, as Atoll requires.
func (g *sequenceGenerator) transaction() [][]string {
	commands := [][]string{{"multi"}}
	for range g.IntN(6) {
		if a := g.command(); g.IntN(30) == 0 {
			commands = append(commands, g.fill(strings.Fields(g.pick("multi", "watch k", "unwatch"))))
		} else if !slices.Contains([]string{"select", "move", "copy"}, strings.ToLower(a[0])) {
			commands = append(commands, a)
		}
	}
	return append(commands, []string{g.pick("exec", "exec", "exec", "exec", "discard")})
}

func (g *sequenceGenerator) command() []string {
	for {
		pattern := g.pick(g.theme...)
		if g.IntN(4) == 0 {
			pattern = g.pick(allPatterns...)
		}
		pattern, fixed := strings.CutPrefix(pattern, "=")
		a := g.fill(strings.Fields(pattern))
		for !fixed && g.IntN(4) == 0 {
			a = g.spoil(a)
		}
		if !comparable(a) {
			continue
		}
		if i := g.IntN(8 * len(a)); i < len(a) && (i == 0 || len(a[i]) > 2 && slices.Contains(wordsOfCommand[a[0]], a[i]) && a[0] != "eval_ro") {
			a[i] = strings.ToUpper(a[i])
		}
		return a
	}
}

// fill puts arguments into the places of a pattern.
func (g *sequenceGenerator) fill(pattern []string) []string {
	a := command(g.Rand, strings.Join(pattern, " "))
	for i := range a {
		switch pattern[i] {
		case "T":
			a[i] = g.pick("100000000", "200000000", "300000000", "0", "-5")
		case "A":
			a[i] = g.pick("9000000000", "9000000000000", "9100000000000", "1000000000")
		case "W":
			a[i] = "0.001"
		case "N":
			a[i] = g.pick("0", "0", "1", "16")
		}
	}
	return a
}

// spoil changes one thing about the arguments of a command.
func (g *sequenceGenerator) spoil(a []string) []string {
	other := g.pick(oddArguments...)
	if words := wordsOfCommand[a[0]]; len(words) > 0 && g.IntN(3) == 0 {
		other = g.fill([]string{a[0], g.pick(words...)})[1]
	}
	if len(a) == 1 {
		return append(a, other)
	}
	switch i, j := 1+g.IntN(len(a)-1), 1+g.IntN(len(a)-1); g.IntN(8) {
	case 0:
		return slices.Delete(a, i, i+1)
	case 1:
		return slices.Insert(a, i, other)
	case 2:
		return append(a, other)
	case 3:
		return append(a, a[i:min(i+2, len(a))]...)
	case 4:
		a[i], a[j] = a[j], a[i]
	default:
		a[i] = other
	}
	return a
}

// unsorted reports whether a SORT has a BY that may give its elements no order.
func unsorted(a []string) bool {
	return slices.ContainsFunc(a, func(arg string) bool { return strings.EqualFold(arg, "by") })
}

// comparable reports whether a command has one right reply, which comes soon.
func comparable(a []string) bool {
	short := func(arg string) bool { // Such a time may pass during the test.
		n, err := strconv.ParseInt(arg, 10, 64)
		return err == nil && n > 0 && n < 1e8
	}
	after := func(option string, test func(string) bool) bool {
		for i := 2; i < len(a); i++ {
			if a[i-1] == option && test(a[i]) {
				return true
			}
		}
		return false
	}
	at := func(i int) string { return a[min(i, len(a)-1)] }
	ends := func(timeout string) bool { return slices.Contains([]string{"0.001", "-1", "x", "", "nan"}, timeout) }
	switch a[0] {
	case "set", "getex":
		return !after("ex", short) && !after("px", short)
	case "setex", "psetex", "expire", "pexpire":
		return !short(at(2))
	case "blpop", "brpop", "blmove", "brpoplpush", "bzpopmin", "bzpopmax":
		return ends(a[len(a)-1])
	case "blmpop", "bzmpop":
		return ends(at(1))
	case "xread", "xreadgroup":
		// "+" is new in Redis 7.4.
		return !after("block", func(ms string) bool { return ms != "1" && !ends(ms) }) && !slices.Contains(a, "+")
	case "xclaim", "xautoclaim":
		return !short(at(4))
	case "xgroup": // Atoll takes options twice.
		return len(a) <= 7 || len(a) == 8 && a[1] == "create"
	case "pfadd", "pfmerge": // Redis caches the count in the string.
		return !strings.HasPrefix(at(1), "k")
	case "sort", "sort_ro": // A set has no order of its own.
		return !unsorted(a) || !slices.Contains(a, "store") && !slices.Contains(a, "limit")
	case "xpending":
		return !after("idle", short)
	case "srandmember", "hrandfield", "zrandmember": // Atoll has a limit.
		return !strings.HasPrefix(at(2), "-92")
	case "zrank", "zrevrank": // Redis 7.2 has an option.
		return len(a) <= 3
	case "zadd": // Ranges of names are defined only where all scores are equal.
		return at(1) != "L" || len(a) == 4 && a[2] == "0"
	case "zlexcount", "zrangebylex", "zrevrangebylex", "zremrangebylex":
		return at(1) == "L"
	case "zrange", "zrangestore": // Atoll takes these options twice.
		count := func(options ...string) int {
			return len(slices.DeleteFunc(slices.Clone(a), func(arg string) bool { return !slices.Contains(options, arg) }))
		}
		return count("rev") < 2 && count("byscore", "bylex") < 2 && (count("bylex") == 0 || a[0] == "zrange" && at(1) == "L")
	case "select": // Other words are names of databases.
		_, err := strconv.Atoi(at(1))
		return err == nil && len(at(1)) < 3 && !strings.ContainsAny(at(1), "+") && at(1) != "01" && at(1) != "-0"
	}
	return true
}
