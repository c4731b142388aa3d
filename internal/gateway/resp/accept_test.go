package resp_test

import (
	"net"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// busy is a listener of a process that has too many files open for a while.
type busy struct {
	net.Listener
	left atomic.Int32
}

func (b *busy) Accept() (net.Conn, error) {
	if b.left.Add(-1) >= 0 {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: syscall.EMFILE}
	}
	return b.Listener.Accept()
}

// When files run out clients wait; the door stays open.
func TestTooManyFiles(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &busy{Listener: ln}
	b.left.Store(3)
	start(t, resp.Options{}, b)
	c := dial(t, ln.Addr().String())
	c.want("+PONG", "PING")
}
