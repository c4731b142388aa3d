package listen

import (
	"io"
	"net"
	"os"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/atollstore/atoll/internal/api"
)

// connect returns both ends of a connection whose client's socket belongs to a user.
func connect(t *testing.T, addr string, uid int) (client *net.TCPConn, server net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) (err error) {
		_ = c.Control(func(fd uintptr) { err = syscall.Fchown(int(fd), uid, -1) })
		return err
	}}
	c, err := d.Dial("tcp", l.Addr().String())
	if err == nil {
		server, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = c.Close(), server.Close() })
	return c.(*net.TCPConn), server
}

func TestPeerUID(t *testing.T) {
	uid := os.Geteuid()
	if uid == 0 { // A failed lookup must not pass for the right answer.
		uid = 4321
	}
	addrs := []string{"127.0.0.1:0", "127.3.2.1:0"}
	if l, err := net.Listen("tcp", "[::1]:0"); err == nil && l.Close() == nil {
		addrs = append(addrs, "[::1]:0")
	}
	for _, addr := range addrs {
		client, server := connect(t, addr, uid)
		for _, state := range []string{"open", "half closed"} {
			if got, err := peerUID(server); err != nil || got != uint32(uid) {
				t.Errorf("%s, %s: user %d, %v", addr, state, got, err)
			}
			_ = client.CloseWrite()
		}
	}
}

// The kernel says that root owns a closed socket, and a listener may have taken its port.
func TestClosedSocketIsNotTrusted(t *testing.T) {
	for _, reset := range []bool{false, true} {
		client, server := connect(t, "127.0.0.1:0", os.Geteuid())
		if reset {
			_ = client.SetLinger(0)
		}
		_ = client.Close()
		_, _ = io.Copy(io.Discard, server)
		if l, err := net.Listen("tcp", client.LocalAddr().String()); err == nil {
			defer l.Close()
		}
		if ctx := WithPeer(t.Context(), server); (Policy{}).CheckTrust(ctx) == nil {
			t.Errorf("reset %v: trusted as %+v", reset, api.PeerOf(ctx))
		}
	}
}

func TestTrustedAccounts(t *testing.T) {
	nobody, err := user.Lookup("nobody")
	if err != nil {
		t.Fatal(err)
	}
	uid, _ := strconv.Atoi(nobody.Uid)
	gid, _ := strconv.Atoi(nobody.Gid)
	for _, c := range []struct {
		server  account
		client  int
		refusal string
	}{
		{account{4321, 4321}, 0, ""},
		{account{4321, 4321}, 4321, ""},
		{account{4321, gid}, uid, ""},
		{account{4321, 4321}, uid, "join the group 4321"},
		{account{4321, gid}, 4322, "local user 4322 must log in"},
		{account{0, 0}, uid, "join the group atoll"},
	} {
		if err := c.server.checkTrust(uint32(c.client)); (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestCheckTrust(t *testing.T) {
	_, server := connect(t, "127.0.0.1:0", os.Geteuid())
	own := WithPeer(t.Context(), server)
	for p, want := range map[Policy][2]bool{{}: {true, false}, {Login: true}: {false, false}, {Open: true}: {true, true}} {
		if got := [2]bool{p.CheckTrust(own) == nil, p.CheckTrust(t.Context()) == nil}; got != want {
			t.Errorf("%+v trusts the server's user and an unknown client: %v, want %v", p, got, want)
		}
	}
}
