package redis_test

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// unusedPorts returns a value for --redis-ports.
func unusedPorts(t *testing.T, count int) string {
	first, err := hosttest.Ports(count)
	clienttest.NoError(t, err)
	return fmt.Sprint(first, "-", first+count-1)
}

func sentinelConfig(t *testing.T, ports string, flags ...string) *server.Config {
	cfg := testConfig(t, testDir(t), append(flags, "--redis-ports", ports)...)
	cfg.Redis = "127.0.0.1:0"
	return cfg
}

func createNamed(t *testing.T, s *server.Server, name, owner string) {
	t.Helper()
	clienttest.Succeeds(t)(s.Control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: name, Kind: "db", Owner: owner}))
}

// flatReply reads one reply, and joins its elements by spaces.
func (c *redisClient) flatReply() string {
	c.T.Helper()
	c.SetDeadline(time.Now().Add(patience))
	line, err := c.Reader.ReadString('\n')
	clienttest.NoError(c.T, err)
	n, _ := strconv.Atoi(strings.TrimSpace(line[1:]))
	switch {
	case line[0] == '$' && n >= 0:
		text := make([]byte, n+2)
		clienttest.Succeeds(c.T)(io.ReadFull(c.Reader, text))
		return string(text[:n])
	case line[0] == '*' && n > 0:
		elements := make([]string, n)
		for i := range elements {
			elements[i] = c.flatReply()
		}
		return strings.Join(elements, " ")
	}
	return strings.TrimSpace(line)
}

// flat sends a command, and again while the Sentinel is too slow to answer it.
func (c *redisClient) flat(command string) (reply string) {
	c.T.Helper()
	eventually(c.T, "an answer to "+command, func() bool {
		c.SetDeadline(time.Now().Add(patience))
		fmt.Fprint(c, command, "\r\n")
		reply = c.flatReply()
		return !strings.HasPrefix(reply, "-LOADING")
	})
	return reply
}

func (c *redisClient) wantFlat(want, command string) {
	c.T.Helper()
	if got := c.flat(command); got != want {
		c.T.Errorf("%s: %q, want %q", command, got, want)
	}
}

// master returns "HOST PORT".
func (c *redisClient) master(name string) string {
	c.T.Helper()
	return c.flat("SENTINEL get-master-addr-by-name " + name)
}

func dialMaster(t *testing.T, master string) *redisClient {
	t.Helper()
	var conn net.Conn
	eventually(t, "a listener at "+master, func() bool {
		conn, _ = virtualtest.Dial("tcp", strings.Replace(master, " ", ":", 1))
		return conn != nil
	})
	return &redisClient{clienttest.NewRedis(t, conn)}
}

// A port keeps its name through a rename and a restart, while other ports are free.
func TestSentinelPortKeepsItsName(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testSentinelPortKeepsItsName)
}

func testSentinelPortKeepsItsName(t *testing.T) {
	cfg := sentinelConfig(t, unusedPorts(t, 2), "--disk", testDir(t))
	s := start(t, cfg, server.Options{})
	createNamed(t, s, "old", "")
	old := dialRedis(t, s).master("old")
	dialMaster(t, old).want("+OK", "SET k first")
	mustStop(t, s)

	s = start(t, cfg, server.Options{})
	clienttest.Succeeds(t)(s.Control().Names.Rename(t.Context(), &atollv1.RenameRequest{From: "old", To: "new"}))
	stale, c := dialMaster(t, old), dialRedis(t, s)
	c.wantFlat("*-1", "SENTINEL get-master-addr-by-name old")
	dialMaster(t, c.master("new")).want("first", "GET k")
	stale.want("-ERR no such database", "SET k lost")
	c.want("$-1", "GET k")
	createNamed(t, s, "old", "")
	if reply := c.master("db0"); !strings.Contains(reply, "widen --redis-ports") {
		t.Errorf("a third name for two ports: %s", reply)
	}
	if reply := c.flat("SENTINEL masters"); !strings.HasPrefix(reply, "name new ip") {
		t.Errorf("the masters that have ports: %s", reply)
	}
	c.wantFlat(old, "SENTINEL get-master-addr-by-name old")
	stale.want("$-1", "GET k")
}

// A name takes the port of a removed database only once that was freed. A connection keeps the name that it came for.
func TestSentinelReusesPorts(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testSentinelReusesPorts)
}

func testSentinelReusesPorts(t *testing.T) {
	s := start(t, sentinelConfig(t, unusedPorts(t, 3), "--disk", testDir(t)), server.Options{})
	c, addr := dialRedis(t, s), map[string]string{}
	for _, name := range []string{"kept", "a", "b"} {
		createNamed(t, s, name, "")
		addr[name] = c.master(name)
	}
	stale := dialMaster(t, addr["a"])
	stale.want("+PONG", "PING")
	for _, name := range []string{"b", "a"} {
		clienttest.Succeeds(t)(s.Control().Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: name}))
	}
	createNamed(t, s, "new", "")
	if reply := c.master("new"); !strings.HasSuffix(reply, "SENTINEL REMOVE a") {
		t.Errorf("while a's clients may run, new is at %s", reply)
	}
	dialMaster(t, addr["a"]).want("-ERR no such database", "SET k lost")
	if reply := c.flat("SENTINEL REMOVE kept"); !strings.Contains(reply, "still exists") {
		t.Errorf("free the port of a database: %s", reply)
	}
	clienttest.Succeeds(t)(s.Control().Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: "alice", Password: "secret"}))
	alice := dialRedis(t, s)
	alice.wantFlat("+OK", "AUTH alice secret")
	alice.wantFlat("-ERR No such master with that name", "SENTINEL REMOVE a")
	c.wantFlat("+OK", "SENTINEL REMOVE a")
	c.wantFlat(addr["a"], "SENTINEL get-master-addr-by-name new")
	dialMaster(t, addr["a"]).want("+OK", "SET k new")
	stale.want("-ERR no such database", "GET k")

	// Another server gives b's port away, while this one still listens there.
	cat := s.Env().Catalog
	ports, err := cat.RedisPorts(t.Context())
	clienttest.NoError(t, err)
	for _, old := range ports {
		if old.Name == "b" {
			clienttest.NoError(t, cat.ReleaseRedisPort(t.Context(), old))
		}
		now, err := cat.ReserveRedisPort(t.Context(), catalog.RedisPort{Port: old.Port, Name: "other"})
		if err != nil || (now.Name == "other") != (old.Name == "b") {
			t.Errorf("the port of %s is now that of %s: %v", old.Name, now.Name, err)
		}
	}
	createNamed(t, s, "other", "")
	createNamed(t, s, "b", "")
	if reply := c.master("b"); !strings.Contains(reply, "widen --redis-ports") {
		t.Errorf("b is at %s", reply)
	}
	c.wantFlat(addr["b"], "SENTINEL get-master-addr-by-name other")
}

// Two servers of one machine share a range of ports, and a third is no Sentinel.
func TestSentinel(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testSentinel)
}

func testSentinel(t *testing.T) {
	ports := unusedPorts(t, 15)
	first := start(t, sentinelConfig(t, ports, "--disk", testDir(t)), server.Options{})
	second := start(t, sentinelConfig(t, ports, clienttest.GatewayFlags(t, first)...), server.Options{})
	for _, name := range []string{"alice", "bob"} {
		clienttest.Succeeds(t)(first.Control().Users.CreateUser(t.Context(), &atollv1.CreateUserRequest{Name: name, Password: name[:1]}))
	}
	createNamed(t, first, "jobs", "alice")
	for asked, other := range map[*server.Server]*server.Server{first: second, second: first} {
		c := dialRedis(t, asked)
		eventually(t, "the other Sentinel", func() bool { return strings.HasPrefix(c.flat("SENTINEL sentinels jobs"), "name "+other.RedisAddr()) })
	}
	t.Run("closed database", func(t *testing.T) {
		eventually(t, "the database to close", func() bool { return clienttest.CloseUnused(t, first, clienttest.MediumID(t, first, "jobs")) })
		a, b := dialRedis(t, first), dialRedis(t, second)
		eventually(t, "the Sentinels to agree", func() bool { return a.master("jobs") == b.master("jobs") })
	})
	t.Run("permissions", func(t *testing.T) { sentinelPermissions(t, first) })
	t.Run("bound connections", func(t *testing.T) {
		dialRedis(t, first).want("+OK", "SET k numbered")
		for _, s := range []*server.Server{first, second} { // One of them forwards.
			c := dialRedis(t, s)
			c.want("+OK", "AUTH default@@jobs anything")
			staysInJobs(c)
		}
		staysInJobs(dialMaster(t, dialRedis(t, first).master("jobs")))
		dialRedis(t, first).want("numbered", "GET k")
	})
	t.Run("move", func(t *testing.T) { sentinelMove(t, first, second) })
	t.Run("primary without Redis", func(t *testing.T) {
		moveTo(t, first, "jobs", servertest.Join(t, first, "--redis", "none"))
		dialMaster(t, dialRedis(t, second).master("jobs")).want("named", "GET k")
	})
}

func sentinelPermissions(t *testing.T, s *server.Server) {
	alice, bob := dialRedis(t, s), dialRedis(t, s)
	alice.want("+OK", "AUTH alice a")
	bob.want("+OK", "AUTH bob b")
	bob.want("+OK", "SET k his")
	if hers, his := alice.flat("SENTINEL masters"), bob.flat("SENTINEL masters"); !strings.Contains(hers, "name jobs ") || strings.Contains(hers, "bob") ||
		!strings.HasPrefix(his, "name db0 ") || !strings.Contains(his, " name mymaster ") || strings.Count(his, "name ") != 2 {
		t.Errorf("alice sees %s\nbob sees %s", hers, his)
	}
	alice.wantFlat("*0", "SENTINEL slaves jobs")
	for _, name := range []string{"jobs", "missing", "db0@1", "0", "bob", "a//b"} {
		bob.wantFlat("*-1", "SENTINEL get-master-addr-by-name "+name)
		for _, sub := range []string{"master", "sentinels", "replicas"} {
			bob.wantFlat("-ERR No such master with that name", "SENTINEL "+sub+" "+name)
		}
	}
	bob.want("-ERR unknown subcommand or wrong number of arguments for 'atoll-ports'. Try SENTINEL HELP.", "SENTINEL atoll-ports jobs")

	const denied, noLogin = "-NOPERM this user has no permissions for that", "-NOAUTH Authentication required."
	c := dialMaster(t, alice.master("jobs"))
	c.want("-ERR the login names another database than this port serves", "AUTH alice@@db1 a")
	c.want(noLogin, "SENTINEL masters")
	c.want("+OK", "AUTH bob b")
	c.want(denied, "GET k")
	c = dialRedis(t, s)
	c.want(`-ERR the login names the invalid database ""`, "AUTH alice@@ a")
	c.want(noLogin, "SET k v")
	c.want("+OK", "AUTH bob@@jobs b")
	c.want(denied, "GET k")
	c.want("+OK", "AUTH bob@@db3 b")
	c.want("+OK", "SELECT 3")
}

func staysInJobs(c *redisClient) {
	const outOfRange = "-ERR DB index is out of range"
	c.want("+OK", "FLUSHALL")
	c.want("+OK", "SELECT 0")
	c.want("+OK", "SET k named NX")
	for _, command := range []string{"SELECT 1", "SELECT db0", "MOVE k 0", "COPY k l DB 1", "SWAPDB 0 1"} {
		c.want(outOfRange, command)
	}
	c.want(":1", "COPY k l DB 0 REPLACE")
	c.want("+RESET", "RESET")
	c.want("named", "GET l")
	c.want("+OK", "MULTI")
	for _, command := range []string{"SELECT 0", "SELECT 1", "GET k"} {
		c.want("+QUEUED", command)
	}
	c.wantFlat("+OK "+outOfRange+" named", "EXEC")
	c.wantFlat("master :0 *0", "ROLE")
}

// sentinelMove checks that a move changes neither the master nor its connections, and causes no event.
func sentinelMove(t *testing.T, first, second *server.Server) {
	events := subscribeToSwitches(t, first)
	master := dialRedis(t, first).master("jobs")
	client, inMulti := dialMaster(t, master), dialMaster(t, master)
	inMulti.want("+OK", "MULTI")
	for _, to := range []*server.Server{first, second, first} {
		moveTo(t, first, "jobs", to)
		dialRedis(t, to).wantFlat(master, "SENTINEL get-master-addr-by-name jobs")
		client.want("named", "GET k")
	}
	inMulti.want("+QUEUED", "GET k")
	inMulti.wantFlat("named", "EXEC")
	events.wantFlat("pong ", "PING")
}

// The commands are those of StackExchange.Redis, which tells Sentinels from masters by the mode in HELLO and INFO.
func TestSentinelPortForStackExchange(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testSentinelPortForStackExchange)
}

func testSentinelPortForStackExchange(t *testing.T) {
	port, _, _ := strings.Cut(unusedPorts(t, 1), "-")
	s := start(t, sentinelConfig(t, unusedPorts(t, 2), "--disk", testDir(t), "--redis-sentinel-port", port), server.Options{})
	start(t, sentinelConfig(t, unusedPorts(t, 2), clienttest.GatewayFlags(t, s)...), server.Options{})
	plain := dialRedis(t, s)
	eventually(t, "the other Sentinel", func() bool { return plain.flat("SENTINEL sentinels mymaster") != "*0" })
	handshake := func(c *redisClient, mode string) {
		t.Helper()
		for _, step := range [][2]string{
			{"HELLO 2", "mode " + mode}, {"SENTINEL MASTERS", "name mymaster"}, {"INFO replication", "role:master"},
			{"INFO server", "redis_mode:" + mode}, {"PING", "+PONG"},
		} {
			if reply := c.flat(step[0]); !strings.Contains(reply, step[1]) {
				t.Errorf("%s: %q lacks %q", step[0], reply, step[1])
			}
		}
	}
	sentinel := dialMaster(t, "127.0.0.1 "+port)
	handshake(sentinel, "sentinel")
	master := dialMaster(t, sentinel.master("mymaster"))
	sentinel.wantFlat("*0", "SENTINEL REPLICAS mymaster")
	sentinel.wantFlat("*0", "SENTINEL SENTINELS mymaster")
	sentinel.wantFlat("subscribe +switch-master :1", "SUBSCRIBE +switch-master")
	handshake(master, "standalone")
	master.wantFlat("databases 16", "CONFIG GET databases")
	master.wantFlat("$-1", "GET __Booksleeve_TieBreak")
	master.wantFlat("master :0 *0", "ROLE")
	handshake(plain, "standalone")
}
