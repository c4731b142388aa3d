package resp_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

// connections returns how many connections the servers have made to each other.
func (c *cluster) connections() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.conns)
}

// cut closes all of them.
func (c *cluster) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		conn.Close()
	}
}

// startGateway starts a server that offers primary a link and forwards everything to it.
func startGateway(t *testing.T, primary *resp.Elsewhere) (addr string) {
	addr, _ = start(t, resp.Options{Open: func(context.Context, string, string, bool) (resp.Database, error) {
		return resp.Database{}, &resp.Elsewhere{Connect: primary.Connect, Server: "primary"}
	}})
	return addr
}

func TestSessionsShareOneLink(t *testing.T) {
	c := startCluster(t, 2)
	blocked, deaf := c.dial(1, "alice"), c.dial(1, "alice")
	blocked.send("BLPOP", "jobs", "0")
	value := strings.Repeat("x", 1<<20)
	deaf.want("+OK", "SET", "large", value)
	const unread = 16
	io.WriteString(deaf, strings.Repeat(encode("GET", "large"), unread))

	clients := make([]*client, 16)
	for i := range clients {
		clients[i] = c.dial(1, "alice")
		clients[i].want("+OK", "SELECT", fmt.Sprint(i%2))
	}
	for round := 1; round <= 20; round++ {
		for i, x := range clients {
			key := fmt.Sprint("n", i/2)
			io.WriteString(x, encode("INCRBY", key, fmt.Sprint(i))+encode("MGET", key, "none"))
		}
		for i, x := range clients {
			x.hears(fmt.Sprint(":", round*i), fmt.Sprintf("[%d (nil)]", round*i))
		}
	}
	c.dial(1, "guest").want("-NOPERM this user has no permissions for that", "SET", "k", "v")
	clients[0].want(":1", "RPUSH", "jobs", "one")
	blocked.hears("[jobs one]")
	for range unread {
		deaf.hears(value)
	}
	if n := c.connections(); n != 1 {
		t.Errorf("the gateway made %d connections", n)
	}
}

func TestOnlyAnUnusedLinkIsClosed(t *testing.T) {
	c := startCluster(t, 2)
	x, local := c.dial(1, "alice"), c.dial(0, "alice")
	x.want("+OK", "WATCH", "n")
	c.servers[1].Idle()
	x.runAll("MULTI\nINCR n")
	x.want("[:1]", "EXEC")
	x.Close()
	awaitCondition(t, "the session's end", func() bool {
		local.runAll("MULTI\nCLIENT LIST") // A transaction connects to no other server for the list.
		return strings.Count(local.do("EXEC"), "id=") == 1
	})
	c.servers[1].Idle()
	c.dial(1, "alice").want(":2", "INCR", "n")
	if n := c.connections(); n != 2 {
		t.Errorf("the gateway made %d connections", n)
	}
}

// Only the client whose write was under way notices that the link broke, and its write is not repeated.
func TestLinkBreaksDuringAWrite(t *testing.T) {
	c := startCluster(t, 0)
	ln, peer := c.listen()
	primary := startScarceOn(t, mediumtest.NewCluster(t, 3), ln)
	addr := startGateway(t, peer)
	writer, reader, idle, observer := dial(t, addr), dial(t, addr), dial(t, addr), dial(t, primary.addr)
	writer.want(":1", "INCR", "n")
	idle.want(":2", "INCR", "n")

	written, resume := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(resume) })
	defer release()
	pause := func() { close(written); <-resume }
	primary.pause.Store(&pause)
	writer.send("INCR", "n")
	<-written
	reader.send("GET", "n")
	awaitCondition(t, "the read", func() bool { return strings.Contains(observer.do("CLIENT", "LIST"), "cmd=get") })
	c.cut()
	release()
	writer.isClosed()
	reader.hears("3")
	idle.want(":4", "INCR", "n")
	c.cut()
	idle.want(":5", "INCR", "n")
}

func TestStreamsCountAsClientsOfThePrimary(t *testing.T) {
	ln, peer := startCluster(t, 0).listen()
	start(t, resp.Options{MaxClients: 1}, ln)
	addr := startGateway(t, peer)
	first := dial(t, addr)
	first.want(":1", "INCR", "n")
	dial(t, addr).want("-ERR max number of clients reached", "INCR", "n")
	first.want(":2", "INCR", "n")
}
