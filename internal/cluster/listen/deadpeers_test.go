package listen

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// dropPackets has a socket ignore all that arrives, as if its machine were dead.
func dropPackets(t *testing.T, c net.Conn) {
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	var attached error
	err = raw.Control(func(fd uintptr) {
		attached = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
	})
	if err = errors.Join(err, attached); errors.Is(err, unix.EPERM) {
		t.Skip("needs root")
	} else if err != nil {
		t.Fatal(err)
	}
}

func TestDeadClientsAreDisconnected(t *testing.T) {
	tiertest.Extended(t)
	l := listener(t, Raw, Policy{}, 10)
	connect := func() (client, server net.Conn) {
		client, err := (&net.Dialer{KeepAlive: -1}).Dial("tcp", l.Addr().String())
		if err == nil {
			server, err = l.Accept()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = client.Close(), server.Close() })
		return client, server
	}
	fillWindow := func(server net.Conn) (sent int64) {
		_ = server.SetWriteDeadline(time.Now().Add(time.Second))
		for buf := make([]byte, 1<<20); ; {
			n, err := server.Write(buf)
			if sent += int64(n); err != nil {
				_ = server.SetWriteDeadline(time.Time{})
				return sent
			}
		}
	}
	idle, toIdle := connect()
	paused, toPaused := connect()
	unread := fillWindow(toPaused)

	dead := map[string]net.Conn{}
	for _, state := range []string{"paused", "idle", "busy"} {
		client, server := connect()
		if state == "paused" {
			fillWindow(server)
		}
		if dropPackets(t, client); state == "busy" {
			fillWindow(server)
		}
		dead[state] = server
	}
	for state, server := range dead {
		_ = server.SetReadDeadline(time.Now().Add(2 * patience))
		// The kernel's own timeout, which takes over 30 s for a busy connection, would give ETIMEDOUT.
		_, err := server.Read(make([]byte, 1))
		if errors.Is(err, os.ErrDeadlineExceeded) || state != "idle" && !errors.Is(err, io.EOF) {
			t.Errorf("client that died while %s: %v", state, err)
		}
	}

	_ = paused.SetReadDeadline(time.Now().Add(patience))
	if _, err := io.CopyN(io.Discard, paused, unread); err != nil {
		t.Errorf("live client that was paused: %v", err)
	}
	for client, server := range map[net.Conn]net.Conn{idle: toIdle, paused: toPaused} {
		_, err := server.Write([]byte{1})
		if err == nil {
			_, err = client.Read(make([]byte, 1))
		}
		if err != nil {
			t.Errorf("live client: %v", err)
		}
	}
}
