package resp_test

import (
	"bufio"
	"context"
	"crypto/sha1"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// cluster is servers that know of each other. The first has all databases open.
type cluster struct {
	t       *testing.T
	tls     *tls.Config
	addrs   []string
	first   *shelf
	servers []*resp.Server
	// noLogin lets everyone in at the servers that join from now on.
	noLogin bool

	mu      sync.Mutex
	peers   map[string]*resp.Elsewhere
	changed chan struct{}
	conns   []net.Conn      // These are the connections between servers.
	next    *resp.Elsewhere // The next lookup returns this server as the primary.
	gate    chan struct{}   // If gate is set, connecting to the primary waits for it.
}

func startCluster(t *testing.T, servers int) *cluster {
	web := httptest.NewTLSServer(nil) // The test server supplies a certificate.
	web.Close()
	c := &cluster{t: t, peers: map[string]*resp.Elsewhere{}, changed: make(chan struct{})}
	c.tls = &tls.Config{Certificates: web.TLS.Certificates, SessionTicketsDisabled: true}
	for range servers {
		c.join()
	}
	return c
}

func (c *cluster) listen() (net.Listener, *resp.Elsewhere) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		c.t.Fatal(err)
	}
	return tls.NewListener(ln, c.tls), &resp.Elsewhere{Connect: func(ctx context.Context) (net.Conn, error) {
		d := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} //nolint:gosec // This test is not about TLS.
		conn, err := d.DialContext(ctx, "tcp", ln.Addr().String())
		if err == nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.conns = append(c.conns, conn)
		}
		return conn, err
	}}
}

// join starts one more server. Any password logs in.
func (c *cluster) join() {
	name := fmt.Sprint(len(c.addrs))
	o := resp.Options{
		Login: func(_ context.Context, user, _ string) (resp.User, error) {
			return resp.User{Name: user, Admin: user == "default"}, nil
		},
		Peers: func() (map[string]*resp.Elsewhere, <-chan struct{}) {
			c.mu.Lock()
			defer c.mu.Unlock()
			peers := maps.Clone(c.peers)
			delete(peers, name)
			return peers, c.changed
		},
	}
	if c.noLogin {
		o.Login = nil
	}
	if name != "0" {
		o.Open = func(context.Context, string, string, bool) (resp.Database, error) {
			return resp.Database{}, c.primary()
		}
	}
	ln, peer := c.listen()
	addr, s := start(c.t, o, ln)
	if c.servers = append(c.servers, s.server); name == "0" {
		c.first = s
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addrs, c.peers[name] = append(c.addrs, addr), peer
	close(c.changed)
	c.changed = make(chan struct{})
}

// primary returns the result of a lookup. Sessions share a link, unless the test intercepts the next connection.
func (c *cluster) primary() *resp.Elsewhere {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.next != nil || c.gate != nil {
		return &resp.Elsewhere{Connect: c.connectPrimary}
	}
	return &resp.Elsewhere{Connect: c.peers["0"].Connect, Server: "0"}
}

func (c *cluster) connectPrimary(ctx context.Context) (net.Conn, error) {
	c.mu.Lock()
	primary, gate := c.peers["0"], c.gate
	if c.next != nil {
		primary, c.next = c.next, nil
	}
	c.mu.Unlock()
	if gate != nil {
		gate <- struct{}{}
		<-gate
	}
	return primary.Connect(ctx)
}

// dyingPrimary is the primary of the next session. It ends that without an answer when the last
// word of a request has come.
func (c *cluster) dyingPrimary(last string) {
	ln, peer := c.listen()
	var wg sync.WaitGroup
	wg.Go(func() {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		for lines := bufio.NewScanner(conn); lines.Scan() && lines.Text() != last; {
		}
	})
	c.t.Cleanup(func() { ln.Close(); wg.Wait() })
	c.mu.Lock()
	defer c.mu.Unlock()
	c.next = peer
}

func (c *cluster) dial(server int, user string) *client {
	x := dial(c.t, c.addrs[server])
	x.want("+OK", "AUTH", user, "any")
	return x
}

// hears fails the test unless these are the next replies.
func (c *client) hears(replies ...string) {
	c.t.Helper()
	for _, want := range replies {
		if have := c.reply(false); have != want {
			c.t.Fatalf("got %.80s, want %.80s", have, want)
		}
	}
}

// isClosed fails the test unless the connection ends without a further reply.
func (c *client) isClosed() {
	c.t.Helper()
	c.SetReadDeadline(time.Now().Add(2 * time.Minute))
	if rest, err := io.ReadAll(c.r); len(rest) > 0 || err != nil && !strings.Contains(err.Error(), "reset") {
		c.t.Errorf("instead of the end came %q, %v", rest, err)
	}
}

func (c *client) until(reply string, args ...string) {
	c.t.Helper()
	limited{t: c.t.(*testing.T)}.until(fmt.Sprint(args, " gives ", reply), func() bool { return c.do(args...) == reply })
}

// A subscriber gets each message once and is counted, whichever server it and the publisher use.
func TestMessagesCrossServers(t *testing.T) {
	c := startCluster(t, 3)
	var subscribers []*client
	for _, server := range []int{0, 1, 1, 2} {
		s := c.dial(server, "alice")
		s.want("[subscribe news :1]", "SUBSCRIBE", "news")
		subscribers = append(subscribers, s)
	}
	both, shard, bob := subscribers[1], c.dial(2, "alice"), c.dial(1, "bob")
	both.want("[psubscribe n* :2]", "PSUBSCRIBE", "n*")
	shard.want("[ssubscribe news :1]", "SSUBSCRIBE", "news")
	bob.want("[subscribe news :1]", "SUBSCRIBE", "news")
	for server := range 3 {
		p, text := c.dial(server, "alice"), fmt.Sprint("from\r\n", server)
		p.want(":5", "PUBLISH", "news", text)
		for _, s := range subscribers {
			s.hears("[message news " + text + "]")
		}
		both.hears("[pmessage n* news " + text + "]")
		p.want(":1", "SPUBLISH", "news", text)
		shard.hears("[smessage news " + text + "]")
		p.want("[news :4 other :0]", "PUBSUB", "NUMSUB", "news", "other")
		p.want("[news :1]", "PUBSUB", "SHARDNUMSUB", "news")
		p.want("[news]", "PUBSUB", "CHANNELS")
		p.want(":1", "PUBSUB", "NUMPAT")
		if reply := p.do("PUBSUB", "atoll-setting", "notify-keyspace-events", "9", "KEA"); !strings.HasPrefix(reply, "-ERR unknown subcommand") {
			t.Errorf("a client has used a link's command: %s", reply)
		}
	}
	c.dial(2, "bob").want(":1", "PUBLISH", "news", "for bob")
	bob.hears("[message news for bob]")

	p := c.dial(0, "alice")
	both.want("[unsubscribe news :1]", "UNSUBSCRIBE", "news")
	p.want("[news :3]", "PUBSUB", "NUMSUB", "news")
	both.want("[punsubscribe n* :0]", "PUNSUBSCRIBE")
	shard.want("[sunsubscribe news :0]", "SUNSUBSCRIBE")
	p.want(":0", "PUBSUB", "NUMPAT")
	p.want(":0", "SPUBLISH", "news", "nobody")
	p.want(":1", "CLIENT", "KILL", "TYPE", "pubsub") // Links do not count as clients.
	subscribers[2].Close()
	p.until("[news :1]", "PUBSUB", "NUMSUB", "news")

	c.join()
	c.dial(3, "alice").until(":1", "PUBLISH", "news", "late")
	subscribers[3].hears("[message news late]")
}

// Plain messages, and those of scripts and transactions, keep their order.
func TestMessagesKeepTheirOrder(t *testing.T) {
	c := startCluster(t, 3)
	s, p := c.dial(2, "alice"), c.dial(1, "alice")
	s.want("[subscribe n :1]", "SUBSCRIBE", "n")
	p.want("+OK", "SET", "k", "v")
	var requests strings.Builder
	for i := 0; i < 150; i += 3 {
		requests.WriteString(encode("EVAL", "return redis.call('publish', 'n', ARGV[1])", "0", fmt.Sprint(i)) + encode("PUBLISH", "n", fmt.Sprint(i+1)) +
			encode("MULTI") + encode("INCR", "count") + encode("PUBLISH", "n", fmt.Sprint(i+2)) + encode("EXEC"))
	}
	if _, err := io.WriteString(p, requests.String()); err != nil {
		t.Fatal(err)
	}
	for i := range 150 {
		s.hears(fmt.Sprintf("[message n %d]", i))
	}
}

// The setting of keyspace events is the cluster's, and the events reach every server.
func TestKeyspaceEventsCrossServers(t *testing.T) {
	c := startCluster(t, 3)
	s, w := c.dial(2, "alice"), c.dial(1, "alice")
	c.dial(1, "default").want("+OK", "CONFIG", "SET", "notify-keyspace-events", "KEA")
	s.want("[psubscribe __key*@0__:* :1]", "PSUBSCRIBE", "__key*@0__:*")
	w.want("+OK", "SET", "k", "v")
	s.hears("[pmessage __key*@0__:* __keyspace@0__:k set]", "[pmessage __key*@0__:* __keyevent@0__:set k]")
	c.join()
	c.dial(3, "default").until("[notify-keyspace-events AKE]", "CONFIG", "GET", "notify-keyspace-events")
	c.dial(2, "default").want("+OK", "CONFIG", "SET", "notify-keyspace-events", "")
	w.want(":1", "DEL", "k")
	w.want(":1", "PUBLISH", "__keyspace@0__:end", "x")
	s.hears("[pmessage __key*@0__:* __keyspace@0__:end x]")
}

// Settings that change what commands do reach the primary, whichever server takes them.
func TestSettingsCrossServers(t *testing.T) {
	c := startCluster(t, 2)
	local, remote := c.dial(0, "default"), c.dial(1, "default")
	remote.want("+OK", "CONFIG", "SET", "lua-time-limit", "1", "stream-node-max-entries", "1", "hz", "20")
	local.want("+OK", "CONFIG", "SET", "proto-max-bulk-len", "2mb")
	remote.want("[hz 20 proto-max-bulk-len 2mb]", "CONFIG", "GET", "hz", "proto-max-bulk-len")
	local.want("[hz 10 lua-time-limit 1]", "CONFIG", "GET", "hz", "lua-time-limit")
	remote.runAll("XADD s 1 f v\nXADD s 2 f v")
	remote.want(":1", "XTRIM", "s", "MAXLEN", "~", "1")
	if reply := remote.do("EVAL", "while true do end", "0"); !strings.Contains(reply, "(1 ms)") {
		t.Errorf("the script ended with %s", reply)
	}
}

// A subscriber that may have missed messages of a running server is disconnected.
func TestBrokenLink(t *testing.T) {
	c := startCluster(t, 2)
	s, idle := c.dial(1, "alice"), c.dial(1, "alice")
	s.want("[subscribe news :1]", "SUBSCRIBE", "news")
	c.mu.Lock()
	c.conns[0].Close()
	c.mu.Unlock()
	s.isClosed()
	idle.want("[subscribe news :1]", "SUBSCRIBE", "news")
	c.dial(0, "alice").want(":1", "PUBLISH", "news", "again")
	idle.hears("[message news again]")
}

// A transaction gives the same replies through another server as at the primary.
func TestTransactionsAtAnyServer(t *testing.T) {
	c := startCluster(t, 2)
	for server := range 2 {
		x := c.dial(server, "alice")
		exec := func(reply string, commands ...string) {
			t.Helper()
			x.want("+OK", "MULTI")
			for _, command := range commands {
				x.want("+QUEUED", strings.Fields(command)...)
			}
			if _, err := io.WriteString(x, encode("EXEC")+encode("EXISTS", "none")); err != nil {
				t.Fatal(err)
			}
			x.hears(reply, ":0")
		}
		x.want("+OK", "FLUSHALL")
		sum := x.do("SCRIPT", "LOAD", fmt.Sprint("return 7 -- ", server))
		exec("[+OK :0 +PONG +OK hi :7 1]", "SET a 1", "PUBLISH c x", "PING", "SELECT 0", "ECHO hi", "EVALSHA "+sum+" 0", "GET a")
		exec("[+OK me :2]", "CLIENT SETNAME me", "CLIENT GETNAME", "INCR a")
		exec("[+PONG]", "PING")
		exec("[2 +OK +OK]", "GET a", "SELECT 1", "SET a other")
		x.want("other", "GET", "a")
		x.want("+OK", "WATCH", "a")
		writer := c.dial(0, "alice")
		writer.want("+OK", "SELECT", "1")
		writer.want("+OK", "SET", "a", "changed")
		exec("(nil)", "CLIENT SETNAME not", "SELECT 0", "DEL a")
		x.want("me", "CLIENT", "GETNAME")
		x.want("changed", "GET", "a")

		script := fmt.Sprint("return(", server, ")")
		sum = fmt.Sprintf("%x", sha1.Sum([]byte(script)))
		exec(fmt.Sprintf("[%s :%d]", sum, server), "SCRIPT LOAD "+script, "EVALSHA "+sum+" 0")
		x.send("CLIENT", "REPLY", "SKIP")
		x.send("SET", "b", "1")
		exec("[:2]", "INCR b")

		x = c.dial(server, "alice") // This client has no session at the primary yet.
		exec("[+OK :3]", "SELECT 1", "INCR b")
		x.want(":2", "DEL", "a", "b")
	}
}

// When the primary dies, reads and waiting commands go to the next. A write is never sent again.
func TestPrimaryDies(t *testing.T) {
	c := startCluster(t, 2)
	local := c.dial(0, "alice")
	local.want("+OK", "SET", "n", "1")
	c.dyingPrimary("n")
	c.dial(1, "alice").want("1", "GET", "n")

	c.dyingPrimary("0")
	worker := c.dial(1, "alice")
	worker.send("BLPOP", "jobs", "0")
	local.want(":1", "RPUSH", "jobs", "one")
	worker.hears("[jobs one]")

	for _, command := range [][]string{{"INCR", "n"}, {"EVAL", "return redis.call('incr', KEYS[1])", "1", "n"},
		{"EVAL_RO", "return redis.call('publish', ARGV[1], 1)", "0", "n"}, {"XREADGROUP", "GROUP", "block", "me", "STREAMS", "n", ">"}} {
		c.dyingPrimary("n")
		writer := c.dial(1, "alice")
		writer.send(command...)
		writer.isClosed()
	}
	c.dyingPrimary("EXEC")
	writer := c.dial(1, "alice")
	writer.want("+OK", "MULTI")
	writer.want("+QUEUED", "INCR", "n")
	writer.send("EXEC")
	writer.isClosed()
	local.want("1", "GET", "n")
}

// A client that leaves while its server looks for the primary takes no element.
func TestDisconnectedClientPopsNothing(t *testing.T) {
	c := startCluster(t, 2)
	local, gone, other := c.dial(0, "alice"), c.dial(1, "alice"), c.dial(1, "alice")
	gate := make(chan struct{})
	c.mu.Lock()
	c.gate = gate
	c.mu.Unlock()
	gone.send("BLPOP", "jobs", "0")
	<-gate
	if err := gone.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	other.want("+PONG", "PING") // The server has seen the end, which came before.
	local.want(":1", "RPUSH", "jobs", "one")
	gate <- struct{}{}
	gone.isClosed()
	local.want(":1", "LLEN", "jobs")
}

// A script's text goes to the primary once, however often a transaction calls it.
func TestRepeatedScriptIsSentOnce(t *testing.T) {
	x := startCluster(t, 2).dial(1, "alice")
	sum := x.do("SCRIPT", "LOAD", "return 1 --"+strings.Repeat("x", 1<<20))
	const calls = 300 // The copies would exceed the size limit of a transaction.
	x.want("+OK", "MULTI")
	for range calls {
		x.want("+QUEUED", "EVALSHA", sum, "0")
	}
	x.want("["+strings.TrimSpace(strings.Repeat(":1 ", calls))+"]", "EXEC")
}
