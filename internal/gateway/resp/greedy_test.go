package resp_test

import (
	"io"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Who asks for a reply of 100 GB loses the connection, and others go on.
func TestEndlessReply(t *testing.T) {
	tiertest.Standard(t)
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "CONFIG", "SET", "proto-max-bulk-len", "1mb")
	c.want(":1", "HSET", "h", "f", strings.Repeat("x", 1<<20))
	c = dial(t, addr)
	c.send("HRANDFIELD", "h", "-100000", "WITHVALUES")
	if _, err := c.r.ReadByte(); err != io.EOF {
		t.Errorf("the connection goes on: %v", err)
	}
	dial(t, addr).want(":1", "HLEN", "h")
}

// Scripts of a few bytes take neither all of the stack nor all memory.
func TestGreedyScripts(t *testing.T) {
	tiertest.Standard(t)
	addr, _ := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "CONFIG", "SET", "lua-time-limit", "60000")
	deep := "return " + strings.Repeat("#", 20_000) + "x"
	const large = "local s, t = ('x'):rep(2^20), {} for i = 1, 300 do t[i] = s end "
	for _, x := range []struct {
		want string
		args []string
	}{
		{"too many syntax levels", []string{"SCRIPT", "LOAD", deep}},
		{"too many syntax levels", []string{"FUNCTION", "LOAD", "#!lua name=deep\n" + deep}},
		{"too many syntax levels", []string{"EVAL", "return select(2, loadstring(ARGV[1]))", "0", deep}},
		{"used more than", []string{"EVAL", "return #cmsgpack.pack(('x'):rep(2^28))", "0"}},
		{"used more than", []string{"EVAL", large + "return #table.concat(t)", "0"}},
		{"used more than", []string{"EVAL", large + "return redis.call('rpush', 'k', unpack(t))", "0"}},
		{"used more than", []string{"EVAL", large + "return " + strings.Repeat("s .. ", 300) + "s", "0"}},
		{"too many captures", []string{"EVAL", "return string.find('a', string.rep('(', 8000000))", "0"}},
	} {
		if reply := c.do(x.args...); !strings.Contains(reply, x.want) {
			t.Errorf("%.90q: %.90s", x.args, reply)
		}
	}
}
