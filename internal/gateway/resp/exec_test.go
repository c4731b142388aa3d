package resp_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// exec runs commands as a transaction and returns the reply to EXEC. Words are parted by
// spaces; an underscore stands for a space within one.
func (c *client) exec(commands ...string) string {
	c.t.Helper()
	c.want("+OK", "MULTI")
	for _, command := range commands {
		words := strings.Fields(command)
		for i := range words {
			words[i] = strings.ReplaceAll(words[i], "_", " ")
		}
		c.want("+QUEUED", words...)
	}
	return c.do("EXEC")
}

// wantExec fails the test unless the reply to a transaction begins so.
func (c *client) wantExec(reply string, commands ...string) {
	c.t.Helper()
	if have := c.exec(commands...); !strings.HasPrefix(have, reply) {
		c.t.Errorf("%q: %s, want %s", commands, have, reply)
	}
}

// A transaction that no crash could leave whole is refused, and nothing of it is done.
func TestExecChangesOneDatabase(t *testing.T) {
	addr, s := start(t, resp.Options{})
	unopened, err := db.OpenMemory(db.Options{})
	if err == nil {
		err = unopened.Update(t.Context(), func(tx *db.Tx) error { tx.Set([]byte("k"), db.Raw(nil), false); return nil })
	}
	if err != nil {
		t.Fatal(err)
	}
	s.put("db5", unopened)
	c := dial(t, addr)
	c.want("+OK", "SET", "k", "0")
	c.want("+OK", "CONFIG", "SET", "lua-time-limit", "20")
	for _, commands := range [][]string{
		{"SET k 1", "SELECT 1", "SET k 1"},
		{"SELECT 1", "EVAL return_redis.call('set','k',1) 0", "SELECT 0", "DEL k"},
		{"FLUSHALL"},
		{"FLUSHDB", "SELECT 5", "FLUSHDB"},
		{"MOVE k 1", "DEL k"},
		{"COPY k k DB 1", "DEL k"},
		{"SET k 1", "SELECT 1", "SELECT 0", "EVAL while_true_do_end 0"},
	} {
		c.wantExec("-EXECABORT", commands...)
		c.want("0", "GET", "k")
		c.want("+OK", "SELECT", "1")
		c.want(":0", "DBSIZE")
		c.want("+OK", "SELECT", "0")
	}
	c.wantExec("[0 +OK +OK +OK]", "GET k", "SELECT 2", "SET k 2", "SELECT 0")
	c.wantExec("[+OK +OK +OK +OK +OK]", "SELECT 3", "FLUSHDB", "SELECT 2", "FLUSHDB", "SELECT 0")
	c.wantExec("[:1 :1]", "COPY k l DB 0", "DEL l")
	c.want(":1", "DEL", "k")
	c.wantExec("[+OK +OK :0]", "FLUSHALL", "SELECT 5", "DBSIZE")
	c.wantExec("[+OK +OK +OK :1]", "SET a 1", "FLUSHALL", "SET b 1", "DBSIZE")
}

// Another user of a database, whose every turn ends a batch, never comes between the commands
// of a transaction that looks into other databases on its way.
func TestExecIsOneUnit(t *testing.T) {
	tiertest.Standard(t)
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SELECT", "1")
	c.want("+OK", "SET", "other", "1")
	c.want("+OK", "SELECT", "0")
	c.want("+OK", "MSET", "a", "0", "b", "0")
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() {
		for ctx.Err() == nil {
			_ = s.get("db0").View(ctx, func(tx *db.Tx) error {
				a, _ := tx.Get([]byte("a"))
				if b, _ := tx.Get([]byte("b")); !bytes.Equal(a, b) {
					t.Errorf("saw a=%s and b=%s", a.Text(), b.Text())
					stop()
				}
				return nil
			})
		}
	})
	for i := 1; i <= 30 && ctx.Err() == nil; i++ {
		c.want("+OK", "MULTI")
		for _, command := range [][]string{{"INCR", "a"}, {"SELECT", "1"}, {"EVAL_RO", "for i=1,20000 do end", "0"}, {"SELECT", "0"}, {"INFO"}, {"INCR", "b"}} {
			c.want("+QUEUED", command...)
		}
		if reply := c.do("EXEC"); !strings.HasSuffix(reply, fmt.Sprintf(" :%d]", i)) {
			t.Fatal(reply)
		}
	}
}
