package resp_test

import (
	"context"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// threadsOf returns the threads of a test's servers, which follow from its name.
func threadsOf(t testing.TB) resp.Threads {
	if strings.Contains(t.Name(), "WithThreads") {
		return resp.Threads{Count: 3, Eager: true}
	}
	return resp.Threads{}
}

// These tests run again on servers whose threads take every request and reply that they may.
func TestWithThreads(t *testing.T) {
	for _, test := range []func(*testing.T){
		TestRequests, TestHostile, TestHalfClose, TestMulti, TestBlocking, TestPubSub, TestAuth, TestSelect, TestReopen,
		TestBusyPipelines, TestDeferredPipelinesKeepTheirOrder, TestRoundsDeferCommands, TestHalfCloseWhileCold,
		TestHalfCloseKeepsEarlierReplies, TestStopLosesNoElement, TestYieldRunsNoFurtherCommand, TestFullRefusesWhole,
		TestWaitForMemory, TestRefusedForMemory, TestLongGet, TestSubscriberIsNotStarved, TestPausedCommandBlocks,
		TestAccessEndsDuringATransaction, TestKilledClientSwallowsNothing, TestMessagesKeepTheirOrder,
		TestKeyspaceEventsCrossServers, TestMonitorAcrossServers, TestTrackingRedirect, TestSwapServesBlockedClients,
		TestInfoKeepsUsersApart,
	} {
		name := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		t.Run(name[strings.LastIndex(name, ".")+1:], test)
	}
}

func TestReplyWaitsForTheDiskWithThreads(t *testing.T) {
	s := startScarce(t)
	c := dial(t, s.addr)
	c.want(":1", "INCR", "n")
	s.server.WarmUp()
	resume := make(chan struct{})
	release := sync.OnceFunc(func() { close(resume) })
	defer release()
	pause := func() { <-resume }
	s.pause.Store(&pause)
	c.send("INCR", "n")
	awaitCondition(t, "the client waits for the disk", func() bool { return s.server.Away() == 1 })
	release()
	c.hears(":2")
}

func TestLargeReplyWaitsForMemoryWithThreads(t *testing.T) {
	s, large := startLimited(t), strings.Repeat("x", 1<<20)
	c := dial(t, s.addr)
	c.want(":1", "HSET", "h", "f", large)
	free := s.fill()
	s.server.WarmUp()
	c.pipeline("INCR n", "HGET h f", "INCR n")
	s.until("the request waits", func() bool { return s.share.Waiting() > 0 })
	free()
	if a, b, c := c.reply(false), c.reply(false), c.reply(false); a != ":1" || b != large || c != ":2" {
		t.Errorf("the client got %s, %d bytes, %.20s", a, len(b), c)
	}
}

func TestThreadsFollowCores(t *testing.T) {
	for procs, want := range map[int]int{1: 0, 4: 0, 6: 0, 8: 4, 16: 8, 256: 16} {
		if have := resp.ThreadsFor(procs); have != (resp.Threads{Count: want}) {
			t.Errorf("GOMAXPROCS=%d gives %+v, want %d threads", procs, have, want)
		}
	}
}

// batchRig is a server with some clients in each of several databases.
type batchRig struct {
	t       *testing.T
	server  *resp.Server
	clients []*client
	hook    atomic.Pointer[func(database string)] // It is called before each command on data.
}

const rigDatabases, rigClients = 4, 16

func startBatches(t *testing.T, threads resp.Threads) *batchRig {
	r := &batchRig{t: t}
	_, databases := start(t, resp.Options{})
	addr, s := start(t, resp.Options{Threads: threads, Open: func(ctx context.Context, user, name string, create bool) (resp.Database, error) {
		d, err := databases.open(ctx, user, name, create)
		d.Count = func(string, int) {
			if hook := r.hook.Load(); hook != nil {
				(*hook)(name)
			}
		}
		return d, err
	}})
	r.server = s.server
	r.server.SetSlices(time.Hour)
	for i := range rigClients {
		c := dial(t, addr)
		c.want("+OK", "SELECT", fmt.Sprint(i%rigDatabases))
		c.want("+OK", "SET", "own", fmt.Sprint(i%rigDatabases))
		r.clients = append(r.clients, c)
	}
	return r
}

// send has the requests of all clients arrive together. Each # in them becomes the client's number.
func (r *batchRig) send(lines ...string) {
	r.server.WarmUp()
	defer r.server.Block()()
	for i, c := range r.clients {
		c.pipeline(strings.Split(strings.ReplaceAll(strings.Join(lines, "\n"), "#", fmt.Sprint(i)), "\n")...)
	}
	awaitCondition(r.t, "the requests have arrived", func() bool { return r.server.Unread() == len(r.clients) })
}

// The commands of four databases are under way at the same time, and threads make all reads and writes of a large batch.
// A lone client uses none.
func TestDatabasesRunInParallel(t *testing.T) {
	r := startBatches(t, resp.Threads{Count: 4})
	if work := r.server.ThreadWork(); work != (resp.ThreadWork{}) {
		t.Fatalf("lone clients have used threads: %+v", work)
	}
	// A batch falls back to the loop if the sweeper has a database, or a read has been slow.
	awaitCondition(t, "a batch that threads do whole", func() bool {
		var begun sync.Map
		var count atomic.Int64
		var alone atomic.Bool
		all := make(chan struct{})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		meet := func(database string) {
			if _, again := begun.LoadOrStore(database, true); !again && count.Add(1) == rigDatabases {
				close(all)
			}
			select {
			case <-all:
			case <-ctx.Done():
				alone.Store(true)
			}
		}
		r.hook.Store(&meet)
		r.send("SET key# value#", "GET key#", "GET own", "STRLEN none")
		for i, c := range r.clients {
			c.hears("+OK", fmt.Sprint("value", i), fmt.Sprint(i%rigDatabases), ":0")
		}
		return r.server.ThreadWork() == resp.ThreadWork{Reads: rigClients, Commands: 4 * rigClients, Writes: rigClients} && !alone.Load()
	})
}

// shortCommands has every command that may run in parallel, and some that fail.
const shortCommands = `SET s# 1; GET s#; GET none; SETNX s# 2; SETEX e# 1000 v; PSETEX e# 1000000 v; MSET a# 1 b# 2; MSETNX a# 1; INCR s#
INCRBY s# 5; INCRBYFLOAT a# 1.5; DECR s#; DECRBY s# 2; STRLEN s#; GETBIT s# 2; EXISTS s# none; TOUCH s#; TYPE s#; RENAME a# c#
RENAMENX c# b#; EXPIRE c# 1000; PEXPIRE c# 1000000; EXPIREAT c# 9000000000; PEXPIREAT c# 9000000000000; EXPIRETIME c#; PEXPIRETIME c#
PERSIST c#; TTL c#; PTTL c#; DEL c#; UNLINK b#; HSET h# f 1; HSETNX h# g 2; HMSET h# i 3; HGET h# f; HDEL h# i; HLEN h#; HSTRLEN h# f
HEXISTS h# f; HINCRBY h# f 1; HINCRBYFLOAT h# g 1.5; LPUSH l# a b; RPUSH l# c d; LPUSHX l# e; RPUSHX l# f; LPOP l#; RPOP l#
LMOVE l# m# LEFT RIGHT; RPOPLPUSH l# m#; LLEN l#; LINDEX l# 0; LSET l# 0 x; SADD t# a b c; SREM t# a; SMOVE t# u# b; SISMEMBER t# c
SMISMEMBER t# a c; SCARD t#; ZADD z# 1 a 2 b 3 c 4 d; ZINCRBY z# 1 a; ZREM z# b; ZSCORE z# a; ZMSCORE z# a b; ZCARD z#; ZPOPMIN z#
ZPOPMAX z#; GEOADD g# 10 20 a 11 21 b; GEOPOS g# a; GEODIST g# a b; XADD s# * f v; XLEN x#; XACK x# g 1-1; INCR h#; SET s# 1 2`

// Replies and statistics are the same with and without threads, also where a pipeline returns to the loop.
func TestParallelCommandsLikeSerial(t *testing.T) {
	short := regexp.MustCompile("; |\n").Split(shortCommands, -1)
	for _, name := range resp.ParallelCommands() {
		if !slices.ContainsFunc(short, func(line string) bool { return strings.HasPrefix(line, strings.ToUpper(name)+" ") }) {
			t.Errorf("%s is missing from shortCommands", name)
		}
	}
	batches := [][]string{
		short,
		{"INCR s#", "GET", "INCR s#"},
		{"INCR s#", "NOSUCH", "INCR s#"},
		{"INCR s#", "MULTI", "INCR s#", "EXEC", "LRANGE m# 0 -1", "BLPOP m# 0"},
		{"SETRANGE large# 70000 x"},
		{"INCR s#", "GET large#", "INCR s#"},
		{"GET own", "SELECT 0", "GET own"},
	}
	run := func(threads resp.Threads) (replies []string, parallel int64) {
		r := startBatches(t, threads)
		for _, lines := range batches {
			r.send(lines...)
			for _, c := range r.clients {
				for _, line := range lines {
					replies = append(replies, line+": "+c.reply(false))
				}
			}
		}
		info := r.clients[0].do("INFO", "everything")
		counts := regexp.MustCompile(`cmdstat_\w+:calls=\d+|\w+_calls=\d+|errorstat_\S+|keyspace_(hits|misses):\d+|total_error_replies:\d+`)
		return append(replies, counts.FindAllString(info, -1)...), r.server.ThreadWork().Commands
	}
	want, _ := run(resp.Threads{})
	have, parallel := run(resp.Threads{Count: 3})
	if len(have) != len(want) || parallel < int64(len(short)) {
		t.Fatalf("%d results, want %d; %d commands have run in parallel", len(have), len(want), parallel)
	}
	for i := range want {
		if have[i] != want[i] {
			t.Fatalf("result %d is %.100q, want %.100q", i, have[i], want[i])
		}
	}
}

func TestFaultInParallelEndsOnlyTheConnection(t *testing.T) {
	r := startBatches(t, resp.Threads{Count: 4})
	var calls atomic.Int64
	fail := func(database string) {
		if database == "db2" && calls.Add(1) == 3 {
			panic("fault")
		}
	}
	r.hook.Store(&fail)
	r.send(slices.Repeat([]string{"INCR number#"}, 4)...)
	closed := 0
	for _, c := range r.clients {
		c.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := c.r.Peek(1); err == io.EOF {
			closed++
			continue
		}
		c.hears(":1", ":2", ":3", ":4")
		c.want("+OK", "SET", "k", "v")
	}
	if parallel := r.server.ThreadWork().Commands; closed != 1 || parallel == 0 {
		t.Errorf("%d connections have ended, and %d commands have run in parallel", closed, parallel)
	}
}
