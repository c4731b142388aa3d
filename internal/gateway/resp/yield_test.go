package resp_test

import (
	"io"
	"net"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// When the server resigns, the clients of a master may drop their connections. Nothing may run for them from then on.
func TestYieldRunsNoFurtherCommand(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	t.Cleanup(func() { <-served })
	addr, s := start(t, resp.Options{})
	go func() { served <- s.server.ServeMaster(ln, "db0") }()
	plain, idle, blocked := dial(t, addr), dial(t, ln.Addr().String()), dial(t, ln.Addr().String())
	idle.want(":1", "INCR", "n")
	io.WriteString(blocked, encode("PING")+encode("BLPOP", "queue", "0"))
	blocked.expect("PONG")

	s.server.YieldMasters(func() {
		idle.send("INCR", "n")
		plain.want(":1", "RPUSH", "queue", "job")
	})
	plain.want("1", "GET", "n")
	plain.want(":1", "LLEN", "queue")
}
