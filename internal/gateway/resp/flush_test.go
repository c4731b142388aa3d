package resp_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Too many keys to remove one by one are flushed in transactions and scripts too, as a part of these.
func TestFlushLarge(t *testing.T) {
	tiertest.Standard(t)
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "SET", "a", "1")
	c.want("+OK", "EVAL", "return redis.call('flushdb')", "0")
	err := s.get("db0").Update(t.Context(), func(tx *db.Tx) error {
		for i := range 100_001 {
			tx.Set(fmt.Append(nil, i), db.Raw(nil), false)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	c.want("+OK", "CONFIG", "SET", "lua-time-limit", "20")
	if reply := c.do("EVAL", "redis.call('flushdb') while true do end", "0"); !strings.Contains(reply, "nothing of it was done") {
		t.Errorf("a script without end: %s", reply)
	}
	c.want(":100001", "DBSIZE")
	c.want(":1", "EXISTS", "7")
	c.wantExec("[+OK +OK :0 [] :1 [l]]", "SET a 1", "FLUSHDB", "EXISTS a 7", "KEYS *", "RPUSH l x", "KEYS *")
	c.want("[l]", "KEYS", "*")
	c.want(":0", "EXISTS", "a", "7")
}
