package resp_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	spin = "redis.call('set', 'k', 'during') redis.call('publish', 'news', 'taken back') while true do pcall(function() while true do end end) end"
	// backtrack stays inside one call of the library.
	backtrack = "redis.call('set', 'k', 'during') return string.find(string.rep('a', 40), string.rep('a*', 20) .. 'b')"
	// waitForListener runs until the channel "go" has a subscriber.
	waitForListener = "while redis.call('publish', 'go', '') == 0 do for i = 1, 1e5 do end end "
)

// patientServer starts a server whose scripts have no time limit to speak of.
func patientServer(t *testing.T, o resp.Options) (addr string, s *shelf) {
	t.Helper()
	addr, s = start(t, o)
	dial(t, addr).want("+OK", "CONFIG", "SET", "lua-time-limit", "3600000")
	return addr, s
}

func awaitCondition(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !holds(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("still waiting for " + what)
		}
	}
}

func awaitScript(t *testing.T, s *shelf) {
	t.Helper()
	awaitCondition(t, "a script to pause", func() bool { return s.server.PausedJobs() > 0 })
}

func (c *client) wantNext(prefix string) {
	c.t.Helper()
	if reply := c.reply(false); !strings.HasPrefix(reply, prefix) {
		c.t.Errorf("%.200s, want %s", reply, prefix)
	}
}

// While a script runs, other databases are served. Its own waits, and sees nothing of a script that is killed.
func TestScriptHoldsOnlyItsDatabase(t *testing.T) {
	for name, x := range map[string]struct {
		requests    [][]string
		kill, wrong string
		reply       string
	}{
		"loop":        {[][]string{{"EVAL", spin, "0"}}, "SCRIPT", "FUNCTION", "-ERR Script killed by user with SCRIPT KILL"},
		"pattern":     {[][]string{{"EVAL", backtrack, "0"}}, "SCRIPT", "FUNCTION", "-ERR Script killed by user with SCRIPT KILL"},
		"function":    {[][]string{{"FCALL", "spin", "0"}}, "FUNCTION", "SCRIPT", "-ERR Script killed by user with FUNCTION KILL"},
		"library":     {[][]string{{"FUNCTION", "LOAD", "#!lua name=x\nwhile true do end"}}, "FUNCTION", "SCRIPT", "-ERR Script killed by user with FUNCTION KILL"},
		"transaction": {[][]string{{"MULTI"}, {"PUBLISH", "news", "taken back"}, {"DEL", "k"}, {"EVAL", spin, "0"}, {"EXEC"}}, "SCRIPT", "FUNCTION", "-EXECABORT Script killed"},
	} {
		t.Run(name, func(t *testing.T) {
			addr, s := patientServer(t, resp.Options{})
			runner, same, other, listener, blocked := dial(t, addr), dial(t, addr), dial(t, addr), dial(t, addr), dial(t, addr)
			listener.want("[subscribe news :1]", "SUBSCRIBE", "news")
			runner.want("lib", "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('spin', function() "+spin+" end)")
			runner.do("FUNCTION", "LIST") // This loads the library, which could pause too.
			runner.want("+OK", "SET", "k", "before")
			other.want("-NOTBUSY No scripts in execution right now.", x.kill, "KILL")
			blocked.send("BLPOP", "list", "0")
			for i, request := range x.requests {
				if runner.send(request...); i < len(x.requests)-1 {
					runner.wantNext("+")
				}
			}
			runner.send("ECHO", "next")
			awaitScript(t, s)

			same.send("GET", "k")
			other.want("+OK", "SELECT", "1")
			other.want(":1", "EVAL", "return redis.call('incr', 'n')", "0")
			awaitCondition(t, "INFO", func() bool { return strings.Contains(other.do("INFO", "keyspace"), "db1:keys=1") })
			other.send(x.wrong, "KILL")
			other.wantNext("-BUSY")
			other.want("+OK", x.kill, "KILL")

			runner.wantNext(x.reply)
			runner.wantNext("next")
			same.wantNext("before")
			same.want(":1", "RPUSH", "list", "x")
			blocked.wantNext("[list x]")
			same.want(":1", "PUBLISH", "news", "first")
			listener.wantNext("[message news first]")
		})
	}
}

// A script that has paused ends as any other: with its arguments, its place among the replies, its
// messages, and the clients that wait for its keys.
func TestPausedScriptsFinish(t *testing.T) {
	const script = waitForListener + "redis.call('rpush', KEYS[1], ARGV[1]) redis.call('publish', 'go', 'done') return ARGV[1]"
	eval, fcall := encode("EVAL", script, "1", "list", "value"), encode("FCALL", "push", "1", "list", "value")
	for name, x := range map[string]struct {
		request string
		replies []string
	}{
		"script":      {eval, []string{"value"}},
		"function":    {fcall, []string{"value"}},
		"transaction": {encode("MULTI") + encode("INCR", "n") + eval + encode("INCR", "n") + encode("EXEC"), []string{"+OK", "+QUEUED", "+QUEUED", "+QUEUED", "[:2 value :3]"}},
		"no reply":    {encode("CLIENT", "REPLY", "SKIP") + eval, nil},
	} {
		t.Run(name, func(t *testing.T) {
			addr, s := patientServer(t, resp.Options{})
			runner, listener, blocked := dial(t, addr), dial(t, addr), dial(t, addr)
			runner.want("lib", "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('push', function(KEYS, ARGV) "+script+" end)")
			blocked.send("BLPOP", "list", "0")
			if _, err := io.WriteString(runner, encode("INCR", "n")+x.request+encode("ECHO", "last")); err != nil {
				t.Fatal(err)
			}
			awaitScript(t, s)
			listener.do("ECHO", strings.Repeat("overwrites the buffer of requests", 100))
			listener.want("[subscribe go :1]", "SUBSCRIBE", "go")
			for _, reply := range append(append([]string{":1"}, x.replies...), "last") {
				runner.wantNext(reply)
			}
			blocked.wantNext("[list value]")
			for listener.reply(false) != "[message go done]" {
			}
		})
	}
}

// Neither the reply nor the messages of a script that has paused leave before its writes are durable.
func TestPausedScriptWaitsForTheDisk(t *testing.T) {
	s := startScarce(t)
	runner, listener := dial(t, s.addr), dial(t, s.addr)
	runner.want("+OK", "CONFIG", "SET", "lua-time-limit", "3600000")
	runner.want("+OK", "SET", "n", "0")
	runner.send("EVAL", "redis.call('incr', 'n') "+waitForListener, "0")
	awaitCondition(t, "the script", func() bool { return strings.HasPrefix(listener.do("FUNCTION", "KILL"), "-BUSY") })
	s.FailAfter(0)
	reply := listener.do("SUBSCRIBE", "go")
	if reply == "[subscribe go :1]" { // The confirmation may have been retracted with the messages.
		reply = listener.reply(false)
	}
	if !strings.HasPrefix(reply, "-TRYAGAIN") {
		t.Errorf("the subscriber got %s", reply)
	}
	runner.wantNext("-ERR it is not known")
	dial(t, s.addr).want("0", "GET", "n")
}

// A script goes on when its client leaves, as in Redis.
func TestScriptOutlivesItsClient(t *testing.T) {
	addr, s := patientServer(t, resp.Options{})
	runner, other := dial(t, addr), dial(t, addr)
	id := runner.do("CLIENT", "ID")
	runner.send("EVAL", waitForListener+"redis.call('set', 'k', 'done')", "0")
	awaitScript(t, s)
	other.want(":1", "CLIENT", "KILL", "ID", id[1:])
	dial(t, addr).want("[subscribe go :1]", "SUBSCRIBE", "go")
	other.want("done", "GET", "k")
}

// Databases that do not exist are isolated from each other too.
func TestScriptOnMissingDatabase(t *testing.T) {
	addr, s := patientServer(t, resp.Options{})
	runner, other := dial(t, addr), dial(t, addr)
	runner.send("EVAL_RO", waitForListener+"return ARGV[1]", "0", "mine")
	awaitScript(t, s)
	other.want("+OK", "SELECT", "1")
	other.want("theirs", "EVAL_RO", "return ARGV[1]", "0", "theirs")
	other.want("[subscribe go :1]", "SUBSCRIBE", "go")
	runner.wantNext("mine")
}

func TestLongScriptsOfAUserAreLimited(t *testing.T) {
	tiertest.Standard(t)
	const limit = 64
	addr, s := patientServer(t, resp.Options{})
	for range limit {
		dial(t, addr).send("EVAL_RO", "while true do end", "0")
	}
	awaitCondition(t, "the scripts", func() bool { return s.server.PausedJobs() == limit })
	dial(t, addr).want("-TRYAGAIN the database is busy", "EVAL_RO", "while true do end", "0")
}

func TestShutdownStopsScripts(t *testing.T) {
	addr, s := patientServer(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SET", "k", "before")
	c.send("EVAL", backtrack, "0")
	awaitScript(t, s)
	s.server.Drain()
	c.wantNext("-TRYAGAIN")
	c.want("-TRYAGAIN the database was closed", "EVAL", spin, "0")
	c.want("before", "GET", "k")

	addr, s = patientServer(t, resp.Options{})
	dial(t, addr).send("EVAL", spin, "0")
	awaitScript(t, s)
	dial(t, addr).send("GET", "k")
	if err := s.server.Close(); err != nil {
		t.Error(err)
	}
}

// The memory of scripts counts in the server's budget, and one limit holds for all that are under way.
func TestScriptsShareMemory(t *testing.T) {
	tiertest.Standard(t)
	pool := budget.New(16 << 30)
	addr, _ := patientServer(t, resp.Options{Memory: pool})
	large, small := dial(t, addr), dial(t, addr)
	large.send("EVAL", "local s = ('x'):rep(200 * 2^20) while true do end", "0")
	awaitCondition(t, "the memory to be counted", func() bool { return pool.Share(budget.Redis).Used() > 199<<20 })
	small.want("+OK", "SELECT", "1")
	small.want(fmt.Sprint(":", 60<<20), "EVAL", "return #('x'):rep(60 * 2^20)", "0")
	large.wantNext("-ERR the scripts under way used more than 256 MB together")
	if used := pool.Share(budget.Redis).Used(); used > 1<<20 {
		t.Errorf("%d bytes are still counted", used)
	}
}

// Users stop only their own scripts, and administrators any.
func TestKillOfUsers(t *testing.T) {
	login := users(t)
	root, alice, bob := login("root"), login("alice"), login("bob")
	root.want("+OK", "CONFIG", "SET", "lua-time-limit", "3600000")
	alice.send("EVAL", spin, "0")
	// The wrong command reveals whether a script runs, and leaves it alone.
	awaitCondition(t, "the script", func() bool { return strings.HasPrefix(root.do("FUNCTION", "KILL"), "-BUSY") })
	bob.want("-NOTBUSY No scripts in execution right now.", "SCRIPT", "KILL")
	root.want("+OK", "SCRIPT", "KILL")
	alice.wantNext("-ERR Script killed")
}

func TestKillThroughAnotherServer(t *testing.T) {
	primary, other := startForwarding(t)
	runner, killer := dial(t, other.addr), dial(t, other.addr)
	dial(t, primary).want("+OK", "CONFIG", "SET", "lua-time-limit", "3600000")
	runner.send("EVAL", spin, "0")
	awaitCondition(t, "the script", func() bool { return strings.HasPrefix(killer.do("FUNCTION", "KILL"), "-BUSY") })
	dial(t, other.addr).want("+OK", "SCRIPT", "KILL")
	runner.wantNext("-ERR Script killed")
}
