package resp_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// Debian's Redis is too old for these; the replies are those of Redis 8.
const laterCommands = `
ZADD z 1.5 a 2 b => :2
ZRANK z b WITHSCORE => [:1 2]
ZREVRANK z a withscore => [:1 1.5]
ZRANK z none WITHSCORE => (nil)
ZRANK z a WITHSCORES => -ERR syntax error
ZRANK z a WITHSCORE x => -ERR wrong number of arguments for 'zrank' command
HSET h f 1 g 2 => :2
HSCAN h 0 NOVALUES => [0 [f g]]
HSCAN h 0 NOVALUES MATCH g COUNT 5 => [0 [g]]
HSCAN h 0 MATCH novalues => [0 []]
ZSCAN z 0 NOVALUES => -ERR NOVALUES option can only be used in HSCAN
SCAN 0 NOVALUES => -ERR NOVALUES option can only be used in HSCAN
XREAD STREAMS s + => (nil)
XADD s 1-1 f 1 => 1-1
XADD s 2-0 f 2 => 2-0
XREAD COUNT 5 STREAMS s none + + => [[s [[2-0 [f 2]]]]]
XDEL s 2-0 => :1
XREAD BLOCK 0 STREAMS s + => [[s [[1-1 [f 1]]]]]
XDEL s 1-1 => :1
XREAD STREAMS s + => (nil)
XGROUP CREATE s g 0 => +OK
XREADGROUP GROUP g c STREAMS s + => -ERR The + ID is meaningless in the context of XREADGROUP
WAITAOF 1 0 0 => [:1 :0]
WAITAOF 2 0 0 => -ERR value is out of range, value must between 0 and 1
WAITAOF 0 -1 0 => -ERR value is out of range, must be positive
WAITAOF 0 0 -1 => -ERR timeout is negative
CLIENT SETINFO LIB-NAME mine(v1) => +OK
CLIENT SETINFO lib-ver 1.2 => +OK
CLIENT SETINFO lib-ver 1~2 => -ERR lib-ver cannot contain spaces, newlines or special characters.
CLIENT SETINFO color red => -ERR Unrecognized option 'color'
CLIENT NO-TOUCH on => +OK
CLIENT NO-TOUCH maybe => -ERR syntax error
CLIENT NO-EVICT maybe => -ERR syntax error
CLIENT KILL MAXAGE 100000 => :0
CLIENT KILL MAXAGE 0 => -ERR maxage should be greater than 0
CLIENT KILL MAXAGE x => -ERR maxage is not an integer or out of range
CLIENT KILL TYPE master => :0
CLIENT KILL TYPE odd => -ERR Unknown client type 'odd'`

func TestLaterCommands(t *testing.T) {
	for server := range 2 {
		c := startCluster(t, 2).dial(server, "alice")
		for line := range strings.Lines(strings.TrimSpace(laterCommands)) {
			command, want, _ := strings.Cut(strings.TrimSpace(line), " => ")
			if have := c.runAll(command)[0]; !strings.HasPrefix(have, want) {
				t.Errorf("%s: %s, want %s", command, have, want)
			}
		}
		if info := c.do("CLIENT", "INFO"); !strings.HasSuffix(info, " lib-name=mine(v1) lib-ver=1.2\n") {
			t.Errorf("CLIENT INFO: %s", info)
		}
	}
}

func TestClientFilters(t *testing.T) {
	addr, s := start(t, resp.Options{})
	old := dial(t, addr)
	old.want("[subscribe c :1]", "SUBSCRIBE", "c")
	s.server.AgeClients()
	c, young := dial(t, addr), dial(t, addr)
	young.want("+PONG", "PING")
	if normal, pubsub := c.do("CLIENT", "LIST", "TYPE", "normal"), c.do("CLIENT", "LIST", "TYPE", "PUBSUB"); strings.Count(normal, "\n") != 2 || strings.Count(pubsub, "\n") != 1 {
		t.Errorf("normal:\n%spubsub:\n%s", normal, pubsub)
	}
	c.want(":1", "CLIENT", "KILL", "MAXAGE", "3000")
	old.isClosed()
	young.want("+PONG", "PING")
}

func TestSubscribeInTransaction(t *testing.T) {
	const commands = "SET n 0\nMULTI\nINCR n\nSUBSCRIBE a\nINCR n\nPSUBSCRIBE p*\nSUBSCRIBE b\nUNSUBSCRIBE b\nEVAL return~7 0\nEXEC"
	want := redis(t).runAll(commands)
	servers := startCluster(t, 2)
	for server := range 2 {
		c, publisher := servers.dial(server, "alice"), servers.dial(1-server, "alice")
		if have := c.runAll(commands); !slices.Equal(have, want) {
			t.Errorf("%q, Redis says %q", have, want)
		}
		publisher.do("PUBLISH", "a", "at once")
		c.hears("[message a at once]")
	}
}

// A transaction that is rolled back has subscribed to nothing, and one that pauses answers in order.
func TestSubscribeBesideScripts(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c, other := dial(t, addr), dial(t, addr)
	other.want("+OK", "CONFIG", "SET", "lua-time-limit", "600000")
	for _, script := range []string{spin, waitForListener + "return 1"} {
		c.runAll("MULTI\nSUBSCRIBE a")
		c.want("+QUEUED", "EVAL", script, "0")
		c.send("EXEC")
		awaitScript(t, s)
		other.want(":0", "PUBLISH", "a", "too early")
		if script == spin {
			other.want("+OK", "SCRIPT", "KILL")
			c.wantNext("-EXECABORT")
			c.want("+PONG", "PING")
		}
	}
	other.send("SUBSCRIBE", "go")
	c.hears("[[subscribe a :1] :1]")
}
