package resp_test

import (
	"context"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

// dialWithSmallUnits serves two databases whose commands may take 64 KiB.
func dialWithSmallUnits(t *testing.T) (*client, *resp.Server) {
	addr, s := start(t, resp.Options{})
	for _, name := range []string{"db0", "db1"} {
		d, err := db.OpenMemory(db.Options{MaxUnitBytes: 64 << 10})
		if err != nil {
			t.Fatal(err)
		}
		s.put(name, d)
	}
	return dial(t, addr), s.server
}

// Keys that are larger than the limit of a command move to another database of the server.
func TestLargeKeysMove(t *testing.T) {
	c, _ := dialWithSmallUnits(t)
	other := c.another()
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

// Commands that spill, or that go on outside of their turn, give the same results if they pause all the time.
func TestLargeChangesPause(t *testing.T) {
	c, s := dialWithSmallUnits(t)
	c.want(":2000", strings.Fields("ZADD z"+repeated(2000, " # #"))...)
	s.SetSlices(0)
	for _, row := range [][2]string{{"COPY z copy", ":1"}, {"ZREMRANGEBYRANK copy 0 899", ":900"}, {"MOVE copy 1", ":1"},
		{"RESTORE l 0", "+OK"}} {
		a, before := strings.Fields(row[0]), s.Pauses()
		if a[0] == "RESTORE" {
			a = append(a, resp.ListPayload(2000))
		}
		if c.want(row[1], a...); s.Pauses() == before {
			t.Errorf("%s has not paused", row[0])
		}
	}
	c.runAll("MULTI\nCOPY z undone\nZUNIONSTORE large 1 z")
	c.send("EXEC")
	c.wantNext("-OOM")
	c.want("[l z]", "KEYS", "*")
	c.want(":2000", "LLEN", "l")
	c.want("+OK", "SELECT", "1")
	c.want(":1100", "ZCOUNT", "copy", element(900), "+inf")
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
