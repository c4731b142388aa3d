package resp_test

import (
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

// startWithKeys serves a key of each type with n elements, and n strings.
func startWithKeys(t *testing.T, n int) (*client, *resp.Server) {
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	for command, each := range map[string]string{"HSET h": " # v", "RPUSH l": " #", "SADD s": " #", "ZADD z": " # #", "MSET": " k# v"} {
		c.do(strings.Fields(command + repeated(n, each))...)
	}
	return c, s.server
}

// While a long command is paused, PING and other databases are served. Its own database waits, and its client gets
// the same replies as without pauses.
func TestLongCommandsPause(t *testing.T) {
	const n = 1000
	plain, _ := startWithKeys(t, n)
	c, server := startWithKeys(t, n)
	same, other := c.another(), c.another()
	other.want("+OK", "SELECT", "1")
	other.want("+OK", "SET", "k", "v")
	server.SetSlices(0)
	for _, commands := range [][]string{{"HGETALL h"}, {"KEYS k*"}, {"SUNIONSTORE new s s"}, {"SORT l DESC STORE new"}, {"LREM l 0 " + element(n/2)},
		{"ZRANK z " + element(n-1)}, {"ZREMRANGEBYRANK z 100 400"}, {"MSET" + repeated(n, " new# #")}, {"MGET" + repeated(n, " new#")},
		{"MULTI", "SET a 1", "SMEMBERS s", "SET b 1", "EXEC"}, {"EVAL return(#redis.call('hkeys','h')) 0"}} {
		commands = append(commands, "ECHO next", "DBSIZE")
		var requests string
		for _, command := range commands {
			requests += encode(strings.Fields(command)...)
		}
		release := server.HoldJob(func() { _, _ = io.WriteString(c, requests) })
		same.send("DBSIZE")
		other.want("+PONG", "PING")
		other.want("v", "GET", "k")
		other.do("ECHO", strings.Repeat("overwrites the buffer ", 3000))
		if server.PausedJobs() != 1 {
			t.Fatalf("%.20s has ended", commands[0])
		}
		release()
		var want string
		for _, command := range commands {
			want = plain.do(strings.Fields(command)...)
			if have := c.reply(false); have != want {
				t.Fatalf("%.20s: %.60s, want %.60s", command, have, want)
			}
		}
		same.hears(want)
	}
}

// Work that cannot pause leaves the loop, however long a slice is.
func TestLongWorkIsOffloaded(t *testing.T) {
	const n = 10_000
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "MSET", "a", strings.Repeat("ab", 500), "b", strings.Repeat("ba", 500), "bits", strings.Repeat("x", 1<<20))
	s.server.SetSlices(time.Hour)
	for _, row := range [][2]string{{"RPUSH l" + repeated(n, " #"), ":10000"}, {"SORT l DESC LIMIT 0 1", "[" + element(n-1) + "]"},
		{"LCS a b LEN", ":999"}, {"BITOP NOT new bits", ":1048576"}} {
		before := s.server.Pauses()
		if have := c.do(strings.Fields(row[0])...); have != row[1] || s.server.Pauses() == before {
			t.Errorf("%.20s: %s after %d pauses", row[0], have, s.server.Pauses()-before)
		}
	}
}

// A command that begins to wait after a pause is served later, unless its client has gone meanwhile.
func TestPausedCommandBlocks(t *testing.T) {
	c, server := startWithKeys(t, 1)
	server.SetSlices(0)
	request := strings.Fields("BLPOP" + repeated(1000, " none#") + " jobs 0")
	gone, waiter := c.another(), c.another()
	id := gone.do("CLIENT", "ID")[1:]
	release := server.HoldJob(func() { gone.send(request...) })
	c.want(":1", "CLIENT", "KILL", "ID", id)
	release()
	server.HoldJob(func() { waiter.send(request...) })()
	c.want(":2", "RPUSH", "jobs", "one", "two")
	waiter.hears("[jobs one]")
	c.want("[two]", "LRANGE", "jobs", "0", "-1")
}

// A blocked client that finds much to take does so in a job.
func TestBlockedCommandPauses(t *testing.T) {
	const n = 200
	addr, s := start(t, resp.Options{})
	c, value := dial(t, addr), strings.Repeat("x", 8<<10)
	c.do(strings.Fields("RPUSH l" + repeated(n, " "+value))...)
	waiter := c.another()
	waiter.send("BLMPOP", "0", "1", "jobs", "LEFT", "COUNT", "1000")
	c.awaitBlocked("1")
	s.server.SetSlices(0)
	s.server.HoldJob(func() { c.send("RENAME", "l", "jobs") })()
	if c.hears("+OK"); strings.Count(waiter.reply(false), value) != n {
		t.Error("elements are missing")
	}
	c.want(":0", "EXISTS", "jobs")
}

// A read that has paused still waits for memory. If that fails and the read no longer needs any, later ones wait again.
func TestPausedReadWaitsForMemory(t *testing.T) {
	s, large := startLimited(t), strings.Repeat("x", 1<<20)
	c := dial(t, s.addr)
	for _, key := range []string{"shrinks", "stays"} {
		c.do(strings.Fields("RPUSH " + key + repeated(1000, " #") + " " + large)...)
	}
	s.server.SetSlices(0)
	free := s.fill()
	reader := s.begin(encode("LRANGE", "shrinks", "0", "-1"))
	c.want(":1", "DEL", "shrinks")
	s.server.EndWaits()
	reader.hears("[]")
	reader.send("LRANGE", "stays", "0", "-1")
	s.until("the next read waits", func() bool { return s.share.Waiting() > 0 })
	if free(); !strings.HasSuffix(reader.reply(false), large+"]") {
		t.Error("the next read has failed")
	}
}

func TestPingNoticesABlockedLoop(t *testing.T) {
	_, s := start(t, resp.Options{})
	release := s.server.Block()
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	blocked := s.server.Ping(ctx)
	release()
	if free := s.server.Ping(t.Context()); !errors.Is(blocked, atoll.ErrTimeout) || free != nil {
		t.Errorf("%v while the loop is blocked, and then %v", blocked, free)
	}
}

// A blocked client that has to start over while its round waits for the disk keeps the order of its replies.
func TestBlockedCommandStartsOverInOrder(t *testing.T) {
	const n = 150
	s := startScarce(t)
	producer, value := dial(t, s.addr), strings.Repeat("x", 8<<10)
	consumer, other := producer.another(), producer.another()
	producer.do(strings.Fields("RPUSH l" + repeated(n, " "+value))...)
	consumer.want(":0", "LLEN", "jobs")
	other.want("+PONG", "PING")
	s.server.SetSlices(0)
	synced := make(chan struct{})
	pause, resume := func() { <-synced }, sync.OnceFunc(func() { close(synced) })
	defer resume()
	s.pause.Store(&pause)
	s.server.WarmUp()
	release := s.server.Block()                                                    // Both requests fall into one round.
	_, _ = io.WriteString(consumer, "BLMPOP 0 1 jobs LEFT COUNT 1000\r\nPING\r\n") // The read fails too.
	producer.send("RENAME", "l", "jobs")
	release()
	awaitCondition(t, "the consumer to be told to start over", func() bool { return s.server.StartingOver() > 0 })
	other.want("+PONG", "PING")
	other.want("+PONG", "PING")
	if waiting := s.server.StartingOver(); waiting != 1 {
		t.Errorf("%d clients wait for the end of their round before they start over", waiting)
	}
	resume()
	producer.hears("+OK")
	if first, second := consumer.reply(false), consumer.reply(false); strings.Count(first, value) != n || second != "+PONG" {
		t.Errorf("the replies are %.20s and %.20s", first, second)
	}
}

func TestFaultAfterStartingOverEndsOnlyTheConnection(t *testing.T) {
	c, server := startWithKeys(t, 1)
	waiter := c.another()
	waiter.send("BLPOP", "jobs", "0")
	c.awaitBlocked("1")
	server.RestartWithFault()
	if reply, err := io.ReadAll(waiter); len(reply) > 0 {
		t.Errorf("the client got %q: %v", reply, err)
	}
	c.want("+PONG", "PING")
}

// Paused commands neither hide a database from INFO nor count as scripts.
func TestPausedCommandsDisturbNoOthers(t *testing.T) {
	c, server := startWithKeys(t, 1000)
	before := c.do("INFO", "keyspace")
	server.SetSlices(0)
	defer server.HoldJob(func() { c.another().send("HGETALL", "h") })()
	if have := c.do("INFO", "keyspace"); have != before || !strings.Contains(have, "db0:keys=1004") {
		t.Errorf("%q became %q", before, have)
	}
	for range 64 {
		defer server.HoldJob(func() { _, _ = io.WriteString(c.another(), "MULTI\r\n"+strings.Repeat("PING\r\n", 1000)+"EXEC\r\n") })()
	}
	c.want("+OK", "SELECT", "1")
	pauses := server.Pauses()
	for server.Pauses() == pauses && !t.Failed() {
		c.want(":1", "EVAL", "for i = 1, 1e5 do end return 1", "0")
	}
}

// The loop does not wait for a database that has blocked clients while another gateway holds its lock.
func TestBlockedClientsOfBusyDatabase(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	waiter, other := c.another(), c.another()
	c.want("+OK", "SET", "k", "v")
	waiter.send("BLPOP", "jobs", "0")
	c.awaitBlocked("1")
	tx := s.get("db0").Enter()
	_, _ = tx.Push([]byte("jobs"), false, db.Raw([]byte("job")))
	leave := sync.OnceFunc(func() { tx.Leave() })
	defer leave()
	s.server.WakeBlocked()
	other.want("+PONG", "PING")
	other.want("+PONG", "PING")
	leave()
	waiter.hears("[jobs job]")
}

// INFO answers while another gateway holds a database's lock.
func TestInfoOfBusyDatabase(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SET", "k", "v")
	before := c.do("INFO", "keyspace")
	defer s.get("db0").Enter().Leave()
	if have := c.do("INFO", "keyspace"); have != before || !strings.Contains(have, "db0:keys=1,") {
		t.Errorf("%q became %q", before, have)
	}
}

// A push costs the same however many clients wait, and serves the one that has waited longest.
func TestPushIgnoresOtherWaiters(t *testing.T) {
	const n, pushes = 100, 10
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SET", "k", "v")
	workers := crowd(c, n)
	for i, w := range workers {
		if w.send("BLPOP", "jobs", "jobs", "0"); i < pushes || i == n-1 {
			c.awaitBlocked(strconv.Itoa(i + 1))
		}
	}
	before := s.get("db0").Work()
	for i, w := range workers[:pushes] {
		c.want(":1", "RPUSH", "jobs", element(i))
		w.hears("[jobs " + element(i) + "]")
	}
	if work := (s.get("db0").Work() - before) / pushes; work > n/2 {
		t.Errorf("a push takes %d steps", work)
	}
}

// MGET pauses while it reads a long string.
func TestLongValueOfMgetPauses(t *testing.T) {
	c, server := startWithKeys(t, 1)
	value := strings.Repeat("x", 1<<20)
	c.want("+OK", "SET", "long", value)
	server.SetSlices(0)
	if have := c.do("MGET", "long"); have != "["+value+"]" || server.Pauses() == 0 {
		t.Errorf("%d bytes after %d pauses", len(have), server.Pauses())
	}
}
