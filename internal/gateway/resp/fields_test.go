package resp_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/formats/rdb/rdbtest"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// clocked is a server whose db0 has a clock that the test sets.
type clocked struct {
	*ours
	now atomic.Int64
}

func startClocked(t *testing.T) *clocked {
	o := &clocked{ours: startOurs(t)}
	o.now.Store(1_000_000)
	for _, name := range []string{"db0", "db1"} {
		d, err := db.OpenMemory(db.Options{Clock: o.now.Load})
		if err != nil {
			t.Fatal(err)
		}
		o.shelf.put(name, d)
	}
	return o
}

// wantReplies runs lines of "command -> the reply, or the start of an error".
func wantReplies(t *testing.T, c *rdbtest.Client, script string) {
	t.Helper()
	for line := range strings.Lines(strings.TrimSpace(script)) {
		command, want, _ := strings.Cut(strings.TrimSpace(line), " -> ")
		if have := c.Text(strings.Fields(command)...); have != want && !(strings.HasPrefix(have, want) && len(want) > 3 && want[0] == '-') {
			t.Errorf("%s: %s, want %s", command, have, want)
		}
	}
}

func TestFieldCommands(t *testing.T) {
	o := startClocked(t)
	wantReplies(t, o.Client, `
		HSET h a 1 b 2 c 3 d 4 -> 4
		HEXPIRE h 10 FIELDS 3 a b none -> [1 1 -2]
		HPEXPIRE h 10001 GT FIELDS 2 a c -> [1 0]
		HEXPIREAT h 1005 LT FIELDS 2 b c -> [1 1]
		HPEXPIREAT h 1 NX FIELDS 2 a d -> [0 2]
		HEXPIRE h 1 XX FIELDS 1 d -> [-2]
		HTTL h FIELDS 3 a b d -> [11 5 -2]
		HPTTL h FIELDS 1 a -> [10001]
		HEXPIRETIME h FIELDS 1 a -> [1011]
		HPERSIST h FIELDS 3 c c d -> [1 -1 -2]
		HINCRBY h a 1 -> 2
		HINCRBYFLOAT h a 0.5 -> 2.5
		HSET h b 5 -> 0
		HPEXPIRETIME h FIELDS 2 a b -> [1010001 -1]
		OBJECT ENCODING h -> listpackex
		HSETEX h FNX EX 5 FIELDS 2 a 1 e 1 -> 0
		HSETEX h FXX KEEPTTL FIELDS 1 a 7 -> 1
		HSETEX h PX 500 FIELDS 1 e 8 -> 1
		HGETEX h EXAT 1002 FIELDS 2 b none -> [5 (nil)]
		HPTTL h FIELDS 3 a b e -> [10001 2000 500]
		HGETEX h PERSIST FIELDS 1 b -> [5]
		HSETEX h FIELDS 1 e 9 -> 1
		HPTTL h FIELDS 2 b e -> [-1 -1]
		HGETEX h PX 0 FIELDS 2 e e -> [9 (nil)]
		HGETDEL h FIELDS 4 a b c e -> [7 5 3 (nil)]
		EXISTS h -> 0
		HTTL h FIELDS 1 a -> [-2]
		HEXPIRE h -1 FIELDS 1 a -> -ERR invalid expire time, must be >= 0
		HPEXPIREAT h 70368744177664 FIELDS 1 a -> -ERR invalid expire time in 'hpexpireat' command
		HEXPIRE h 9223372036854775807 FIELDS 1 a -> -ERR invalid expire time in 'hexpire' command
		HEXPIRE h 1 NX XX FIELDS 1 a -> -ERR Mandatory argument FIELDS is missing
		HEXPIRE h 1 FIELDS 0 a -> -ERR Parameter
		HTTL h FIELDS x a -> -ERR Number of fields must be a positive integer
		HPERSIST h FIELDS 2 a -> -ERR The
		HGETEX h EX 1 FIELDS -> -ERR
		HSETEX h EX 1 KEEPTTL FIELDS 1 a 1 -> -ERR Only one of EX
		HSETEX h FNX EX 1 FIELDS -> -ERR
		HSETEX h FIELDS 2 a 1 -> -ERR wrong number of arguments
		SET s v -> OK
		HEXPIRE s x FIELDS 1 a -> -WRONGTYPE`)
}

// Other commands take a field's expiry along, and see neither the field nor an emptied key afterwards.
func TestExpiredFieldsAreGone(t *testing.T) {
	o := startClocked(t)
	wantReplies(t, o.Client, `
		HSET first a 1 b 2 -> 2
		HPEXPIRE first 100 FIELDS 1 a -> [1]
		HSETEX brief PX 100 FIELDS 1 a 1 -> 1
		RENAME first h -> OK
		COPY h copied -> 1
		COPY h moved -> 1
		MOVE moved 1 -> 1
		RPUSH l h -> 1
		SORT l BY nosort GET *->a -> [1]`)
	o.Must("RESTORE", "restored", "0", o.Text("DUMP", "h"))
	late := o.Text("DUMP", "brief")
	rdbtest.Eventually(t, "INFO counts the hashes", func() bool {
		return strings.Contains(o.Text("INFO", "keyspace"), "db0:keys=5,expires=0,avg_ttl=0,subexpiry=4\r\n")
	})
	o.now.Add(100)
	o.Must("RESTORE", "late", "0", late)
	wantReplies(t, o.Client, `
		KEYS * -> [copied h l restored]
		TYPE brief -> none
		HLEN h -> 1
		HSCAN copied 0 -> [0 [b 2]]
		HRANDFIELD restored -2 -> [b b]
		SORT l BY nosort GET *->a -> [(nil)]
		HINCRBY h a 5 -> 5
		HTTL h FIELDS 1 a -> [-1]
		SELECT 1 -> OK
		HGETALL moved -> [b 2]`)
	rdbtest.Eventually(t, "INFO counts the fields", func() bool { return strings.Contains(o.Text("INFO", "stats"), "expired_subkeys:5\r\n") })
	if file, err := o.export(); err != nil || !bytes.HasPrefix(file, []byte("REDIS0010")) {
		t.Errorf("without expiring fields the export is %.9q, %v", file, err)
	}
}

func TestExpiredFieldsAreAnnounced(t *testing.T) {
	o := startClocked(t)
	events, watcher, cache := dial(t, o.addr), dial(t, o.addr), dial(t, o.addr)
	o.Must("CONFIG", "SET", "notify-keyspace-events", "Kgh")
	events.do("SUBSCRIBE", "__keyspace@0__:h")
	o.Run("HSETEX h PX 5 FIELDS 3 a 1 b 2 c 3\nHPERSIST h FIELDS 1 b\nHEXPIRE h 0 FIELDS 1 b\nHPEXPIRE h 10 FIELDS 1 c")
	watcher.want("+OK", "WATCH", "h")
	cache.do("HELLO", "3")
	cache.want("+OK", "CLIENT", "TRACKING", "ON", "NOLOOP")
	cache.want("1", "HGET", "h", "a")
	o.now.Add(5)
	watcher.want("+OK", "MULTI")
	watcher.want("(nil)", "EXEC")
	if push := cache.reply(false); push != "[invalidate [h]]" {
		t.Errorf("the cache is told %s", push)
	}
	o.now.Add(5) // Only the sweeper sees the new time.
	for _, want := range strings.Fields("hset hexpire hpersist hdel hexpire hexpired hexpired del") {
		if have := events.reply(false); have != "[message __keyspace@0__:h "+want+"]" {
			t.Fatalf("%s, want %s", have, want)
		}
	}
}

// A field whose time has passed by now was alive when the later commands ran.
func TestFieldsDoNotExpireDuringAnImport(t *testing.T) {
	o := startOurs(t)
	done := o.mustLoad(theOnly, commands(`HSETEX h PXAT 1000 FIELDS 3 a 1 b 2 c 3
		HINCRBY h a 1
		HPERSIST h FIELDS 1 a
		HPEXPIREAT h 5000000000000 FIELDS 1 b
		HSETEX gone PXAT 1000 FIELDS 1 a 1
		HSETEX both PXAT 1000 FIELDS 1 a 1
		PEXPIREAT both 1000`))
	if done.Keys != 1 || done.Expired != 2 {
		t.Errorf("%+v", done)
	}
	var valkey bytes.Buffer
	redis, err := o.export()
	_, other := resp.Export(t.Context(), o.shelf.get("db0"), resp.ExportOptions{ForValkey: true}, &valkey, func() {})
	if err := errors.Join(err, other); err != nil {
		t.Fatal(err)
	}
	const expiry = "\x00\x50\x39\x27\x8c\x04\x00\x00"
	for want, file := range map[string][]byte{
		"REDIS0012\xfe\x00\x18\x01h" + expiry + "\x02\x00\x01a\x012\x01\x01b\x012\xff":                         redis,
		"VALKEY080\xfe\x00\x16\x01h\x02\x01a\x012\xff\xff\xff\xff\xff\xff\xff\xff\x01b\x012" + expiry + "\xff": valkey.Bytes(),
		// This is the format of Redis 7.4-rc1.
		"": []byte("REDIS0012\x16\x01h\x02\x00\x01a\x012\x81\x00\x00\x04\x8c\x27\x39\x50\x00\x01b\x012\xff\x00\x00\x00\x00\x00\x00\x00\x00"),
	} {
		if !bytes.HasPrefix(file, []byte(want)) {
			t.Errorf("the file is %q, want %q", file, want)
		}
		o.mustLoad(theOnly, file)
		wantReplies(t, o.Client, "KEYS * -> [h]\nHGETALL h -> [a 2 b 2]\nHPEXPIRETIME h FIELDS 2 a b -> [-1 5000000000000]")
	}
}

// withFieldExpiry runs a subtest for each real server that supports field expiry.
func withFieldExpiry(t *testing.T, test func(t *testing.T, program string, valkey bool)) {
	programs := rdbtest.Programs(t)
	cache, _ := os.UserCacheDir()
	installed := cache + "/atoll/tools/redis-server/bin/redis-server"
	if _, err := os.Stat(installed); err == nil {
		programs = append(programs, installed)
	}
	found := false
	for _, program := range programs {
		name, version := rdbtest.Version(t, program)
		valkey := strings.HasPrefix(name, "valkey")
		if version >= 900 || version >= 704 && !valkey {
			found = true
			t.Run(name, func(t *testing.T) { test(t, program, valkey) })
		}
	}
	if !found {
		t.Skip("needs Redis 7.4 or Valkey 9; see ATOLL_REDIS_SERVERS in CONTRIBUTING.md")
	}
}

// The patterns of random commands use these letters: K key, F field, T time, C condition, O option, N what should be a
// number.
const (
	fieldPatterns = `hset K F 1|hset K F 2 F x F 3|hsetnx K F 4|hdel K F|hincrby K F 1|hincrbyfloat K F 0.5|hlen K|hmget K F F|exists K|del K|rename K K
hpexpireat K T fields 2 F F|hpexpireat K T C fields 2 F F|hexpireat K T C fields 1 F|hexpire K 0 C fields 1 F|hpexpire K 0 fields 1 F
hpexpiretime K fields 3 F F F|hexpiretime K fields 2 F F|hpersist K fields 2 F F|httl string fields 1 F|hpttl none fields 1 F`
	// Later versions take these arguments in any order, and have other texts.
	badFieldPatterns = `|hexpire none N fields N F|hpexpire string N C fields 1 F|hpexpireat none N C C N F|hexpireat none N F N F|httl none fields N F|hpersist K F N F|hpersist K fields N F F|hexpire K 1 fields 1`
	newFieldPatterns = `|hgetdel K fields 2 F F|hgetex K fields 1 F|hgetex K persist fields 2 F F|hgetex K pxat T fields 2 F F|hgetex K ex 0 fields 1 F|hgetdel string fields 1 F
hsetex K fields 1 F 5|hsetex K O fields 2 F 6 F 7|hsetex K O pxat T fields 2 F 8 F 9|hsetex K exat T fields 1 F 1|hsetex string fields 1 F 1|hgetdel K fields N F`
)

func randomFieldCommand(rng *rand.Rand, patterns []string) []string {
	choices := map[string]string{
		"K": "h1 h2 h3", "F": "a b c d", "C": "nx xx gt lt", "O": "fnx fxx keepttl", "N": "0 1 2 -1 x 70368744177663 70368744178 9223372036854775807",
		"T": "1 4102444800 4102444800001 4102444800001 4102444800999 4102444801000 70368744177663 70368744177664",
	}
	args := strings.Fields(patterns[rng.IntN(len(patterns))])
	for i, a := range args {
		if list := strings.Fields(choices[a]); len(list) > 0 {
			args[i] = list[rng.IntN(len(list))]
		}
	}
	return args
}

// Random commands have the replies and events that Redis has. ATOLL_SEED draws others.
func TestFieldsLikeRedis(t *testing.T) {
	tiertest.Extended(t)
	withFieldExpiry(t, func(t *testing.T, program string, valkey bool) {
		if valkey {
			tiertest.NotApplicable(t, "its errors have other texts")
		}
		theirs, o := rdbtest.Start(t, program, nil), startOurs(t)
		all := fieldPatterns + badFieldPatterns
		if theirs.Version >= 800 {
			all = fieldPatterns + newFieldPatterns
		}
		patterns := strings.FieldsFunc(all, func(r rune) bool { return r == '|' || r == '\n' })
		seed := tiertest.SeedOr(t, 0)
		rng := rand.New(rand.NewPCG(seed, 0))
		listeners := []*client{dial(t, o.addr), dial(t, "127.0.0.1:"+theirs.Port)}
		for i, c := range []*rdbtest.Client{o.Client, theirs.Client} {
			c.Run("SET string v\nCONFIG SET notify-keyspace-events Egh")
			listeners[i].do("PSUBSCRIBE", "*")
		}
		for i := range 20000 {
			args := randomFieldCommand(rng, patterns)
			var results [2]string
			for j, c := range []*rdbtest.Client{o.Client, theirs.Client} {
				results[j] = c.Text(args...)
				for c.Must("PUBLISH", "end", "end"); !strings.HasSuffix(results[j], "end]"); {
					results[j] += listeners[j].reply(false)
				}
			}
			if results[0] != results[1] {
				t.Fatalf("command %d, %q:\n%s, Redis says\n%s", i, args, results[0], results[1])
			}
		}
	})
}

// Expiring fields leave a real server by each way there is, and return the same.
func TestFieldsThroughRealServers(t *testing.T) {
	tiertest.Extended(t)
	withFieldExpiry(t, func(t *testing.T, program string, valkey bool) {
		source, o := rdbtest.Start(t, program, nil), startOurs(t)
		source.Fill()
		hashes := []string{"hash:small", "hash:table", "hash:many"}
		fields := func(key string) (list []string) {
			for _, name := range source.Do("HKEYS", key).([]any) {
				list = append(list, name.(string))
			}
			return list
		}
		expire := func(step int) {
			for _, key := range hashes {
				for i, name := range fields(key) {
					if i%step == 0 {
						source.Must("HPEXPIREAT", key, fmt.Sprint(4102444800000+i*i*i*step), "FIELDS", "1", name)
					}
				}
			}
		}
		same := func(back *rdbtest.Server) {
			t.Helper()
			rdbtest.Same(t, source, back)
			for _, key := range hashes { // A digest covers only which fields expire, not when.
				names := fields(key)
				ask := append([]string{"HPEXPIRETIME", key, "FIELDS", strconv.Itoa(len(names))}, names...)
				back.Want(source.Must(ask...), ask...)
			}
		}
		exported := func() *rdbtest.Server {
			var file bytes.Buffer
			if _, err := resp.Export(t.Context(), o.shelf.get("db0"), resp.ExportOptions{ForValkey: valkey}, &file, func() {}); err != nil {
				t.Fatal(err)
			}
			return rdbtest.Start(t, program, file.Bytes())
		}
		expire(2)
		o.mustLoad(theOnly, source.Snapshot())
		back := exported()
		same(back)

		expire(3)
		for _, key := range hashes {
			expiry := strings.Replace(source.Must("PEXPIRETIME", key), "-1", "0", 1)
			if o.Must("RESTORE", key, expiry, source.Text("DUMP", key), "ABSTTL", "REPLACE"); !valkey {
				back.Must("RESTORE", key, expiry, o.Text("DUMP", key), "ABSTTL", "REPLACE")
			}
		}
		if !valkey {
			same(back)
			path := t.TempDir() + "/dump.rdb"
			_, port, _ := strings.Cut(o.addr, ":")
			out, err := exec.Command("redis-cli", "-p", port, "--rdb", path).CombinedOutput()
			file, missing := os.ReadFile(path)
			if err := errors.Join(err, missing); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			same(rdbtest.Start(t, program, file))
		}

		o.Must("REPLICAOF", "127.0.0.1", source.Port)
		rdbtest.Eventually(t, "it follows", func() bool { return strings.Contains(o.Text("ROLE"), "connected") })
		expire(5)
		source.Run(`HSET hash:small n 1 m 2 brief 3 now 4
			HEXPIRE hash:small 100000 FIELDS 2 n m
			HPEXPIRE hash:small 1 FIELDS 1 brief
			HEXPIRE hash:small 0 FIELDS 1 now
			HINCRBY hash:small m 1
			HPERSIST hash:table FIELDS 1 0`)
		if source.Version >= 800 {
			source.Run("HINCRBYFLOAT hash:small n 0.5\nHSETEX hash:small FNX EX 100000 FIELDS 1 new 1\nHGETEX hash:small EX 5000 FIELDS 1 m")
		}
		rdbtest.Eventually(t, "the field has expired", func() bool { return source.Text("HEXISTS", "hash:small", "brief") == "0" })
		source.Must("SET", "last", "1")
		rdbtest.Eventually(t, "the changes arrive", func() bool { return o.Text("GET", "last") == "1" })
		o.Must("REPLICAOF", "NO", "ONE")
		same(exported())
	})
}
