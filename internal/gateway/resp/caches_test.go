package resp_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// startWithCaches serves with a share for caches of about 1 MiB.
func startWithCaches(t *testing.T) (addr string, share *budget.Share) {
	pool := budget.New(8 << 20)
	addr, _ = start(t, resp.Options{Memory: pool})
	return addr, pool.Share(budget.RedisCaches)
}

// Whatever clients make the server keep counts in the share, and stays within it.
func TestCachesStayWithinTheirShare(t *testing.T) {
	name := func(i int) string { return fmt.Sprint(i, strings.Repeat("x", 20<<10)) }
	for what, request := range map[string]func(c *client, i int){
		"texts": func(c *client, i int) { c.do("SCRIPT", "LOAD", "return '"+name(i)+"'") },
		"chunks": func(c *client, i int) {
			c.do("SCRIPT", "LOAD", fmt.Sprint("local a=", i, strings.Repeat(" a=a*a", 150)))
		},
		"interpreters": func(c *client, i int) {
			c.do("SELECT", fmt.Sprint(i%16))
			c.do("EVAL", "return 1", "0")
		},
		"tracked keys": func(c *client, i int) {
			if i == 0 {
				c.runAll("SET k v\nHELLO 3\nCLIENT TRACKING on")
			}
			c.pushedBefore("EXISTS", name(i))
		},
		"cursors": func(c *client, i int) {
			c.do("SET", name(i), "v")
			c.do("SCAN", "0", "MATCH", fmt.Sprint(i, "x*"), "COUNT", "1")
		},
	} {
		addr, share := startWithCaches(t)
		c, peak := dial(t, addr), int64(0)
		for i := range 100 {
			request(c, i)
			peak = max(peak, share.Used())
		}
		if peak < share.Limit()/16 || peak > share.Limit()/2 {
			t.Errorf("%s took %d of %d bytes", what, peak, share.Limit())
		}
	}
}

// When the share shrinks, clients are notified of their keys, and loaded scripts still run.
func TestCachesShrink(t *testing.T) {
	addr, share := startWithCaches(t)
	c, tracker := dial(t, addr), dial(t, addr)
	sum := c.do("SCRIPT", "LOAD", "#!lua\nlocal a=1"+strings.Repeat(" a=a*a", 150)+" return a")
	c.want(":1", "EVALSHA", sum, "0")
	tracker.runAll("HELLO 3\nCLIENT TRACKING on\nGET k")
	share.Resize(0)
	tracker.hears("[invalidate [k]]")
	awaitCondition(t, "only the text is left", func() bool { return share.Used() < 2<<10 })
	c.want(":1", "EVALSHA", sum, "0")
}

// The invalidations that wait for all clients together are limited.
func TestPendingInvalidationsAreLimited(t *testing.T) {
	addr, _ := startWithCaches(t)
	c, tracker := dial(t, addr), dial(t, addr)
	tracker.runAll("SET k v\nHELLO 3\nCLIENT TRACKING on BCAST\nGET k")
	c.want("+OK", "MSET", strings.Repeat("a", 100<<10), "1", "b", "2")
	tracker.hears(invalidAll)
}

func TestScriptLimitFollowsBudget(t *testing.T) {
	addr, _ := start(t, resp.Options{Memory: budget.New(budget.MinMemory)})
	c := dial(t, addr)
	c.send("EVAL", "return #('x'):rep(80 * 2^20)", "0")
	c.wantNext("-ERR the script used more than 70 MB")
}

// What a client keeps is refused at the limit, and counts no more once it has ended. Others can still keep a little.
func TestClientStateIsLimited(t *testing.T) {
	addr, share := startWithCaches(t)
	half := strings.Repeat("x", int(share.Ceiling()*2/3))
	for _, row := range []struct{ begin, end []string }{
		{[]string{"CLIENT", "SETNAME", half}, []string{"CLIENT", "SETNAME", ""}},
		{[]string{"SUBSCRIBE", half[:len(half)/3]}, []string{"UNSUBSCRIBE"}},
		{[]string{"WATCH", half[:len(half)/2]}, []string{"UNWATCH"}},
	} {
		first, second := dial(t, addr), dial(t, addr)
		if reply := first.do(row.begin...); reply[0] == '-' {
			t.Fatalf("%s: %.80s", row.begin[0], reply)
		}
		for _, request := range [][]string{row.begin, {"BLPOP", half[:len(half)/2], "0"}} {
			second.send(request...)
			second.wantNext("-OOM clients' names")
		}
		second.want("+OK", "WATCH", "small")
		second.runAll("MULTI")
		if failed := second.do("EXEC") == "(nil)"; failed != (row.begin[0] == "WATCH") {
			t.Errorf("after a refused %s, a transaction has failed: %v", row.begin[0], failed)
		}
		first.do(row.end...)
		if reply := second.do(row.begin...); reply[0] == '-' {
			t.Errorf("%s after the other has ended: %.80s", row.begin[0], reply)
		}
		second.do(row.end...)
	}
}
