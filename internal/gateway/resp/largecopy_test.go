package resp_test

import (
	"context"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

// Keys that are larger than the limit of a command move to another database of the server.
func TestLargeKeysMove(t *testing.T) {
	addr, s := start(t, resp.Options{})
	for _, name := range []string{"db0", "db1"} {
		d, err := db.OpenMemory(db.Options{MaxUnitBytes: 64 << 10})
		if err != nil {
			t.Fatal(err)
		}
		s.put(name, d)
	}
	c, other := dial(t, addr), dial(t, addr)
	other.want("+OK", "SELECT", "1")
	c.want(":2000", strings.Fields("ZADD z"+repeated(2000, " # #"))...)
	c.want(":1", "EXPIREAT", "z", "9000000000")
	c.want(":1", "COPY", "z", "copy", "DB", "1")
	c.want(":0", "COPY", "z", "copy", "DB", "1")
	c.want(":1", "MOVE", "z", "1")
	c.want(":0", "DBSIZE")
	for _, key := range []string{"z", "copy"} {
		other.want(":2000", "ZCOUNT", key, "-inf", "+inf")
		other.want(":9000000000", "EXPIRETIME", key)
	}
}

// A key goes to another server's database as one payload, which is limited.
func TestLargeKeysMoveToAnotherServer(t *testing.T) {
	remote := startCluster(t, 1)
	d, err := db.OpenMemory(db.Options{MaxUnitBytes: 512 << 10})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Abort)
	addr, _ := start(t, resp.Options{Open: func(_ context.Context, _, name string, _ bool) (resp.Database, error) {
		if name != "db0" {
			return resp.Database{}, remote.primary()
		}
		return resp.Database{DB: d, Writer: true}, nil
	}})
	c, page := dial(t, addr), strings.Repeat("x", 10<<10)
	c.want(":20", strings.Fields("RPUSH fits"+repeated(20, " "+page))...)
	c.want(":60", strings.Fields("RPUSH exceeds"+repeated(60, " "+page))...)
	c.want(":1", "MOVE", "fits", "1")
	c.send("MOVE", "exceeds", "1")
	c.wantNext("-OOM")
	c.want("[exceeds]", "KEYS", "*")
	c.want("+OK", "SELECT", "1")
	c.want("[fits]", "KEYS", "*")
	c.want(":20", "LLEN", "fits")
}

// Small writes to many bitmaps add up in a transaction.
func TestBitmapsInTransactionAreLimited(t *testing.T) {
	c, _ := startWithLimit(t, 512<<10, 0, 0)
	c.runAll("MULTI" + repeated(20, "\nSETBIT # 500000 1"))
	c.send("EXEC")
	c.wantNext("-OOM")
	c.want(":1", "DBSIZE")
}
