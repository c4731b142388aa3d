package resp_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Too many keys to remove one by one are refused in transactions and scripts, and no matter to FLUSHALL.
func TestFlushLarge(t *testing.T) {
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
	c.want("+OK", "MULTI")
	c.want("+QUEUED", "FLUSHDB")
	for _, reply := range []string{c.do("EXEC"), c.do("EVAL", "return redis.call('flushdb')", "0")} {
		if !strings.Contains(reply, "-ERR remove 100001 keys in a transaction or script") {
			t.Errorf("FLUSHDB as a part of more: %s", reply)
		}
	}
	c.want(":100001", "DBSIZE")
	c.want("+OK", "FLUSHALL")
	c.want(":0", "DBSIZE")
}
