package resp_test

import (
	"crypto/sha1"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
)

// awaitBlocked waits until the client's server counts the given number of blocked clients.
func (c *client) awaitBlocked(n string) {
	c.t.Helper()
	awaitCondition(c.t.(*testing.T), n+" blocked clients", func() bool { return strings.Contains(c.do("INFO", "clients"), "blocked_clients:"+n+"\r") })
}

// pipeline sends each line as a command, all in one write.
func (c *client) pipeline(lines ...string) {
	c.t.Helper()
	var requests strings.Builder
	for _, line := range lines {
		requests.WriteString(encode(strings.Fields(line)...))
	}
	if _, err := io.WriteString(c, requests.String()); err != nil {
		c.t.Fatal(err)
	}
}

// atBothServers runs a test at the primary and through another server.
func atBothServers(t *testing.T, test func(t *testing.T, dial func(user string) *client)) {
	for server, name := range []string{"primary", "remote"} {
		t.Run(name, func(t *testing.T) {
			c := startCluster(t, 2)
			test(t, func(user string) *client { return c.dial(server, user) })
		})
	}
}

func TestUnblockAtAnyServer(t *testing.T) {
	atBothServers(t, func(t *testing.T, dial func(string) *client) {
		worker, other := dial("alice"), dial("alice")
		id := worker.do("CLIENT", "ID")[1:]
		block := func(command string) {
			worker.pipeline(command, "LLEN jobs")
			other.awaitBlocked("1")
			if line := other.do("CLIENT", "LIST", "ID", id); !strings.Contains(line, "flags=b") {
				t.Errorf("CLIENT LIST has %s", line)
			}
		}
		block("BLPOP jobs 0")
		dial("bob").want(":0", "CLIENT", "UNBLOCK", id)
		other.want(":1", "CLIENT", "UNBLOCK", id)
		worker.hears("(nil)", ":0")
		other.want(":0", "CLIENT", "UNBLOCK", id)

		worker.want("+OK", "CLIENT", "TRACKING", "ON") // A tracking client's session is read differently.
		block("XREAD BLOCK 0 STREAMS s $")
		dial("default").want(":1", "CLIENT", "UNBLOCK", id, "ERROR")
		worker.hears("-UNBLOCKED client unblocked via CLIENT UNBLOCK", ":0")

		block("BZPOPMIN z 0")
		other.pipeline("MULTI", "CLIENT UNBLOCK "+id, "CLIENT UNBLOCK "+id, "EXEC")
		other.hears("+OK", "+QUEUED", "+QUEUED", "[:1 :0]")
		worker.hears("(nil)", ":0")
	})
}

// A client that waits gets the replies to its earlier commands, and messages.
func TestBlockedClientGetsMessages(t *testing.T) {
	atBothServers(t, func(t *testing.T, dial func(string) *client) {
		worker, other := dial("alice"), dial("alice")
		worker.pipeline("PING", "BLPOP jobs 0", "INCR n", "BLPOP jobs 0", "INCR n")
		worker.hears("+PONG")
		other.want(":1", "RPUSH", "jobs", "one")
		worker.hears("[jobs one]", ":1")
		other.want(":1", "RPUSH", "jobs", "two")
		worker.hears("[jobs two]", ":2")

		worker.do("HELLO", "3")
		worker.want("[subscribe news :1]", "SUBSCRIBE", "news")
		worker.send("BLPOP", "jobs", "0")
		other.awaitBlocked("1")
		other.want(":1", "PUBLISH", "news", "hello")
		worker.hears("[message news hello]")
	})
}

// Clients are served in the order in which INFO has counted them, and one that it has ceased to
// count takes nothing.
func TestBlockedClientsAreCountedExactly(t *testing.T) {
	atBothServers(t, func(t *testing.T, dial func(string) *client) {
		other := dial("alice")
		for range 10 {
			gone, first, second := dial("alice"), dial("alice"), dial("alice")
			second.want(":0", "LLEN", "jobs") // This gives the second client a head start.
			for i, worker := range []*client{gone, first, second} {
				worker.send("BLPOP", "jobs", "0")
				other.awaitBlocked(string(rune('1' + i)))
			}
			gone.Close()
			other.awaitBlocked("2")
			other.want(":2", "RPUSH", "jobs", "one", "two")
			first.hears("[jobs one]")
			second.hears("[jobs two]")
		}
	})
}

// A client that has closed its side gets the replies to all that does not wait.
func TestHalfCloseAtAnyServer(t *testing.T) {
	atBothServers(t, func(t *testing.T, dial func(string) *client) {
		x := dial("alice")
		x.want(":1", "INCR", "n")
		x.pipeline("INCR n", "XREAD STREAMS s 0", "BLPOP jobs 0", "INCR n")
		if err := x.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		x.hears(":2", "(nil)")
		x.isClosed()
		dial("alice").want("2", "GET", "n")
	})
}

// A wait for new entries that is sent again misses none that came in between.
func TestRetriedReadMissesNoEntry(t *testing.T) {
	c := startCluster(t, 2)
	local, reader, observer := c.dial(0, "alice"), c.dial(1, "alice"), c.dial(1, "alice")
	local.want("1-0", "XADD", "s", "1", "f", "old")
	reader.send("XREAD", "BLOCK", "0", "STREAMS", "s", "$")
	observer.awaitBlocked("1")
	gate := make(chan struct{})
	c.mu.Lock()
	c.gate = gate
	c.mu.Unlock()
	local.want(":1", "CLIENT", "KILL", "TYPE", "normal") // This kills the forwarded session.
	<-gate
	local.want("2-0", "XADD", "s", "2", "f", "new")
	gate <- struct{}{}
	reader.hears("[[s [[2-0 [f new]]]]]")
}

func TestTransactionTakesServerCommands(t *testing.T) {
	atBothServers(t, func(t *testing.T, dial func(string) *client) {
		x := dial("alice")
		x.pipeline("MULTI", "ROLE", "BGSAVE", "MONITOR", "EXEC", "INCR n")
		x.hears("+OK", "+QUEUED", "+QUEUED", "+QUEUED",
			"[[master :0 []] +Background saving scheduled -ERR MONITOR isn't allowed for DENY BLOCKING client]", ":1")
	})
}

// What the primary has taken for a client is delivered although the client is killed meanwhile.
func TestKilledClientSwallowsNothing(t *testing.T) {
	atBothServers(t, func(t *testing.T, dial func(string) *client) {
		other := dial("alice")
		other.want(":0", "LLEN", "jobs")
		for range 10 {
			worker := dial("alice")
			id := worker.do("CLIENT", "ID")[1:]
			worker.send("BLPOP", "jobs", "0")
			other.awaitBlocked("1")
			other.pipeline("CLIENT KILL ID "+id, "RPUSH jobs one")
			other.hears(":1", ":1")
			got, _ := io.ReadAll(worker.r) // A reset is an end too.
			if left := other.do("LPOP", "jobs"); (left == "one") == (len(got) > 0) {
				t.Fatalf("the client got %q, and %s is left", got, left)
			}
		}
	})
}

// A suppressed reply stays suppressed when its command is sent again.
func TestMutedRetry(t *testing.T) {
	c := startCluster(t, 2)
	c.dyingPrimary("n")
	x := c.dial(1, "alice")
	x.pipeline("CLIENT REPLY SKIP", "GET n", "INCR n")
	x.hears(":1")
}

func TestWatchOutlastsSelect(t *testing.T) {
	atBothServers(t, func(t *testing.T, dial func(string) *client) {
		x := dial("alice")
		x.pipeline("WATCH k", "SELECT 1", "SET k other", "SELECT 0", "MULTI", "GET k", "EXEC", "WATCH k", "SELECT 1", "GET k")
		x.hears("+OK", "+OK", "+OK", "+OK", "+OK", "+QUEUED", "[(nil)]", "+OK", "+OK", "other")
		dial("alice").want("+OK", "SET", "k", "changed")
		x.pipeline("MULTI", "DEL k", "EXEC", "GET k")
		x.hears("+OK", "+QUEUED", "(nil)", "other")
	})
}

func TestScriptCacheAtAnyServer(t *testing.T) {
	c := startCluster(t, 2)
	local, remote := c.dial(0, "default"), c.dial(1, "default")
	sum := fmt.Sprintf("%x", sha1.Sum([]byte("return(7)")))
	for _, flusher := range []*client{local, remote} {
		remote.want(":7", "EVAL", "return(7)", "0")
		remote.want("[:1]", "SCRIPT", "EXISTS", sum)
		remote.want(":7", "EVALSHA", sum, "0")
		flusher.want("+OK", "SCRIPT", "FLUSH")
		for _, x := range []*client{local, remote} {
			x.want("[:0]", "SCRIPT", "EXISTS", sum)
			x.want("-NOSCRIPT No matching script. Please use EVAL.", "EVALSHA", sum, "0")
		}
	}

	// Forwarded scripts displace none that was loaded.
	loaded := remote.do("SCRIPT", "LOAD", "return(8)")
	c.servers[1].FillScriptCache()
	remote.want(":9", "EVAL", "return(9)", "0")
	remote.want(":8", "EVALSHA", loaded, "0")
	remote.want("+OK", "SCRIPT", "FLUSH")

	// What SCRIPT EXISTS has confirmed runs although the primary has forgotten it.
	remote.want(":7", "EVAL", "return(7)", "0")
	c.first.server.ForgetScripts()
	remote.want("[:1]", "SCRIPT", "EXISTS", sum)
	remote.want(":7", "EVALSHA", sum, "0")
}

// CLIENT REPLY holds for the commands that it is meant for, wherever they run.
func TestMutedRepliesAtAnyServer(t *testing.T) {
	atBothServers(t, func(t *testing.T, dial func(string) *client) {
		x := dial("alice")
		x.pipeline("CLIENT REPLY SKIP", "INCR n", "CLIENT REPLY SKIP", "INCR n", "INCR n", "CLIENT REPLY OFF", "INCR n", "FLUSHALL", "INFO", "BLPOP jobs 0.001", "INCR n", "CLIENT REPLY ON", "INCR n")
		x.hears(":3", "+OK", ":2")
	})
}
