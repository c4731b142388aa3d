// Package rdbtest starts real Redis and Valkey servers for tests, and compares what they hold.
package rdbtest

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/host/hosttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// patience is the timeout of each wait and command.
const patience = 2 * time.Minute

// Programs returns the servers to test with, and skips the test if there are none: redis-server,
// and with ATOLL_LONG=1 valkey-server and those that ATOLL_REDIS_SERVERS lists as PATH does.
func Programs(t testing.TB) []string {
	t.Helper()
	list := []string{Redis(t)}
	if !tiertest.FullSize() {
		return list
	}
	if valkey, err := exec.LookPath("valkey-server"); err == nil {
		list = append(list, valkey)
	}
	return append(list, filepath.SplitList(os.Getenv("ATOLL_REDIS_SERVERS"))...)
}

// Redis returns the path of redis-server, and skips the test if there is none.
func Redis(t testing.TB) string {
	t.Helper()
	path, err := exec.LookPath("redis-server")
	if err != nil {
		t.Skip("redis-server is not installed (Debian: redis-server)")
	}
	return path
}

// Each runs a subtest for each of Programs, named after its version.
func Each(t *testing.T, test func(t *testing.T, program string)) {
	for _, program := range Programs(t) {
		name, _ := Version(t, program)
		t.Run(name, func(t *testing.T) { test(t, program) })
	}
}

// Version returns a name such as "redis-7.0", and the version as 100 × major + minor.
func Version(t testing.TB, program string) (name string, number int) {
	t.Helper()
	out, err := exec.Command(program, "--version").Output()
	var major, minor int
	if err == nil {
		_, err = fmt.Sscanf(string(out), "%s server v=%d.%d", &name, &major, &minor)
	}
	if err != nil {
		t.Fatalf("%s --version: %v", program, err)
	}
	return fmt.Sprintf("%s-%d.%d", strings.ToLower(name), major, minor), 100*major + minor
}

// Server is a real server on loopback, with a client.
type Server struct {
	*Client
	Dir, Port string
	Version   int    // Version is 100 × major + minor.
	Stop      func() // Stop kills the server before the test ends.
}

// Start starts a server that ends with the test. It loads snapshot, unless that is nil.
func Start(t testing.TB, program string, snapshot []byte, args ...string) *Server {
	t.Helper()
	port, err := hosttest.Ports(1)
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Dir: t.TempDir(), Port: strconv.Itoa(port)}
	if snapshot != nil {
		if err := os.WriteFile(filepath.Join(s.Dir, "dump.rdb"), snapshot, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	logPath := filepath.Join(s.Dir, "log")
	args = append([]string{"--bind", "127.0.0.1", "--port", s.Port, "--dir", s.Dir, "--save", "", "--logfile", logPath, "--repl-diskless-sync-delay", "0"}, args...)
	_, s.Version = Version(t, program)
	if s.Version >= 700 {
		args = append([]string{"--enable-debug-command", "yes", "--sanitize-dump-payload", "yes"}, args...)
	}
	cmd := exec.Command(program, args...)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	s.Stop = func() { _ = cmd.Process.Kill(); <-ended }
	t.Cleanup(s.Stop)
	Eventually(t, "the server is ready", func() bool {
		log, _ := os.ReadFile(logPath)
		select {
		case <-ended:
			t.Fatalf("%s has ended:\n%s", program, log)
		default:
		}
		return bytes.Contains(log, []byte("Ready to accept connections"))
	})
	s.Client = Dial(t, "127.0.0.1:"+s.Port)
	return s
}

// Snapshot returns the server's RDB file.
func (s *Server) Snapshot() []byte {
	s.t.Helper()
	s.Must("SAVE")
	file, err := os.ReadFile(filepath.Join(s.Dir, "dump.rdb"))
	if err != nil {
		s.t.Fatal(err)
	}
	return file
}

// Eventually waits for a condition.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %s", patience, what)
		}
	}
}

// Client speaks RESP2.
type Client struct {
	t  testing.TB
	nc net.Conn
	in *bufio.Reader
}

// Dial connects to a server until the test ends.
func Dial(t testing.TB, addr string) *Client {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	return &Client{t, nc, bufio.NewReader(nc)}
}

// Encode returns a command as clients send it.
func Encode(args ...string) []byte {
	p := fmt.Appendf(nil, "*%d\r\n", len(args))
	for _, a := range args {
		p = fmt.Appendf(p, "$%d\r\n%s\r\n", len(a), a)
	}
	return p
}

// Do returns the reply to a command: a []any, or a string, in which an error begins with "-".
func (c *Client) Do(args ...string) any {
	c.t.Helper()
	err := c.nc.SetDeadline(time.Now().Add(patience))
	if err == nil {
		_, err = c.nc.Write(Encode(args...))
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return c.reply()
}

// Text is Do with the reply as fmt prints it.
func (c *Client) Text(args ...string) string {
	c.t.Helper()
	return fmt.Sprint(c.Do(args...))
}

// Must is Text for a command that must not fail.
func (c *Client) Must(args ...string) string {
	c.t.Helper()
	reply := c.Text(args...)
	if len(reply) > 1 && reply[0] == '-' && reply[1] >= 'A' && reply[1] <= 'Z' {
		c.t.Fatalf("%.100q: %s", args, reply)
	}
	return reply
}

// Run runs commands, one on each line, whose arguments have no spaces.
func (c *Client) Run(script string) {
	c.t.Helper()
	for line := range strings.Lines(script) {
		if args := strings.Fields(line); len(args) > 0 {
			c.Must(args...)
		}
	}
}

// Want fails the test unless the reply to a command begins with want.
func (c *Client) Want(want string, args ...string) {
	c.t.Helper()
	if reply := c.Text(args...); !strings.HasPrefix(reply, want) {
		c.t.Errorf("%.100q: %.300q, want %q", args, reply, want)
	}
}

func (c *Client) reply() any {
	c.t.Helper()
	line, err := c.in.ReadString('\n')
	if err != nil {
		c.t.Fatalf("read a reply: %v", err)
	}
	line = strings.TrimSuffix(line, "\r\n")
	n, _ := strconv.Atoi(line[1:])
	switch {
	case line[0] == '-':
		return line
	case line[0] != '$' && line[0] != '*':
		return line[1:]
	case n < 0:
		return "(nil)"
	case line[0] == '$':
		p := make([]byte, n+2)
		if _, err := io.ReadFull(c.in, p); err != nil {
			c.t.Fatalf("read a reply: %v", err)
		}
		return string(p[:n])
	}
	list := make([]any, n)
	for i := range list {
		list[i] = c.reply()
	}
	return list
}

// Keys returns the keys of the selected database in order.
func (c *Client) Keys() (keys []string) {
	c.t.Helper()
	for _, key := range c.Do("KEYS", "*").([]any) {
		keys = append(keys, key.(string))
	}
	slices.Sort(keys)
	return keys
}

// Same fails the test unless two real servers hold the same: by DEBUG DIGEST, and in the selected
// databases also in what that leaves out: times of expiry, the state of streams, and functions.
func Same(t testing.TB, want, have *Server) {
	t.Helper()
	compare := func(args ...string) {
		t.Helper()
		if w, h := fmt.Sprint(portable(want.Do(args...))), fmt.Sprint(portable(have.Do(args...))); w != h {
			t.Errorf("%.100q:\nhave %.1500q\nwant %.1500q", args, h, w)
		}
	}
	want.Must("DEBUG", "DIGEST")
	compare("DEBUG", "DIGEST")
	compare("FUNCTION", "LIST", "WITHCODE")
	for _, key := range want.Keys() {
		compare("DEBUG", "DIGEST-VALUE", key)
		compare("PEXPIRETIME", key)
		if want.Text("TYPE", key) == "stream" {
			compare("XINFO", "STREAM", key, "FULL", "COUNT", "0")
		}
	}
}

// portable removes from a reply what depends on how a stream lies in memory, and what Redis 7.0 does not record.
func portable(reply any) any {
	list, ok := reply.([]any)
	if !ok {
		return reply
	}
	var kept []any
	for i := 0; i < len(list); i++ {
		name, _ := list[i].(string)
		noFirst := name == "recorded-first-entry-id" && list[1] == "0" // Redis reports this in two ways for an empty stream.
		if strings.HasPrefix(name, "radix-tree-") || name == "active-time" || noFirst {
			i++
		} else {
			kept = append(kept, portable(list[i]))
		}
	}
	return kept
}
