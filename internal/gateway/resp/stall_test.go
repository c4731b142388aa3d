package resp_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

// While an index may stall, the loop gives it no batch: walks do without, and other commands pause for it.
func TestStalledIndexGetsNoBatchFromTheLoop(t *testing.T) {
	flushing, resume := make(chan struct{}), make(chan struct{})
	begin := sync.OnceFunc(func() { close(flushing) })
	memory := db.NewMemory(1 << 20)
	defer memory.Close()
	d, err := db.OpenFS(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			begin()
			<-resume
		}
		return nil
	})), db.Options{Memory: memory, MaxUnitBytes: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	addr, s := start(t, resp.Options{})
	defer close(resume)
	s.put("db0", d)
	long := strings.Repeat("x", 5<<20)
	if err := d.Update(t.Context(), func(tx *db.Tx) error { tx.Set([]byte("long"), db.Raw([]byte(long)), false); return nil }); err != nil {
		t.Fatal(err)
	}
	<-flushing
	c := dial(t, addr)
	c.want("+OK", "SET", "k", "v")
	s.server.SetSlices(time.Hour)
	for _, row := range []struct {
		change, changed, next, reply string
		pauses                       int
	}{
		{"RPUSH l" + repeated(100, " #"), ":100", "LPOS l " + element(99), ":99", 0},
		{"SET k v", "+OK", "GET long", long, 1},
		{"RPUSH l" + repeated(500, " #"), ":600", "LPOP l 1", "[" + element(0) + "]", 1},
	} {
		before := s.server.Pauses()
		c.pipeline(row.change, row.next)
		if c.hears(row.changed, row.reply); s.server.Pauses()-before != row.pauses {
			t.Errorf("%s has paused %d times", row.next, s.server.Pauses()-before)
		}
	}

	waiter := c.another() // Its attempt cannot pause, and is served all the same.
	waiter.send("BLMPOP", "0", "1", "jobs", "LEFT")
	c.awaitBlocked("1")
	c.pipeline("RPUSH jobs"+repeated(500, " #"), "LLEN jobs")
	c.hears(":500", ":499")
	waiter.hears("[jobs [" + element(0) + "]]")
}
