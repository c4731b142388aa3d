package disks

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/catalog/kv"
	"github.com/atollstore/atoll/internal/cluster/member"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// hangTime is how long an injected hang lasts.
const hangTime = time.Hour

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// withDisks runs a test in a bubble, on a set whose two disks are watched and reported.
func withDisks(t *testing.T, test func(t *testing.T, d *Set, bad, good *Disk)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), slog.New(slog.DiscardHandler)
		memory := kv.NewMemory(kv.MemoryOptions{})
		defer memory.Close()
		cat, err := catalog.Open(ctx, memory.Client("test"), log)
		must(t, err)
		defer cat.Close()
		cluster, err := cat.Init(ctx, catalog.Cluster{ID: atoll.UUID{1}, Level: catalog.Level})
		must(t, err)
		session, err := cat.OpenSession(ctx, catalog.Process{Host: "host"})
		must(t, err)
		defer session.Close(ctx)
		dataDir, err := member.OpenHome(ctx, &member.Config{Data: t.TempDir(), Roles: []string{member.ControllerRole}})
		must(t, err)
		defer dataDir.Close()
		nodes := stream.NewNodes(stream.NodesOptions{Catalog: cat})
		defer nodes.Close()
		d := New(Options{
			Catalog: cat, Nodes: nodes, DataDir: dataDir, Session: func() *catalog.Session { return session }, Cluster: cluster.ID,
			Addr: "127.0.0.1:1", DiskLimit: 1 << 30, Memory: budget.New(1 << 30), Log: log, Faults: true,
		})
		// OpenAll would start the queue of reads, which waits in the kernel and so stops a bubble's clock.
		d.History = &diskHistory{file: dataDir.Path(DiskHistoryFile)}
		for range 2 {
			_, err := d.open(ctx, t.TempDir(), true)
			must(t, err)
		}
		watching, stop := context.WithCancel(ctx)
		d.stopWatch = stop
		d.watcher.Go(func() { d.watch(watching) })
		d.watcher.Go(func() { d.Report(watching) })
		bad := d.List()[0]
		test(t, d, bad, d.List()[1])
		bad.fault.Heal()
		if watching.Err() == nil {
			must(t, d.Close())
		}
		time.Sleep(hangTime) // The calls that were left behind end.
	})
}

func wantCondition(t *testing.T, d *Set, k *Disk, want string) {
	t.Helper()
	if n := d.cat.State().Nodes[k.Record.ID]; Condition(n) != want {
		t.Errorf("node %d is %s, want %s", n.ID, Condition(n), want)
	}
}

// hangWrites makes a disk's writes hang, with a call of its node among them. Its other calls answer.
func hangWrites(k *Disk, d time.Duration) {
	k.fault.Inject(host.Rule{Ops: host.OpCreate, Delay: d})
	go func() {
		_ = k.Node.Create(context.Background(), atoll.SegmentID{Medium: 1, Ordinal: 1, Copyset: 1}, 1, 64)
	}()
	synctest.Wait()
}

// A disk that hangs is silent, and one that returns errors is read-only, until they work again.
func TestBrokenDiskIsReported(t *testing.T) {
	for _, c := range []struct {
		name, want string
		spoil      func(*Disk)
	}{
		{"errors", "read-only", func(k *Disk) { k.fault.Inject(host.Rule{Ops: host.OpSpace, Err: atoll.ErrIO}) }},
		{"all calls hang", "silent", func(k *Disk) { k.fault.Inject(host.Rule{Ops: host.OpAny, Delay: time.Minute}) }},
		{"writes hang", "silent", func(k *Disk) { hangWrites(k, time.Minute) }},
		{"writes are slow", "up", func(k *Disk) { hangWrites(k, hangAfter/2) }},
		{"node stopped", "up", func(k *Disk) { _ = k.Node.Close() }},
	} {
		t.Run(c.name, func(t *testing.T) {
			withDisks(t, func(t *testing.T, d *Set, bad, good *Disk) {
				c.spoil(bad)
				time.Sleep(30 * time.Second)
				wantCondition(t, d, bad, c.want)
				wantCondition(t, d, good, "up")
				began := time.Now()
				if must(t, d.Register(t.Context())); time.Since(began) > ReportTimeout {
					t.Errorf("registering again takes %v", time.Since(began))
				}
				bad.fault.Heal()
				time.Sleep(2 * time.Minute)
				wantCondition(t, d, bad, "up")
			})
		})
	}
}

// The stop waits for a slow step, and leaves one behind only for a hung disk. The other disk is then free.
func TestStopWithHungDisk(t *testing.T) {
	withDisks(t, func(t *testing.T, d *Set, bad, good *Disk) {
		slow := func() error { time.Sleep(time.Minute); return atoll.ErrIO }
		if err := d.UnlessHung(time.Now(), slow); !errors.Is(err, atoll.ErrIO) {
			t.Errorf("a slow step without a hung disk: %v", err)
		}
		hangWrites(bad, hangTime)
		began := time.Now()
		must(t, d.UnlessHung(began.Add(time.Minute), d.Close))
		if took := time.Since(began); took != time.Minute {
			t.Errorf("the stop takes %v", took)
		}
		n, err := d.openNode(good, good.Record.ID)
		must(t, err)
		must(t, n.Close())
	})
}

// A disk that vanishes while a call hangs on it goes down, holds up no other, and is served again only after that call.
func TestDropHungDisk(t *testing.T) {
	withDisks(t, func(t *testing.T, d *Set, bad, good *Disk) {
		hangWrites(bad, 5*time.Minute)
		for _, k := range []*Disk{bad, good} {
			must(t, os.Rename(k.Path, k.Path+".away"))
		}
		time.Sleep(time.Minute)
		for _, k := range []*Disk{bad, good} {
			wantCondition(t, d, k, "down")
			must(t, os.Rename(k.Path+".away", k.Path))
		}
		time.Sleep(time.Minute)
		wantCondition(t, d, good, "up")
		wantCondition(t, d, bad, "down")
		if hung := d.hung(); len(hung) != 1 || hung[0] != bad.Path {
			t.Errorf("hung disks: %v", hung)
		}
		bad.fault.Heal()
		time.Sleep(10 * time.Minute)
		wantCondition(t, d, bad, "up")
	})
}

// Probes share one time limit, and each that exceeds it reports its end.
func TestUnanswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, takes := time.Now(), map[string]time.Duration{"slow": probeTimeout - time.Second, "a": time.Minute, "b": time.Hour}
		hung := unanswered(t.Context(), []string{"a", "b", "quick", "slow"}, func(path string) { time.Sleep(takes[path]) })
		if len(hung) != 2 || time.Since(began) != probeTimeout {
			t.Fatalf("after %v: %v", time.Since(began), hung)
		}
		if <-hung["a"]; ended(hung["b"]) {
			t.Error("the second probe has ended with the first")
		}
		<-hung["b"]
	})
}
