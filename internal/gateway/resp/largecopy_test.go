package resp_test

import (
	"cmp"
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

// A key that is changed during its MOVE stays where it was, with the change.
func TestBusyKeyDoesNotMove(t *testing.T) {
	for _, row := range [][4]string{
		{"RPUSH k a b", "LPOP k", "LLEN k", ":1"},
		{"XADD k 1 f v\nXGROUP CREATE k g 0\nXREADGROUP GROUP g c STREAMS k >", "XACK k g 1", "XACK k g 1", ":0"},
	} {
		p := startPausing(t, true)
		mover, c := dial(t, p.addr), dial(t, p.addr)
		c.runAll(row[0])
		p.during("db1", func() { mover.send("MOVE", "k", "1") }, func() { c.runAll(row[1]) })
		mover.wantNext("-TRYAGAIN the key was changed")
		c.want(row[3], strings.Fields(row[2])...)
		c.want("+OK", "SELECT", "1")
		c.want(":0", "DBSIZE")
		mover.want(":1", "MOVE", "k", "1")
		mover.want(":0", "DBSIZE")
	}
}

// The source of a long COPY does not count as idle.
func TestCopyKeepsItsSource(t *testing.T) {
	p := startPausing(t, true)
	c := dial(t, p.addr)
	c.want("+OK", "SET", "k", "v")
	p.during("db1", func() { c.send("COPY", "k", "k", "DB", "1") }, func() {
		if p.server.IdleAround(func() {}); !p.server.Holds(p.get("db0")) {
			t.Error("the source was released")
		}
	})
	c.wantNext(":1")
}

// A copy at another server is not taken back, and the reply says so.
func TestBusyKeyMovesToAnotherServer(t *testing.T) {
	remote := startCluster(t, 1)
	d, err := db.OpenMemory(db.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Abort)
	addr, _ := start(t, resp.Options{Open: func(ctx context.Context, _, name string, _ bool) (resp.Database, error) {
		if name == "db0" {
			return resp.Database{DB: d, Writer: true}, nil
		}
		err := d.Update(ctx, func(tx *db.Tx) error { _, err := tx.SAdd([]byte("k"), []byte("late")); return err })
		return resp.Database{}, cmp.Or[error](err, remote.primary())
	}})
	c := dial(t, addr)
	c.want(":1", "SADD", "k", "early")
	c.send("MOVE", "k", "1")
	c.wantNext("-ERR the key was copied, but")
	c.want(":2", "SCARD", "k")
}
