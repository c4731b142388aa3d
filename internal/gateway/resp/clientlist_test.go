package resp_test

import (
	"context"
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

func TestClientListSpansServers(t *testing.T) {
	c := startCluster(t, 3)
	for server, name := range []string{"w0", "w1", "w2"} {
		worker := c.dial(server, "alice")
		worker.want("+OK", "CLIENT", "SETNAME", name)
		worker.want("+OK", "SET", name, "1") // Its session at the primary has no name.
		c.dial(server, "bob").want("+OK", "CLIENT", "SETNAME", "other")
	}
	c.mu.Lock()
	c.peers["down"] = &resp.Elsewhere{Connect: func(context.Context) (net.Conn, error) { return nil, net.ErrClosed }}
	c.mu.Unlock()
	for server := range 3 {
		asker := c.dial(server, "alice")
		list := asker.do("CLIENT", "LIST")
		for name, want := range map[string]int{"w0": 1, "w1": 1, "w2": 1, "other": 0} {
			if n := strings.Count(list, " name="+name+" "); n != want {
				t.Errorf("server %d lists %s %d times:\n%s", server, name, n, list)
			}
		}
		if list := asker.do("CLIENT", "LIST", "TYPE", "pubsub"); strings.Contains(list, "id=") {
			t.Errorf("subscribers: %s", list)
		}
	}
	asker := c.dial(0, "alice")
	remote := regexp.MustCompile(`id=(\d+) .* name=w1 `).FindStringSubmatch(asker.do("CLIENT", "LIST"))
	asker.want(":0", "CLIENT", "KILL", "ID", remote[1])
	asker.want("+OK", "MULTI")
	asker.want("+QUEUED", "CLIENT", "LIST")
	if list := asker.do("EXEC"); !strings.Contains(list, "name=w0") {
		t.Errorf("in a transaction: %s", list)
	}
}
