package resp_test

import (
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

// pausing is a server whose next opening of a database can be held up.
type pausing struct {
	*shelf
	addr          string
	name          atomic.Pointer[string]
	before        bool // If set, the pause comes before the lookup, not after.
	paused, goOn  chan struct{}
	swaps         atomic.Int64
	versionsOwner atomic.Int64 // The database with this number stands for every version.
}

func startPausing(t *testing.T, before bool) *pausing {
	p := &pausing{before: before, paused: make(chan struct{}), goOn: make(chan struct{})}
	_, p.shelf = start(t, resp.Options{})
	swap := p.swapper(resp.Options{Open: p.shelf.open})
	started := make(chan struct{})
	defer close(started)
	var s *shelf
	p.addr, s = start(t, resp.Options{
		Open: p.open,
		Swap: func(ctx context.Context, user, first, second string) error {
			<-started // The swap reads p.server.
			defer p.swaps.Add(1)
			return swap(ctx, user, first, second)
		},
		Revisions: func(_ context.Context, _ string, names []string) ([]int64, error) {
			revisions := make([]int64, len(names))
			for i, name := range names {
				if p.get(name) != nil {
					revisions[i] = 1 + p.swaps.Load()
				}
			}
			return revisions, nil
		},
	})
	p.server = s.server
	return p
}

func (p *pausing) open(ctx context.Context, user, name string, create bool) (resp.Database, error) {
	if strings.Contains(name, "@") {
		owner := p.versionsOwner.Load()
		d, err := p.shelf.open(ctx, user, []string{"db0", "db1"}[owner], false)
		d.VersionOf = atoll.MediumID(1 + owner)
		return d, err
	}
	wanted := p.name.Load()
	if wanted == nil || *wanted != name || !p.name.CompareAndSwap(wanted, nil) {
		return p.shelf.open(ctx, user, name, create)
	}
	pause := func() { p.paused <- struct{}{}; <-p.goOn }
	if p.before {
		pause()
	} else {
		defer pause()
	}
	return p.shelf.open(ctx, user, name, create)
}

// during runs fn while the request that send makes is held up at opening a database.
func (p *pausing) during(name string, send, fn func()) {
	p.name.Store(&name)
	send()
	<-p.paused
	defer func() { p.goOn <- struct{}{} }()
	fn()
}

// A COPY or MOVE whose source becomes its target does not overwrite what was written meanwhile.
func TestSwapOvertakesCopy(t *testing.T) {
	for command, meanwhile := range map[string][2]string{"COPY k k DB 1 REPLACE": {"SET k new", "new"}, "MOVE k 1": {"DEL k", "(nil)"}} {
		p := startPausing(t, true)
		copier, c := dial(t, p.addr), dial(t, p.addr)
		c.want("+OK", "SET", "k", "old")
		p.during("db1", func() { copier.send(strings.Fields(command)...) }, func() { c.runAll(meanwhile[0] + "\nSWAPDB 0 1\nSELECT 1") })
		copier.wantNext("-TRYAGAIN")
		c.want(meanwhile[1], "GET", "k")
	}
}

// FLUSHALL and SYNC report no success if they may have met one database twice and another never.
func TestSwapOvertakesAllDatabases(t *testing.T) {
	p := startPausing(t, true)
	c, flusher := dial(t, p.addr), dial(t, p.addr)
	c.runAll("SET k 0\nSELECT 15\nSET k 15")
	swap := func() { c.want("+OK", "SWAPDB", "0", "15") }
	complete := func(meanwhile func()) bool {
		saver := dial(t, p.addr)
		saver.want("+OK", "REPLCONF", "rdb-only", "1")
		p.during("db7", func() { saver.send("SYNC") }, meanwhile)
		all, err := io.ReadAll(saver.r)
		if err != nil {
			t.Fatal(err)
		}
		head, file, _ := strings.Cut(string(all), "\r\n")
		mark, begun := strings.CutPrefix(head, "$EOF:")
		return begun && strings.HasSuffix(file, mark)
	}
	if complete(swap) {
		t.Error("a file lacks a database, and has its end mark")
	}
	if !complete(func() { c.runAll("SELECT 9\nSET k 9") }) {
		t.Error("a new database has spoiled the file")
	}
	p.during("db7", func() { flusher.send("FLUSHALL") }, swap)
	flusher.wantNext("-TRYAGAIN databases were swapped")
	flusher.want("+OK", "FLUSHALL")
	flusher.want(":0", "DBSIZE")
}

// A transaction does not see one database as missing before a swap and another as it is after the swap.
func TestSwapOvertakesTransaction(t *testing.T) {
	for selected, want := range []string{"[(nil) +OK v]", "[v +OK (nil)]"} {
		p := startPausing(t, false)
		c, reader := dial(t, p.addr), dial(t, p.addr)
		c.want("+OK", "SET", "k", "v")
		reader.runAll([]string{"MULTI\nGET k\nSELECT 1\nGET k", "SELECT 1\nMULTI\nGET k\nSELECT 0\nGET k"}[selected])
		p.during("db1", func() { reader.send("EXEC") }, func() { c.runAll("SWAPDB 0 1\nGET k") })
		reader.hears(want)
	}
}

// The name of a version means the other database's after a swap, but never for a client that has
// selected it before.
func TestSwapAndSelectedVersions(t *testing.T) {
	p := startPausing(t, false)
	early, late := dial(t, p.addr), dial(t, p.addr)
	early.runAll("SET k first\nSELECT 1\nSET k second\nSELECT db0@3")
	early.want("first", "GET", "k")
	p.versionsOwner.Store(1)
	early.want("first", "GET", "k")
	late.wantExec("[+OK second]", "SELECT db0@3", "GET k")
	late.want("second", "GET", "k")
	const refusal = "-ERR the name of the selected version now means another database; SELECT it again"
	early.want(refusal, "GET", "k")
	early.wantExec(refusal, "GET k")
	early.want("+OK", "SELECT", "db0@3")
	early.want("second", "GET", "k")

	p.server.Idle()
	early.want("second", "GET", "k")
	p.versionsOwner.Store(0)
	p.server.Idle()
	early.want(refusal, "GET", "k")
}

// A swap is called off when its client hangs up, also at another server. While it may yet be done,
// the same request, which a library sends after a timeout, gets an error that is not retried.
func TestSwapOfClientThatHangsUp(t *testing.T) {
	for _, forwarded := range []bool{false, true} {
		servers := startCluster(t, 0)
		begun, calledOff, end := make(chan struct{}), make(chan struct{}), make(chan struct{})
		var calls atomic.Int64
		ln, primary := servers.listen()
		direct, _ := start(t, resp.Options{Swap: func(ctx context.Context, _, _, _ string) error {
			if calls.Add(1) > 1 {
				return nil
			}
			close(begun)
			if <-ctx.Done(); ctx.Err() != context.Canceled {
				t.Errorf("the swap has ended with %v", ctx.Err())
			}
			close(calledOff)
			<-end
			return ctx.Err()
		}}, ln)
		addr := direct
		if forwarded {
			addr, _ = start(t, resp.Options{Swap: func(context.Context, string, string, string) error { return primary }})
		}
		gone, c := dial(t, addr), dial(t, direct)
		gone.send("SWAPDB", "0", "1")
		<-begun
		if err := gone.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		<-calledOff
		c.want("-ERR the databases were not swapped: the same SWAPDB of a client that has hung up may yet be done", "SWAPDB", "1", "0")
		c.want("+OK", "SWAPDB", "0", "2")
		close(end)
		gone.wantNext("-ERR ")
		c.until("+OK", "SWAPDB", "0", "1")
	}
}

// A transaction that runs at another server does not select a version that this one held before a swap.
func TestSwapAndVersionSelectedRemotely(t *testing.T) {
	p := startPausing(t, false)
	dial(t, p.addr).runAll("SET k first\nSELECT 1\nSET k second")
	ln, primary := startCluster(t, 0).listen()
	start(t, resp.Options{Open: p.open}, ln)
	addr, _ := start(t, resp.Options{Open: func(ctx context.Context, user, name string, create bool) (resp.Database, error) {
		if resp.Numbered(name) {
			return resp.Database{}, primary
		}
		return p.open(ctx, user, name, create)
	}})
	early, late := dial(t, addr), dial(t, addr)
	early.want("+OK", "SELECT", "db0@3")
	p.versionsOwner.Store(1)
	late.want("first", "GET", "k")
	late.wantExec("[+OK second]", "SELECT db0@3", "GET k")
	late.want("second", "GET", "k")
}

// A MOVE whose source is closed after the key was stored does not say that nothing was done.
func TestMoveLosesSource(t *testing.T) {
	p := startPausing(t, false)
	mover, c := dial(t, p.addr), dial(t, p.addr)
	mover.want("+OK", "SET", "k", "v")
	c.want("+OK", "SELECT", "1")
	source := p.get("db0")
	var turn *db.Tx
	p.during("db1", func() { mover.send("MOVE", "k", "1") }, func() { turn = source.Enter() })
	c.until("v", "GET", "k")
	var closing sync.WaitGroup
	closing.Go(source.Abort)
	awaitCondition(t, "the source to fail", func() bool { return source.Err() != nil })
	turn.Leave()
	closing.Wait()
	mover.wantNext("-ERR the key was copied, but")
}
