package e2e_test

import (
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
)

// SIGTERM ends a server in which a script spins, and nothing of the script stays.
func TestStopWithScript(t *testing.T) {
	t.Parallel()
	need(t, "redis-cli")
	port := strconv.Itoa(freePorts(t, 1))
	s := startServer(t, "--redis", "127.0.0.1:"+port)
	redis := func(line string) string {
		return strings.TrimSpace(command(t, s.env, line+"\n", "redis-cli", "-p", port).out)
	}
	redis("SET k before\nCONFIG SET lua-time-limit 3600000")
	c, err := net.Dial("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	fmt.Fprint(c, `EVAL "redis.call('set', 'k', 'during') string.find(string.rep('a', 40), string.rep('a*', 20) .. 'b')" 0`+"\r\n")
	// FUNCTION KILL reveals whether a script runs, and leaves it alone.
	eventually(t, "the script runs", func() bool { return strings.HasPrefix(redis("FUNCTION KILL"), "BUSY") })
	s.stop()
	s.start()
	if have := redis("GET k"); have != "before" {
		t.Errorf("k is %q", have)
	}
}
