package resp_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Requests in one packet, in pieces, and typed by hand are answered in order.
func TestRequests(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	io.WriteString(c, encode("SET", "a", "1")+encode("INCR", "a")+"GET a\r\n"+"set b 'x y'\r\n\r\n"+encode("GET", "b"))
	for _, want := range []string{"+OK", ":2", "2", "+OK", "x y"} {
		if have := c.reply(false); have != want {
			t.Errorf("%s, want %s", have, want)
		}
	}
	for _, b := range []byte(encode("ECHO", "slowly")) {
		c.Write([]byte{b})
	}
	if have := c.reply(false); have != "slowly" {
		t.Errorf("in pieces: %s", have)
	}
	big := strings.Repeat("x", 3<<20)
	c.want("+OK", "SET", "big", big)
	c.want(big, "GET", "big")
	c.want("+OK", "QUIT")
	if _, err := c.r.ReadByte(); err != io.EOF {
		t.Errorf("after QUIT: %v", err)
	}
}

// What no client may send ends the connection with a reason, and hurts nobody.
func TestHostile(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	other := dial(t, addr)
	for _, c := range []struct{ send, want string }{
		{"*3000000\r\n", "-ERR Protocol error: invalid multibulk length"},
		{"*1\r\n$9999999999\r\n", "-ERR Protocol error: invalid bulk length"},
		{"*1\r\nx", "-ERR Protocol error: expected '$', got 'x'"},
		{"set a \"b\r\n", "-ERR Protocol error: unbalanced quotes in request"},
		{strings.Repeat("x", 70<<10), "-ERR Protocol error: too big inline request"},
		{"*" + strings.Repeat("1", 70<<10), "-ERR Protocol error: too big mbulk count string"},
	} {
		bad := dial(t, addr)
		io.WriteString(bad, c.send)
		if have := bad.reply(false); have != c.want {
			t.Errorf("%.20q: %s, want %s", c.send, have, c.want)
		}
		if _, err := bad.r.ReadByte(); err == nil {
			t.Errorf("%.20q: the connection goes on", c.send)
		}
	}
	half := dial(t, addr)
	io.WriteString(half, "*2\r\n$4\r\nECHO\r\n$536870912\r\nonly this")
	other.want("+PONG", "PING")
	half.Close()
	lazy := dial(t, addr) // asks for much and reads nothing
	lazy.want("+OK", "SET", "big", strings.Repeat("x", 1<<20))
	lazy.SetWriteDeadline(time.Now().Add(300 * time.Millisecond))
	for range 100 {
		if _, err := io.WriteString(lazy, strings.Repeat(encode("GET", "big"), 10)); err != nil {
			break
		}
	}
	other.want("+PONG", "PING")
}

// A transaction of more than a million commands is refused as a whole, and the client goes on.
func TestHugeMulti(t *testing.T) {
	tiertest.Standard(t)
	const commands = 1<<20 + 1
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "MULTI")
	c.SetDeadline(time.Now().Add(5 * time.Minute))
	sent := make(chan error, 1)
	go func() { _, err := io.WriteString(c, strings.Repeat(encode("INCR", "n"), commands)); sent <- err }()
	if _, err := c.r.Discard((commands - 1) * len("+QUEUED\r\n")); err != nil {
		t.Fatal(err)
	}
	if have, err := c.reply(false), <-sent; have != "-ERR transaction is too large" || err != nil {
		t.Errorf("the last one: %s, %v", have, err)
	}
	c.want("-EXECABORT Transaction discarded because of previous errors.", "EXEC")
	c.want("(nil)", "GET", "n")
}

// The longest string that Redis allows can be made bit by bit, searched, and read.
func TestHugeString(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	c.want(":0", "SETBIT", "b", "4294967295", "1")
	c.want(":0", "SETBIT", "b", "20000003", "1")
	c.want(":536870912", "STRLEN", "b")
	c.want(":20000003", "BITPOS", "b", "1")
	c.want(":1", "BITCOUNT", "b", "-3000000", "-1")
	c.send("GETRANGE", "b", "0", "279999999")
	c.SetDeadline(time.Now().Add(5 * time.Minute))
	if n, err := c.r.Discard(len("$280000000\r\n\r\n") + 280000000); err != nil {
		t.Fatalf("after %d bytes: %v", n, err)
	}
	c.want("+PONG", "PING")
}

// A client that half-closes its connection gets all replies.
func TestHalfClose(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	io.WriteString(c, strings.Repeat(encode("INCR", "n"), 100))
	c.Conn.(*net.TCPConn).CloseWrite()
	for i := range 100 {
		if have := c.reply(false); have != fmt.Sprintf(":%d", i+1) {
			t.Fatalf("reply %d: %s", i+1, have)
		}
	}
	if _, err := c.r.ReadByte(); err != io.EOF {
		t.Errorf("after the last reply: %v", err)
	}
}

// A lock that was taken and given back meanwhile is a change.
func TestWatchMissingKey(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	a, b := dial(t, addr), dial(t, addr)
	for key, want := range map[string]string{"lock": "(nil)", "other": "[+PONG]"} {
		a.want("+OK", "WATCH", "lock")
		b.want(":0", "DEL", "lock")
		b.want("+OK", "SET", key, "1")
		b.want(":1", "DEL", key)
		a.want("+OK", "MULTI")
		a.want("+QUEUED", "PING")
		a.want(want, "EXEC")
	}
}

// Databases with numbers seem to be there before anybody has written to them.
func TestBeforeFirstWrite(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	a, b := dial(t, addr), dial(t, addr)
	a.want("+OK", "MULTI")
	a.want("+QUEUED", "GET", "n")
	a.want("+QUEUED", "EXISTS", "n")
	a.want("[(nil) :0]", "EXEC")

	a.want("+OK", "WATCH", "n")
	b.want(":1", "INCR", "n")
	a.want("+OK", "MULTI")
	a.want("+QUEUED", "SET", "n", "lost update")
	a.want("(nil)", "EXEC")

	a.want("+OK", "SELECT", "1")
	b.want("+OK", "SELECT", "1")
	io.WriteString(a, encode("XREAD", "BLOCK", "0", "STREAMS", "s", "0"))
	for !strings.Contains(b.do("INFO", "clients"), "blocked_clients:1") {
	}
	b.want("1-1", "XADD", "s", "1-1", "f", "v")
	if have := a.reply(false); have != "[[s [[1-1 [f v]]]]]" {
		t.Errorf("XREAD: %s", have)
	}
}

func TestMulti(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	a, b := dial(t, addr), dial(t, addr)
	a.want("+OK", "MULTI")
	a.want("+QUEUED", "SET", "k", "1")
	a.want("+QUEUED", "LPUSH", "k", "1")
	a.want("+QUEUED", "SELECT", "3")
	a.want("+QUEUED", "GET", "k")
	a.want("[+OK -WRONGTYPE Operation against a key holding the wrong kind of value +OK (nil)]", "EXEC")
	a.want("(nil)", "GET", "k")
	b.want("1", "GET", "k")
	a.want("+OK", "SELECT", "0")
	a.want("+OK", "WATCH", "k")
	b.want(":2", "INCR", "k")
	a.want("+OK", "MULTI")
	a.want("+QUEUED", "SET", "k", "lost update")
	a.want("(nil)", "EXEC")
	a.want("2", "GET", "k")
	a.want("+OK", "MULTI")
	a.want("-ERR unknown command 'NONSENSE', with args beginning with: ", "NONSENSE")
	a.want("-EXECABORT Transaction discarded because of previous errors.", "EXEC")
}

// Blocked clients are served in the order in which they came, whoever pushes.
func TestBlocking(t *testing.T) {
	addr, s := start(t, resp.Options{})
	push := dial(t, addr)
	push.want("+OK", "SET", "other", "x")
	var waiting []*client
	for i := range 3 {
		c := dial(t, addr)
		c.send("BLPOP", "l", "0")
		waiting = append(waiting, c)
		for !strings.Contains(push.do("INFO", "clients"), fmt.Sprintf("blocked_clients:%d", i+1)) {
		}
	}
	push.want(":2", "RPUSH", "l", "1", "2")
	for i, c := range waiting[:2] {
		if have := c.reply(false); have != fmt.Sprintf("[l %d]", i+1) {
			t.Errorf("client %d got %s", i, have)
		}
	}
	// The third by someone who does not come through this door.
	err := s.get("db0").Update(context.Background(), func(tx *db.Tx) error {
		_, err := tx.Push([]byte("l"), true, db.Raw([]byte("3")))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if have := waiting[2].reply(false); have != "[l 3]" {
		t.Errorf("client 2 got %s", have)
	}
	waiting[0].want("(nil)", "BZPOPMIN", "z", "0.01")
}

func TestPubSub(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	a, b := dial(t, addr), dial(t, addr)
	a.want("[subscribe news :1]", "SUBSCRIBE", "news")
	a.want("[psubscribe n*s :2]", "PSUBSCRIBE", "n*s")
	b.want(":2", "PUBLISH", "news", "hello")
	for _, want := range []string{"[message news hello]", "[pmessage n*s news hello]"} {
		if have := a.reply(false); have != want {
			t.Errorf("%s, want %s", have, want)
		}
	}
	b.want("+OK", "CONFIG", "SET", "notify-keyspace-events", "KEA")
	a.want("[psubscribe __key*__:* :3]", "PSUBSCRIBE", "__key*__:*")
	b.want("+OK", "PSETEX", "k", "30", "v")
	for _, want := range []string{"__keyspace@0__:k set", "__keyevent@0__:set k", "__keyspace@0__:k expire", "__keyevent@0__:expire k", "__keyspace@0__:k expired", "__keyevent@0__:expired k"} {
		if have := a.reply(false); have != "[pmessage __key*__:* "+want+"]" {
			t.Errorf("%s, want %s", have, want)
		}
	}
}

// Users log in, and may do what their rights say.
func TestAuth(t *testing.T) {
	addr, _ := start(t, resp.Options{Login: func(_ context.Context, user, password string) (resp.User, error) {
		if password != "secret" {
			return resp.User{}, errors.New("no")
		}
		return resp.User{Name: user}, nil
	}})
	c := dial(t, addr)
	c.want("-NOAUTH Authentication required.", "GET", "a")
	c.want("-WRONGPASS invalid username-password pair or user is disabled.", "AUTH", "alice", "guess")
	c.want("+OK", "AUTH", "alice", "secret")
	c.want("+OK", "SET", "a", "1")
	g := dial(t, addr)
	if have := g.do("HELLO", "3", "AUTH", "guest", "secret"); !strings.Contains(have, "proto :3") {
		t.Errorf("HELLO: %s", have)
	}
	g.want("1", "GET", "a")
	g.want("-NOPERM this user has no permissions for that", "SET", "a", "2")
	s := dial(t, addr)
	s.want("-ERR Protocol error: unauthenticated bulk length", "ECHO", strings.Repeat("x", 20<<10))
}

// A database that fails, as when its owner changes, is opened again; who was told
// that something is done finds it.
func TestReopen(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SET", "a", "1")
	s.get("db0").Abort()
	c.want("+OK", "SET", "a", "2")
	c.want("2", "GET", "a")
}

// Numbered databases that nobody wrote to are empty; other names have to exist.
func TestSelect(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SELECT", "7")
	c.want("(nil)", "GET", "a")
	c.want(":0", "DBSIZE")
	if s.get("db7") != nil {
		t.Error("reading made a database")
	}
	c.want("-ERR no such database", "SELECT", "todo")
	c.want("-ERR DB index is out of range", "SELECT", "16")
	c.want("+OK", "SET", "a", "1")
	d := dial(t, addr)
	d.want("+OK", "SELECT", "7")
	d.want("1", "GET", "a")
	d.want(":1", "MOVE", "a", "8")
	d.want("(nil)", "GET", "a")
	d.want("+OK", "SELECT", "8")
	d.want("1", "GET", "a")
}

// In a split database a name has a value of each kind.
func TestSplit(t *testing.T) {
	addr, s := start(t, resp.Options{})
	s.mu.Lock()
	s.split = true
	s.mu.Unlock()
	c := dial(t, addr)
	c.want("+OK", "SET", "k", "v")
	c.want(":1", "HSET", "k", "f", "v")
	c.want(":1", "ZADD", "k", "9007199254740993", "m")
	c.want("9007199254740993", "ZSCORE", "k", "m")
	c.want("-ERR value is not an integer or out of range", "ZADD", "k", "1.5", "m")
	c.want(":1", "DEL", "k")
	c.want(":0", "EXISTS", "k")
}

// A sync that takes long stops those who wait for it, and nobody else.
func TestSlowDisk(t *testing.T) {
	gate := make(chan struct{})
	slow, err := db.OpenMemory(db.Options{})
	if err != nil {
		t.Fatal(err)
	}
	addr, s := start(t, resp.Options{})
	s.put("db1", slow)
	a, b := dial(t, addr), dial(t, addr)
	a.want("+OK", "SELECT", "1")
	a.want("(nil)", "GET", "k")
	frozen := make(chan struct{})
	done := make(chan error, 1)
	go func() {
		done <- slow.Freeze(context.Background(), func(context.Context) error { close(frozen); <-gate; return nil })
	}()
	<-frozen
	a.send("SET", "k", "v")
	for range 3 {
		b.want("+OK", "SET", "x", "y")
	}
	close(gate)
	if have := a.reply(false); have != "+OK" {
		t.Errorf("after the wait: %s", have)
	}
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// Clients that write to a new database at the same moment have it made once.
func TestFirstClients(t *testing.T) {
	var made atomic.Int64
	dbs := &shelf{t: t, dbs: make(map[string]*db.DB)}
	t.Cleanup(dbs.close)
	addr, _ := start(t, resp.Options{Open: func(ctx context.Context, user, name string, create bool) (resp.Database, error) {
		if create {
			made.Add(1)
			time.Sleep(20 * time.Millisecond) // so that the others come meanwhile
		}
		return dbs.open(ctx, user, name, create)
	}})
	clients := make([]*client, 30)
	for i := range clients {
		clients[i] = dial(t, addr)
		clients[i].send("INCR", "n")
	}
	var sum int
	for _, c := range clients {
		n, err := strconv.Atoi(strings.TrimPrefix(c.reply(false), ":"))
		if err != nil {
			t.Fatal(err)
		}
		sum += n
	}
	if want := len(clients) * (len(clients) + 1) / 2; sum != want || made.Load() != 1 {
		t.Errorf("the database was made %d times; replies add up to %d, want %d", made.Load(), sum, want)
	}
}

// A client that ends while its database is being opened leaves nothing behind.
func TestEndWhileOpening(t *testing.T) {
	for name, first := range map[string]error{"here": nil, "that was elsewhere": &resp.Elsewhere{
		Connect: func(context.Context) (net.Conn, error) { return nil, atoll.ErrUnreachable },
	}} {
		for _, command := range [][]string{{"SET", "a", "1"}, {"GET", "a"}, {"SELECT", "other"}} {
			if first != nil && command[0] == "SELECT" { // which does not look further
				continue
			}
			t.Run(command[0]+" "+name, func(t *testing.T) {
				asked, goOn := make(chan struct{}), make(chan struct{})
				s := &shelf{t: t, dbs: make(map[string]*db.DB)}
				t.Cleanup(func() { s.close() })
				tries := 0 // by one goroutine at a time
				addr, _ := start(t, resp.Options{Open: func(ctx context.Context, user, name string, _ bool) (resp.Database, error) {
					if tries++; tries == 1 && first != nil {
						return resp.Database{}, first
					}
					close(asked)
					<-goOn
					return s.open(ctx, user, name, true)
				}})
				c, other := dial(t, addr), dial(t, addr)
				id := c.do("CLIENT", "ID")[1:]
				c.send(command...)
				<-asked
				other.want(":1", "CLIENT", "KILL", "ID", id)
				close(goOn)
			})
		}
	}
}

// A client that has left before it could begin to wait takes nothing, and its database is
// not held for it.
func TestLeaveBeforeWaiting(t *testing.T) {
	asked, goOn := make(chan struct{}, 1), make(chan struct{})
	s := &shelf{t: t, dbs: make(map[string]*db.DB)}
	t.Cleanup(func() { s.close() })
	addr, _ := start(t, resp.Options{Open: func(ctx context.Context, user, name string, _ bool) (resp.Database, error) {
		select {
		case asked <- struct{}{}:
		default:
		}
		<-goOn
		return s.open(ctx, user, name, true)
	}})
	gone, other := dial(t, addr), dial(t, addr)
	gone.send("BLPOP", "queue", "0")
	<-asked
	gone.Close()
	for end := time.Now().Add(20 * time.Second); strings.Contains(other.do("CLIENT", "LIST"), "events=r cmd=blpop") && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
		select {
		case <-goOn:
		default:
			close(goOn)
		}
	}
	other.want(":1", "RPUSH", "queue", "job")
	other.want(":1", "LLEN", "queue")
	if !strings.Contains(other.do("INFO", "clients"), "blocked_clients:0\r") {
		t.Error("a client that has left waits")
	}
}
