package resp_test

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// redis starts the real server on a socket.
func redis(t *testing.T) *client {
	t.Helper()
	if _, err := exec.LookPath("redis-server"); err != nil {
		t.Skip("redis-server is not installed (Debian: redis-server)")
	}
	dir := t.TempDir()
	cmd := exec.Command("redis-server", "--port", "0", "--unixsocket", dir+"/s", "--save", "", "--dir", dir)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		c, err := net.Dial("unix", dir+"/s")
		if err == nil {
			return newClient(t, c)
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// grammar lists commands with places for arguments: k key, f field, v value, i small
// integer, n any number, o longitude, p latitude, d distance, s score, r score range, x name range, I and J ids of entries.
// A ~ in front says that the order of the reply is nobody's business, a ? that numbers
// of many digits, which are times, and idle times are not either.
const grammar = `
set k v|set k n|set k v nx|set k v xx get|set k v keepttl|setnx k v|getset k v|getdel k|get k|mget k k k|mset k v k v|msetnx k v k v
append k v|strlen k|incr k|decrby k i|incrby k n|incrbyfloat k n|getrange k i i|setrange k i v|lcs k k|lcs k k idx withmatchlen
setbit k i 1|setbit k i 0|getbit k i|bitcount k|bitcount k i i|bitcount k i i bit|bitpos k 1|bitpos k 0 i|bitpos k 1 i i|bitop and k k k|bitop not k k|bitop xor k k k
bitfield k set u8 i n|bitfield k incrby i5 i i get u3 i|bitfield k overflow sat incrby u4 i i|bitfield k overflow fail incrby i4 i i
setrange B b v|append B v|setbit B b 1|setbit B b 0|getbit B b|strlen B|getrange B b b|bitcount B b b|bitcount B b b bit|bitpos B 1 b|bitpos B 0 b b bit|bitfield B set i13 b i get u9 b|getdel B
hset k f v|hset k f n f v|hsetnx k f v|hget k f|hmget k f f|hdel k f f|hlen k|hexists k f|hstrlen k f|~hgetall k|~hkeys k|~hvals k|hincrby k f i|hincrbyfloat k f n
lpush k v v|rpush k v|rpush k i i i|lpushx k v|lpop k|rpop k|lpop k i|rpop k 2|llen k|lindex k i|lset k i v|lrange k i i|lrange k 0 -1|ltrim k i i|lrem k i v|lrem k i i|linsert k before i v|linsert k after i v|lpos k i|lpos k i rank -1|lpos k i count 0|rpoplpush k k|lmove k k left right|lmpop 2 k k left count 2
sadd k f f|sadd k i i i|srem k f i|scard k|sismember k f|smismember k f i|~smembers k|smove k k f|~sinter k k|~sunion k k|~sdiff k k|sinterstore k k k|sunionstore k k k|sdiffstore k k k|sintercard 2 k k|sintercard 2 k k limit 1
zadd k s f|zadd k s f s f|zadd k nx s f|zadd k xx ch s f|zadd k gt ch s f|zadd k incr s f|zincrby k s f|zrem k f|zscore k f|zmscore k f f|zcard k|zrank k f|zrevrank k f|zcount k r r|zrange k i i|zrange k 0 -1 withscores|zrevrange k 0 -1 withscores
zrangebyscore k r r|zrangebyscore k r r withscores limit 1 2|zrevrangebyscore k r r|zrange k r r byscore rev|zadd L 0 f|zadd L 0 i|zrangebylex L x x|zrevrangebylex L x x limit 1 2|zlexcount L x x|zrem L f|zremrangebyrank k i i|zremrangebyscore k r r|zremrangebylex L x x|zpopmin k|zpopmax k 2|zmpop 1 k min
zunionstore k 2 k k weights 2 3|zinterstore k 2 k k aggregate max|zunion 2 k k withscores|zinter 2 k k withscores|zdiff 2 k k withscores|zdiffstore k 2 k k|zrangestore k k i i|zintercard 2 k k
xadd k I f v|xadd k I f v f v|xadd k I f v|xadd k maxlen 3 I f v|xadd k nomkstream I f v|xadd k minid I I f v|xadd k maxlen ~ 2 I f v|xlen k|xdel k I I|xtrim k maxlen i|xtrim k minid I|xtrim k maxlen ~ 3 limit i|xsetid k I|xsetid k I entriesadded i maxdeletedid I
xrange k J J|xrange k - +|xrevrange k J J count 2|xrevrange k + - count i|xread streams k I|xread count 2 streams k k I 0|xread streams k $|xinfo stream k|xgroup create k g J|xgroup create k g $ mkstream|xgroup create k f 0 entriesread i|xgroup setid k g J|xgroup setid k g I entriesread i|xgroup destroy k f|xgroup createconsumer k g f|xgroup delconsumer k g f|xinfo groups k|xinfo groups k|xinfo groups k
xreadgroup group g f streams k >|xreadgroup group g f count 1 streams k >|xreadgroup group g f noack streams k >|xreadgroup group g f streams k I|xreadgroup group g f streams k k > 0|xack k g I I|xack k g I|xpending k g|xpending k g|xclaim k g f 0 I I|xclaim k g f 0 I justid|xclaim k g f 0 I force|xclaim k g f 0 I retrycount i lastid I|xclaim k g f 100000 I|xautoclaim k g f 0 I count 1|xautoclaim k g f 0 0 justid|?xpending k g J J 10|?xpending k g - + 10 f|?xpending k g - + 10|?xinfo consumers k g|?xinfo stream k full
pfadd H v v|pfadd H i i i|pfadd h n n|pfadd H|pfcount H|pfcount H h|pfcount k|pfmerge h H|pfmerge H h k|del H
geoadd G o p f|geoadd G o p f o p f|geoadd G nx ch o p f|geoadd G xx ch o p f|geoadd G o n f|geopos G f f|geohash G f f|geodist G f f|geodist G f f km|geodist G f f i|zrange G 0 -1 withscores|zrem G f|geopos L f
georadius G o p d km asc|georadius G o p d m withdist withcoord withhash asc|georadius G o p d km|georadius G o p d mi store k|georadius_ro G o p d km count i desc|georadiusbymember G f d km count 2 any|georadiusbymember_ro G f d ft withdist|georadiusbymember L f d km
geosearch G fromlonlat o p bybox d d km asc withdist|geosearch G frommember f byradius d km desc count 2|geosearch G fromlonlat o p bybox d d km|geosearch G frommember f byradius d km any|geosearch G frommember f frommember f km|geosearchstore k G fromlonlat o p byradius d km|geosearchstore k G frommember f bybox d d km withdist
del k|unlink k k|exists k k|type k|rename k k|renamenx k k|copy k k|copy k k replace|persist k|ttl k|expire k 1000|expire k 1000 nx|expire k -1|?expiretime k|~keys *|~keys k*|dbsize|touch k
sort k|sort k desc limit 0 3|sort k alpha|~sort k by nosort|sort k store k|~sort k by w* get # alpha
bitop or k k v|set k|get|lpush k|zadd k s|nope k i`

// command makes one of a pattern.
func command(rng *rand.Rand, pattern string) []string {
	args := strings.Fields(pattern)
	pick := func(list ...string) string { return list[rng.IntN(len(list))] }
	for i := 1; i < len(args); i++ {
		switch args[i] {
		case "k":
			args[i] = "k" + pick("1", "2", "3", "4", "5")
		case "b": // at the borders of the pieces of long strings, in bytes or bits
			args[i] = fmt.Sprint(rng.IntN(10)<<14 + rng.IntN(20) - 10)
		case "f":
			args[i] = pick("a", "b", "c", "dd", "")
		case "v":
			args[i] = pick("a", "7", "hello world", "", "x\r\n\x00y", "3.5")
		case "i":
			args[i] = fmt.Sprint(rng.IntN(9) - 3)
		case "n":
			args[i] = pick("1", "-5", "2.5", "9223372036854775807", "1e3", "abc", "010", "-0.25")
		case "s":
			args[i] = pick("1", "2", "-1.5", "inf", "-inf", "0.1", "1e20", "3")
		case "o":
			args[i] = pick("13.361389", fmt.Sprint(rng.Float64()*360-180), fmt.Sprint(14+rng.Float64()), "181")
		case "p":
			args[i] = pick("38.115556", fmt.Sprint(rng.Float64()*170-85), fmt.Sprint(38+rng.Float64()), "86")
		case "d":
			args[i] = pick("0", "1", "50.5", "300", "5000", "21000", "-1", "x")
		case "I":
			args[i] = pick("0", "1-1", "1-2", "2-0", "2-*", "3", "3-1", "4-*", "5", "6-6", "x")
		case "J":
			args[i] = pick("-", "+", "0", "1-1", "(1-1", "2", "(2-0", "3", "5-0", "9")
		case "r":
			args[i] = pick("-inf", "+inf", "1", "(1", "2", "(0.1", "x")
		case "x":
			args[i] = pick("-", "+", "[a", "(a", "[c", "b")
		}
	}
	return args
}

var times = regexp.MustCompile(`():\d{9,}|( idle ):\d+|(\[\d+-\d+ (?:[^: \]][^ \]]*)? ):\d+`)

// Random commands have the replies that Redis gives, byte for byte. ATOLL_SEED draws others.
func TestLikeRedis(t *testing.T) {
	tiertest.Standard(t)
	theirs := redis(t)
	addr, _ := start(t, resp.Options{})
	ours := dial(t, addr)
	seed := tiertest.SeedOr(t, 1)
	rng := rand.New(rand.NewPCG(seed, 0))
	patterns := strings.FieldsFunc(strings.TrimSpace(grammar), func(r rune) bool { return r == '|' || r == '\n' })
	const batch = 50
	for i := 0; i < 60000 && !t.Failed(); i += batch {
		var cmds [][]string
		var sorted, timed []bool
		var text strings.Builder
		for range batch {
			p := patterns[rng.IntN(len(patterns))]
			cmds = append(cmds, command(rng, strings.TrimLeft(p, "~?")))
			timed = append(timed, p[0] == '?')
			sorted = append(sorted, p[0] == '~')
			text.WriteString(encode(cmds[len(cmds)-1]...))
		}
		for _, c := range []*client{ours, theirs} {
			if _, err := c.Write([]byte(text.String())); err != nil {
				t.Fatal(err)
			}
		}
		for j := range cmds {
			have, want := ours.reply(sorted[j]), theirs.reply(sorted[j])
			if timed[j] {
				have, want = times.ReplaceAllString(have, "$1$2$3:time"), times.ReplaceAllString(want, "$1$2$3:time")
			}
			if have != want {
				t.Errorf("command %d, %q:\n%.300q, Redis says\n%.300q", i+j, cmds[j], have, want)
				break
			}
		}
	}
}
