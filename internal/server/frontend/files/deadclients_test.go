package files_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// mortalClient is alice on a machine that can die. It has one HTTP connection and one WebSocket.
type mortalClient struct {
	t      *testing.T
	conn   net.Conn
	socket *websocket.Conn
}

func dialMortal(t *testing.T, s *server.Server) *mortalClient {
	dialer := &net.Dialer{KeepAlive: -1}
	conn, err := dialer.Dial("tcp", s.APIAddr())
	clienttest.Succeeds(t)(conn, err)
	socket, _, err := (&websocket.Dialer{NetDial: dialer.Dial}).Dial("ws://"+s.APIAddr()+"/mimei/ws", nil)
	clienttest.Succeeds(t)(socket, err)
	c := &mortalClient{t, conn, socket}
	t.Cleanup(c.close)
	return c
}

func (c *mortalClient) close() { _, _ = c.conn.Close(), c.socket.Close() }

// die has the client's sockets drop all packets.
func (c *mortalClient) die() {
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	for _, conn := range []net.Conn{c.conn, c.socket.NetConn()} {
		raw, err := conn.(*net.TCPConn).SyscallConn()
		clienttest.Succeeds(c.t)(raw, err)
		clienttest.Succeeds(c.t)(nil, raw.Control(func(fd uintptr) {
			err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
		}))
		if errors.Is(err, unix.EPERM) {
			c.t.Skip("needs root")
		}
		clienttest.Succeeds(c.t)(nil, err)
	}
}

func (c *mortalClient) lock(path string) (token string) {
	ok := clienttest.Succeeds(c.t)
	r, err := http.NewRequest("LOCK", fmt.Sprint("http://", c.conn.RemoteAddr(), path), strings.NewReader(davLock))
	ok(r, err)
	r.SetBasicAuth("alice", "a")
	ok(nil, r.Write(c.conn))
	resp, err := http.ReadResponse(bufio.NewReader(c.conn), r)
	ok(resp, err)
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusCreated {
		c.t.Fatalf("LOCK: %d %s, %v", resp.StatusCode, text, err)
	}
	return resp.Header.Get("Lock-Token")
}

func (c *mortalClient) call(name string, args ...any) {
	clienttest.Succeeds(c.t)(nil, c.socket.WriteJSON(map[string]any{"id": 1, "call": name, "args": args}))
	var reply struct{ Error json.RawMessage }
	if err := c.socket.ReadJSON(&reply); err != nil || reply.Error != nil {
		c.t.Fatalf("%s: %s, %v", name, reply.Error, err)
	}
}

// Each client holds a WebDAV lock and a MiMei transaction. Only those of dead clients end.
func TestDeadHTTPClientsBlockNobody(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	a, ok := startCluster(t), clienttest.Succeeds(t)
	defer a.openShare(t)()
	live := clienttest.DialMiMei(t, a.primary)
	sid := clienttest.LoginMiMei(t, live)
	type holder struct {
		fate, path, medium, handle string
		primary                    *server.Server // primary has the database open.
	}
	var dead, alive []holder
	// The dead come last, so the server has judged all the others when it has found them.
	for _, fate := range []string{"idle", "closed", "reconnected", "dead"} {
		for i, via := range []*server.Server{a.primary, a.gateway} {
			name := fmt.Sprint(fate, i)
			mid, err := live.MMCreate(sid, "", "", name, mimei.Database, 0)
			ok(mid, err)
			h := holder{fate: name, path: "/fs/hers/dav/" + name, medium: "mimei/" + mid, primary: via}
			clienttest.Move(t, a.primary, h.medium, via)
			h.handle, err = live.MMOpen(sid, mid, "")
			ok(nil, err)
			c := dialMortal(t, via)
			token := c.lock(h.path)
			c.call("Begin", h.handle, 3600)
			c.call("Set", h.handle, "k", "v")
			switch fate {
			case "closed":
				c.close()
			case "reconnected":
				c.die()
				a.expect(t, 200, "alice", "LOCK", h.path, "", "If", "("+token+")")
				ok(live.Get(h.handle, "k"))
			case "dead":
				c.die()
				dead = append(dead, h)
				continue
			}
			alive = append(alive, h)
		}
	}
	for _, h := range dead {
		clienttest.Eventually(t, h.fate+": the lock ends", func() bool {
			_, text := clienttest.Send(t, a.gateway, "alice", "PROPFIND", h.path, "", "Depth", "0")
			return !strings.Contains(text, "opaquelocktoken")
		})
		a.expect(t, 204, "alice", "PUT", h.path, "")
		id := clienttest.MediumID(t, a.primary, h.medium)
		clienttest.Eventually(t, h.fate+": the database is not in use", func() bool { return clienttest.CloseUnused(t, h.primary, id) })
		if err := live.Commit(h.handle); !errors.Is(err, mimei.ErrConflict) {
			t.Errorf("%s: Commit: %v", h.fate, err)
		}
		clienttest.WantResult(t, nil)(live.Get(h.handle, "k"))
	}
	for _, h := range alive {
		a.expect(t, 423, "alice", "PUT", h.path, "")
		if err := live.Commit(h.handle); err != nil {
			t.Errorf("%s: Commit: %v", h.fate, err)
		}
	}
}
