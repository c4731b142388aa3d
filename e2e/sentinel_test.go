package e2e_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// sentinelPorts is how many ports a server has for Redis: its own, and then those for databases.
const sentinelPorts = 6

// sentinelCluster has three servers that require TLS and a login, and alice's database "sessions".
// Each of its clients increments a key with its own name, and then prints CLIENT INFO, again and again.
type sentinelCluster struct {
	cluster
	ports   []int
	caFile  string
	tls     *tls.Config
	clients map[string]*syncBuffer
}

func newSentinelCluster(t *testing.T) *sentinelCluster {
	dir := tempDir(t)
	c := &sentinelCluster{cluster: cluster{t: t}, caFile: filepath.Join(dir, "ca.pem"), clients: map[string]*syncBuffer{}}
	for range 3 {
		port := freePorts(t, sentinelPorts)
		c.ports = append(c.ports, port)
		// The server does not take this spelling for loopback, and so requires TLS and a login.
		c.join("controller,node,gateway", "--redis", fmt.Sprint("LOCALHOST:", port), "--redis-advertise", "127.0.0.1",
			"--redis-ports", fmt.Sprint(port+1, "-", port+sentinelPorts-1))
	}
	first := c.all[0]
	c.healthy(first, 3)
	ca := first.atoll("certificate", "authority")
	if err := os.WriteFile(c.caFile, []byte(ca), 0o600); err != nil {
		t.Fatal(err)
	}
	c.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	c.tls.RootCAs.AppendCertsFromPEM([]byte(ca))
	if r := command(t, first.env, "secret\n", atollPath, "--server", first.socket(), "user", "add", "alice"); r.code != 0 {
		t.Fatal(r.err)
	}
	first.atoll("db", "create", "sessions", "--replicas", "3", "--owner", "alice")
	return c
}

// output registers a client, and returns where it prints.
func (c *sentinelCluster) output(name string) (out, log *syncBuffer) {
	out, log = new(syncBuffer), new(syncBuffer)
	c.clients[name] = out
	c.t.Cleanup(func() { c.t.Logf("errors of %s:\n%s", name, log.tail(10)) })
	return out, log
}

func (c *sentinelCluster) startProgram(name, interpreter, file string, env ...string) {
	cmd := exec.CommandContext(c.t.Context(), interpreter, filepath.Join("testdata", "sentinel", file), name, c.caFile)
	for _, port := range c.ports {
		cmd.Args = append(cmd.Args, strconv.Itoa(port))
	}
	cmd.Env, cmd.SysProcAttr = environ(tempDir(c.t), env...), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	cmd.Stdout, cmd.Stderr = c.output(name)
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = cmd.Wait() }) // The end of the test kills it.
}

func (c *sentinelCluster) startGoRedis() {
	o := &redis.FailoverOptions{MasterName: "sessions", Username: "alice", Password: "secret", SentinelUsername: "alice", SentinelPassword: "secret", TLSConfig: c.tls}
	for _, port := range c.ports {
		o.SentinelAddrs = append(o.SentinelAddrs, fmt.Sprint("127.0.0.1:", port))
	}
	client, ctx := redis.NewFailoverClient(o), c.t.Context()
	out, log := c.output("go-redis")
	var wg sync.WaitGroup
	c.t.Cleanup(wg.Wait)
	wg.Go(func() {
		defer client.Close()
		for retry.Sleep(ctx, 100*time.Millisecond) == nil {
			if err := client.Incr(ctx, "go-redis").Err(); err != nil {
				fmt.Fprintln(log, err)
			} else {
				fmt.Fprintln(out, client.Do(ctx, "CLIENT", "INFO").Val())
			}
		}
	})
}

var localPort = regexp.MustCompile(`laddr=127\.0\.0\.1:(\d+)\s`)

// after makes a change, waits until every client has written at the master, and returns that server's index.
func (c *sentinelCluster) after(what string, change func()) (master int) {
	change()
	begun, waiting := time.Now(), map[string]int{}
	for name, out := range c.clients {
		waiting[name] = len(out.String())
	}
	eventually(c.t, "all clients to reach the master after "+what, func() bool {
		if master = c.master(); master < 0 {
			return false
		}
		for name, from := range waiting {
			writes := 0
			for _, match := range localPort.FindAllStringSubmatch(c.clients[name].String()[from:], -1) {
				if port, _ := strconv.Atoi(match[1]); port > c.ports[master] && port < c.ports[master]+sentinelPorts {
					writes++
				}
			}
			if writes > 1 { // The first line may follow a write at another server.
				c.t.Logf("%s: %s writes at the master after %v", what, name, time.Since(begun).Round(100*time.Millisecond))
				delete(waiting, name)
			}
		}
		return len(waiting) == 0
	})
	return master
}

// master returns the index of the server that a running Sentinel names, or -1.
func (c *sentinelCluster) master() int {
	return c.masterBy(c.ports[slices.IndexFunc(c.all, func(s *server) bool { return s.cmd != nil })])
}

// electedMaster waits until all Sentinels name one server. That is no stand-in, because a slow master still names itself.
func (c *sentinelCluster) electedMaster() (master int) {
	eventually(c.t, "the Sentinels to agree", func() bool {
		master = c.masterBy(c.ports[0])
		return master >= 0 && !slices.ContainsFunc(c.ports[1:], func(port int) bool { return c.masterBy(port) != master })
	})
	return master
}

// masterBy is master for the Sentinel at a port.
func (c *sentinelCluster) masterBy(port int) int {
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: fmt.Sprint("127.0.0.1:", port), Username: "alice", Password: "secret", TLSConfig: c.tls})
	defer sentinel.Close()
	addr := sentinel.GetMasterAddrByName(c.t.Context(), "sessions").Val()
	if len(addr) != 2 {
		return -1
	}
	named, _ := strconv.Atoi(addr[1])
	return slices.IndexFunc(c.ports, func(own int) bool { return named > own && named < own+sentinelPorts })
}

// moveAndKill checks that the clients outlast moves and their master, and that all their writes are in the named database.
func (c *sentinelCluster) moveAndKill() {
	c.after("the start", func() {})
	master := c.electedMaster()
	for _, to := range []*server{c.all[(master+1)%3], c.all[master]} {
		c.after("a move", func() { // A successor that is slow to answer fails a move.
			eventually(c.t, "a move", func() bool { return c.all[0].try("move", "sessions", "--to", to.api()).code == 0 })
		})
		eventually(c.t, "the same master after a move", func() bool { return c.electedMaster() == master })
	}
	master = c.after("a crash", c.all[master].kill)

	o, err := redis.ParseURL(fmt.Sprint("rediss://alice@@sessions:secret@127.0.0.1:", c.ports[master]))
	if err != nil {
		c.t.Fatal(err)
	}
	o.TLSConfig, o.DialTimeout, o.ReadTimeout = c.tls, patience, patience
	plain := redis.NewClient(o)
	defer plain.Close()
	for name, out := range c.clients {
		acknowledged := strings.Count(out.String(), "laddr=")
		if n, err := plain.Get(c.t.Context(), name).Int(); err != nil || n < acknowledged {
			c.t.Errorf("the database has %d of %d writes of %s: %v", n, acknowledged, name, err)
		}
	}
	if list := c.all[master].atoll("db", "ls"); strings.Contains(list, "db0") {
		c.t.Errorf("a client has written to db0:\n%s", list)
	}
}

// go-redis and redis-py find a named database's master, with TLS and logins, and the next one after a crash.
func TestSentinelClients(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	if exec.Command("/usr/bin/python3", "-c", "import redis").Run() != nil {
		t.Skip("redis-py is not installed (Debian: python3-redis)")
	}
	c := newSentinelCluster(t)
	c.startGoRedis()
	c.startProgram("redis-py", "/usr/bin/python3", "redis_py.py", "PYTHONPATH="+os.Getenv("PYTHONPATH"))
	c.moveAndKill()
}

// So do the libraries of Node.js and Ruby.
func TestRedisApplicationsBySentinel(t *testing.T) {
	modules := os.Getenv("ATOLL_NODE_MODULES")
	if modules == "" {
		tiertest.Separate(t, "make suites-redis")
	}
	c := newSentinelCluster(t)
	for _, name := range []string{"ioredis", "ioredis-events", "node-redis"} {
		c.startProgram(name, "node", "node_clients.js", "NODE_PATH="+modules)
	}
	c.startProgram("sidekiq", "ruby", "ruby_clients.rb")
	if exec.Command("ruby", "-e", `require "redis-client"`).Run() == nil {
		c.startProgram("redis-client", "ruby", "ruby_clients.rb", "RUBYLIB="+os.Getenv("RUBYLIB"))
	} else {
		t.Log("redis-client is left out: Debian 12 lacks it, and it is not in RUBYLIB")
	}
	c.moveAndKill()
}
