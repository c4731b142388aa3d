package listen

import (
	"net"
	"testing"
	"time"
)

// A thousand clients connect before any of them sends its request. None is dropped.
func TestBurstOfConnections(t *testing.T) {
	m := listener(t, HTTP, Policy{}, 1000)
	clients := make([]net.Conn, 1000)
	for i := range clients {
		clients[i] = dial(t, m)
	}
	giveUp := time.AfterFunc(2*clientHandshakeTimeout, func() { _ = m.Close() }) // By then the others are closed.
	defer giveUp.Stop()
	for i := len(clients) - 1; i >= 0; i-- {
		if _, err := clients[i].Write([]byte("G")); err != nil {
			t.Fatal(err)
		}
		c, err := m.Accept()
		if err != nil {
			t.Fatalf("connection %d was dropped: %v", i, err)
		}
		c.Close()
	}
}
