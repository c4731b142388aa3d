package resp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/db"
)

// A Sentinel client asks for the address of a master, connects to it, and never repeats the name.
// So each name has a port of its own (ServeMaster), which binds its connections (bound.go).

const (
	// lookupTimeout bounds a call of a Topology.
	lookupTimeout = 5 * time.Second
	// sentinelPorts is the subcommand by which another server calls Topology.Ports. Its arguments are
	// the names, and its reply is a simple string of their ports, electedWord, and each Port.Elected, separated
	// by spaces.
	sentinelPorts = "atoll-ports"
	electedWord   = "elected"
)

// Master says where the clients of a database should connect.
type Master struct {
	Name string
	// Database is the name whose port Addr has. It differs from Name for an alias.
	Database string
	Addr     string // Addr is the host and port that serve this name.
	Epoch    atoll.Epoch
	// Server is the process ID of the server at Addr.
	Server string
	// Absent is that of the elected server, if Addr stands in for one that still has its lease. A stand-in is not announced,
	// because clients may be reconnecting, and ioredis gives up permanently if an event interrupts that.
	Absent string
}

// Port is a server's answer for one name.
type Port struct {
	Number int // Number is 0 after a failure.
	// Elected is the process ID of the master's server, or the zero ID. It may be empty after a failure.
	Elected string
}

// Topology tells a Sentinel about the cluster. Its methods are called concurrently. It treats a
// database that the user may not use as missing.
type Topology interface {
	// Master locates one database, or returns ErrNotExist.
	Master(ctx context.Context, user, name string) (Master, error)
	// Masters locates all databases that can get a port.
	Masters(ctx context.Context, user string) ([]Master, error)
	// Monitored locates the databases that have a port already.
	Monitored(ctx context.Context, user string) ([]Master, error)
	// Ports has this server serve some names, and become the master of those that have none.
	Ports(ctx context.Context, user string, names []string) []Port
	// Remove frees the ports of a database that is gone. It returns ErrNotExist if the user may free none.
	Remove(ctx context.Context, user, name string) error
	// Sentinels returns the addresses of the other servers. It does not wait.
	Sentinels() []string
	// Watch calls changed whenever a master may have changed, until ctx ends.
	Watch(ctx context.Context, changed func())
}

// IsMasterName reports whether a name can be a master's: SELECT takes it literally, and it is no version.
func IsMasterName(name string) bool {
	meant, ok := selected([]byte(name))
	return ok && meant == name && !isVersion(name)
}

// ServeMaster is Serve for the port of one database name.
func (s *Server) ServeMaster(ln net.Listener, name string) error {
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	s.masterPorts.Store(port, name)
	return s.Serve(ln)
}

// ServeSentinel is Serve for a port at which the server calls itself a Sentinel. StackExchange.Redis accepts no other
// Sentinel, and uses no database at such a port.
func (s *Server) ServeSentinel(ln net.Listener) error {
	_, port, _ := net.SplitHostPort(ln.Addr().String())
	s.sentinelPort.Store(port)
	return s.Serve(ln)
}

// atSentinelPort reports whether the client came to the port of ServeSentinel.
func (c *conn) atSentinelPort() bool {
	_, port, _ := net.SplitHostPort(c.at)
	return !c.relayed && c.l.s.sentinelPort.Load() == port
}

// mode returns what INFO and HELLO call the server.
func (c *conn) mode() string {
	if c.atSentinelPort() {
		return "sentinel"
	}
	return "standalone"
}

// bindToPort binds a new client to the database whose port it came to, if any.
func (c *conn) bindToPort() {
	_, port, _ := net.SplitHostPort(c.at)
	if name, ok := c.l.s.masterPorts.Load(port); ok {
		c.master = name.(string)
		c.bound, c.dbName = c.master, c.master
	}
}

func (c *conn) sentinel(_ *db.Tx, a [][]byte) {
	topology := c.l.s.o.Topology
	switch sub := a[1]; {
	case is(sub, "help"):
		c.help("SENTINEL", "GET-MASTER-ADDR-BY-NAME <database>", "MASTER <database>", "MASTERS", "REMOVE <database>", "REPLICAS <database>", "SENTINELS <database>")
	case topology == nil:
		c.fail("ERR this server is no Sentinel, because its setting redis-ports is none")
	case is(sub, sentinelPorts) && c.relayed:
		c.answerPorts(a[2:])
	case is(sub, "masters") && len(a) == 2:
		c.lookUp(topology.Masters, func(masters []Master) {
			c.array(len(masters))
			for _, m := range masters {
				c.describeMaster(m)
			}
		})
	case is(sub, "get-master-addr-by-name") && len(a) == 3:
		c.withMaster(a[2], c.nullArray, func(m Master) {
			c.told = &m
			host, port := c.reachable(m.Addr)
			c.list([][]byte{[]byte(host), []byte(port)})
		})
	case is(sub, "master") && len(a) == 3:
		c.withMaster(a[2], c.noSuchMaster, c.describeMaster)
	case is(sub, "sentinels") && len(a) == 3:
		c.withMaster(a[2], c.noSuchMaster, func(Master) { c.describeSentinels() })
	case (is(sub, "replicas") || is(sub, "slaves")) && len(a) == 3: // Only a primary answers reads.
		c.withMaster(a[2], c.noSuchMaster, func(Master) { c.array(0) })
	case is(sub, "remove") && len(a) == 3:
		c.removeMaster(string(a[2]))
	case is(sub, "failover"):
		c.fail("ERR SENTINEL FAILOVER is not supported by Atoll; 'atoll move' changes a database's primary")
	default:
		c.subcommand(a)
	}
}

func (c *conn) noSuchMaster() { c.fail("ERR No such master with that name") }

func (c *conn) removeMaster(name string) {
	s, user := c.l.s, c.user
	c.leaveFor(func() func() {
		ctx, cancel := context.WithTimeout(s.running, lookupTimeout)
		defer cancel()
		err := s.o.Topology.Remove(ctx, user, name)
		return func() {
			switch {
			case err == nil:
				c.ok()
			case errors.Is(err, atoll.ErrNotExist):
				c.noSuchMaster()
			default:
				c.fail("ERR " + err.Error())
			}
		}
	})
}

// lookup asks a Topology for some of a user's masters.
type lookup func(ctx context.Context, user string) ([]Master, error)

// byName returns a lookup that finds one master or none.
func (s *Server) byName(name string) lookup {
	return func(ctx context.Context, user string) ([]Master, error) {
		m, err := s.o.Topology.Master(ctx, user, name)
		if errors.Is(err, atoll.ErrNotExist) {
			return nil, nil
		}
		return []Master{m}, err
	}
}

// withMaster looks a name up, and replies by one of two functions.
func (c *conn) withMaster(name []byte, missing func(), found func(Master)) {
	c.lookUp(c.l.s.byName(string(name)), func(masters []Master) {
		if len(masters) == 0 {
			missing()
		} else {
			found(masters[0])
		}
	})
}

// lookUp runs a lookup outside of the loop, and then replies.
func (c *conn) lookUp(find lookup, reply func([]Master)) {
	s, user := c.l.s, c.user
	c.leaveFor(func() func() {
		masters, err := s.locate(user, find, true)
		return func() {
			switch {
			case err == nil:
				reply(masters)
			case errors.Is(err, atoll.ErrTooLarge):
				c.fail("ERR " + err.Error())
			default: // After this code, redis-py tries the next Sentinel.
				c.fail("LOADING this Sentinel cannot answer now: " + err.Error())
			}
		}
	})
}

// reachable splits an address for this client. A server that listens on all interfaces may know
// itself only by loopback; the client then gets the host that it has connected to.
func (c *conn) reachable(addr string) (host, port string) {
	host, port, _ = net.SplitHostPort(addr)
	local, _, _ := net.SplitHostPort(c.at)
	if atoll.Loopback(host) && !atoll.Loopback(local) {
		host = local
	}
	return host, port
}

func (c *conn) describeMaster(m Master) {
	c.describeInstance(m.Name, m.Addr, "master", "role-reported", "master", "config-epoch", strconv.FormatUint(uint64(m.Epoch), 10),
		"num-slaves", "0", "num-other-sentinels", strconv.Itoa(len(c.l.s.o.Topology.Sentinels())), "quorum", "1")
}

func (c *conn) describeSentinels() {
	var others []string
	if !c.atSentinelPort() { // StackExchange.Redis would add their ports, and take the whole group for standalone.
		others = c.l.s.o.Topology.Sentinels()
	}
	c.array(len(others))
	for _, addr := range others {
		c.describeInstance(addr, addr, "sentinel")
	}
}

// describeInstance replies with the fields that masters and Sentinels share, and more pairs of field and value.
func (c *conn) describeInstance(name, addr, flags string, more ...string) {
	host, port := c.reachable(addr)
	fields := append([]string{"name", name, "ip", host, "port", port, "flags", flags}, more...)
	c.mapping(len(fields) / 2)
	c.texts(fields...)
}

func (c *conn) answerPorts(args [][]byte) {
	s, user, names := c.l.s, c.user, make([]string, len(args))
	for i := range args {
		names[i] = string(args[i])
	}
	c.leaveFor(func() func() {
		ctx, cancel := context.WithTimeout(s.running, lookupTimeout)
		defer cancel()
		var numbers, elected []string
		for _, port := range s.o.Topology.Ports(ctx, user, names) {
			numbers, elected = append(numbers, strconv.Itoa(port.Number)), append(elected, port.Elected)
		}
		return func() { c.status(strings.Join(slices.Concat(numbers, []string{electedWord}, elected), " ")) }
	})
}

// Ports calls Topology.Ports at the other server. The caller has authorized the user.
func (e *Elsewhere) Ports(ctx context.Context, user string, names []string) ([]Port, error) {
	request := append(words("sentinel", sentinelPorts), words(names...)...)
	reply, err := e.run(ctx, guest{User: user, DB: "db0", Proto: 2}, request)
	if err != nil {
		return nil, fmt.Errorf("ask for the ports of databases: %w", err)
	}
	numbers, rest, _ := strings.Cut(strings.TrimPrefix(string(reply), "+"), electedWord)
	elected := strings.Fields(rest)
	var ports []Port
	for i, field := range strings.Fields(numbers) {
		number, err := strconv.ParseUint(field, 10, 16)
		if err != nil {
			break
		}
		ports = append(ports, Port{Number: int(number)})
		if i < len(elected) {
			ports[i].Elected = elected[i]
		}
	}
	if len(ports) != len(names) {
		return nil, fmt.Errorf("ask for the ports of databases: reply %.128q: %w", reply, atoll.ErrUnavailable)
	}
	return ports, nil
}
