package route_test

import (
	"encoding/binary"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	nbdfront "github.com/atollstore/atoll/internal/server/frontend/nbd"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// pauses finds the longest time between two successes.
type pauses struct {
	last    time.Time
	longest time.Duration
	count   int
}

func (p *pauses) note() {
	now := time.Now()
	if p.count++; p.count > 1 {
		p.longest = max(p.longest, now.Sub(p.last))
	}
	p.last = now
}

// A volume and a database are moved back and forth while clients at both servers write to
// them. No client is disconnected or sees an error, and nothing acknowledged is lost.
func TestMoveUnderLoad(t *testing.T) {
	tiertest.Standard(t)
	virtualtest.Run(t, testMoveUnderLoad)
}

func testMoveUnderLoad(t *testing.T) {
	first, second := servertest.Pair(t)
	ctx := t.Context()
	create(t, first, "disk1", "volatile")
	var stop atomic.Bool
	var wg sync.WaitGroup
	const blocks = 64
	var written [2][blocks]uint64
	var disks [2]pauses
	for i, s := range []*server.Server{first, second} {
		c := dialNBD(t, s, "disk1")
		wg.Go(func() {
			p := make([]byte, atoll.BlockSize)
			for n := uint64(1); !stop.Load(); n++ {
				block := n % blocks
				binary.BigEndian.PutUint64(p, n)
				if err := c.WriteAt(ctx, p, int64(i*blocks+int(block))*atoll.BlockSize, n%7 == 0); err != nil {
					t.Errorf("write %d at server %d: %v", n, i, err)
					return
				}
				written[i][block] = n
				disks[i].note()
				if n%5 != 0 {
					continue
				}
				if err := c.ReadAt(ctx, p, int64(i*blocks+int(block))*atoll.BlockSize); err != nil || binary.BigEndian.Uint64(p) != n {
					t.Errorf("read %d at server %d: %d, %v", n, i, binary.BigEndian.Uint64(p), err)
					return
				}
			}
		})
	}
	var counts [2]pauses
	for i, s := range []*server.Server{first, second} {
		c := dialRedis(t, s)
		wg.Go(func() {
			for n := 1; !stop.Load(); n++ {
				c.Want(fmt.Sprintf(":%d", n), fmt.Sprintf("INCR n%d", i))
				counts[i].note()
				if t.Failed() {
					return
				}
			}
		})
	}
	eventually(t, "clients are at it", func() bool { return isOpen(first, "db0") || isOpen(second, "db0") })
	for i := range 10 {
		to := []*server.Server{second, first}[i%2]
		moveTo(t, first, "disk1", to)
		moveTo(t, second, "db0", to)
	}
	stop.Store(true)
	wg.Wait()
	for i := range 2 {
		t.Logf("server %d: %d writes, longest pause %v; %d INCRs, longest pause %v", i+1, disks[i].count, disks[i].longest, counts[i].count, counts[i].longest)
		pause := max(disks[i].longest, counts[i].longest)
		if pause > virtualtest.Limit(time.Second, patience) {
			t.Errorf("a client of server %d has waited %v", i+1, pause)
		}
	}
	c := dialNBD(t, second, "disk1")
	p := make([]byte, atoll.BlockSize)
	for i := range written {
		for block, want := range written[i] {
			if err := c.ReadAt(ctx, p, int64(i*blocks+block)*atoll.BlockSize); err != nil || binary.BigEndian.Uint64(p) != want {
				t.Errorf("block %d of server %d holds %d, %v, want %d", block, i, binary.BigEndian.Uint64(p), err, want)
			}
		}
	}
	r := dialRedis(t, first)
	for i := range counts {
		r.Want(fmt.Sprint(counts[i].count), fmt.Sprintf("GET n%d", i))
	}
}

// An owner that stops hands over what is in use: clients of other servers go on at once, on
// the connections that there were, also those that wait in a queue or have begun a
// transaction.
func TestStopHandsOver(t *testing.T) {
	virtualtest.Run(t, testStopHandsOver)
}

func testStopHandsOver(t *testing.T) {
	first, second := servertest.Pair(t)
	ctx := t.Context()
	create(t, first, "disk1", "volatile")
	near := dialNBD(t, second, "disk1")
	if err := near.WriteAt(ctx, []byte("not flushed"), 0, false); err != nil {
		t.Fatal(err)
	}
	dialRedis(t, second).Want("+OK", "SET n 1")
	disk, queue, trans, watcher := dialNBD(t, first, "disk1"), dialRedis(t, first), dialRedis(t, first), dialRedis(t, first)
	trans.Want("1", "GET n")
	watcher.Want("+OK", "WATCH n")
	trans.Want("+OK", "MULTI")
	trans.Want("+QUEUED", "INCR n")
	watcher.Want("+OK", "MULTI")
	watcher.Want("+QUEUED", "INCR n")
	fmt.Fprint(queue, "BLPOP queue 0\r\n")
	eventually(t, "a client waits", func() bool {
		c := dialRedis(t, second)
		defer c.Close()
		fmt.Fprint(c, "INFO clients\r\n")
		for {
			line, err := c.Reader.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			if n, ok := strings.CutPrefix(line, "blocked_clients:"); ok {
				return strings.TrimSpace(n) == "1"
			}
		}
	})
	mustStop(t, second)
	begun := time.Now()
	p := make([]byte, 11)
	if err := disk.ReadAt(ctx, p, 0); err != nil || string(p) != "not flushed" {
		t.Errorf("read after the owner's end: %q, %v", p, err)
	}
	trans.Want("*1", "EXEC")
	if line, err := trans.Reader.ReadString('\n'); err != nil || line != ":2\r\n" {
		t.Errorf("result of a transaction: %q, %v", line, err)
	}
	watcher.Want("*-1", "EXEC") // nobody knows what happened to the key meanwhile
	trans.Want(":1", "RPUSH queue job")
	for _, want := range []string{"*2", "$5", "queue", "$3", "job"} {
		if line, err := queue.Reader.ReadString('\n'); err != nil || strings.TrimSpace(line) != want {
			t.Fatalf("from a queue: %q, %v, want %s", line, err, want)
		}
	}
	took := time.Since(begun)
	t.Logf("all went on within %v", took)
	if took > virtualtest.Limit(time.Second, patience) { // No lease has to end first.
		t.Error("that is too slow")
	}
}

// When an owner dies, clients of other servers go on only if nothing that was acknowledged
// is lost with it.
func TestFollowTheDead(t *testing.T) {
	virtualtest.Run(t, testFollowTheDead)
}

func testFollowTheDead(t *testing.T) {
	first, second := servertest.Pair(t)
	ctx := t.Context()
	for _, cache := range []string{"writethrough", "volatile"} {
		create(t, first, cache, cache)
		dialNBD(t, second, cache)
	}
	through, back := dialNBD(t, first, "writethrough"), dialNBD(t, first, "volatile")
	for _, name := range []string{"writethrough", "volatile"} {
		if err := dialNBD(t, second, name).WriteAt(ctx, []byte(name), 0, false); err != nil {
			t.Fatal(err)
		}
		clienttest.TakeOver(t, first, name)
	}
	if err := first.Env().Catalog.EndSession(ctx, second.Env().Session().ID()); err != nil { // by which it notices
		t.Fatal(err)
	}
	eventually(t, "the owner has lost both", func() bool { return clienttest.CountOpen(second) == 0 })
	p := make([]byte, 12)
	if err := through.ReadAt(ctx, p, 0); err != nil || string(p) != "writethrough" {
		t.Errorf("read after the owner's death: %q, %v", p, err)
	}
	want(t, back.ReadAt(ctx, p, 0), atoll.ErrUnreachable)
}

// Beside another writer, a write whose answer was lost with its owner is not made again; one that
// was never sent is.
func TestWriteAtTheDead(t *testing.T) {
	virtualtest.Run(t, testWriteAtTheDead)
}

func testWriteAtTheDead(t *testing.T) {
	first, second := servertest.Pair(t)
	ctx := t.Context()
	follow := func(name string) *nbdfront.FailoverDevice {
		create(t, first, name, "writethrough")
		other := dialNBD(t, second, name)
		dialNBD(t, first, name)
		if err := other.WriteAt(ctx, []byte("other"), 0, false); err != nil {
			t.Fatal(err)
		}
		return first.NBD().FollowerOf(clienttest.MediumID(t, second, name))
	}
	busy, idle := follow("busy"), follow("idle")
	made, idleAt := 0, idle.At.Load()
	err := busy.Change(ctx, func(*nbdfront.Target) error {
		if made++; made > 1 {
			return nil
		}
		for _, name := range []string{"busy", "idle"} {
			clienttest.TakeOver(t, first, name)
		}
		if err := first.Env().Catalog.EndSession(ctx, second.Env().Session().ID()); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the owner has lost both", func() bool { return clienttest.CountOpen(second) == 0 })
		return atoll.ErrUnreachable
	})
	if err == nil || made != 1 || !busy.Lost.Load() {
		t.Errorf("made %d times: %v; disconnected: %v", made, err, busy.Lost.Load())
	}
	eventually(t, "the connection has ended", idleAt.Gone)
	if err := idle.Write(ctx, nil, []byte("later"), 0, false); err != nil {
		t.Errorf("write after the owner's death: %v", err)
	}
}

// What does not follow keeps a medium where it is, and so does a server that is not there.
func TestMoveRefused(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testMoveRefused)
}

func testMoveRefused(t *testing.T) {
	first, second := servertest.Pair(t)
	c := client(t, first)
	create(t, first, "disk1", "volatile")
	move := func(to string, force bool) error {
		_, err := c.Volumes.MoveVolume(t.Context(), &atollv1.MoveVolumeRequest{Name: "disk1", To: to, Force: force})
		return err
	}
	want(t, move("nowhere", false), atoll.ErrNotExist)
	want(t, move("", false), atoll.ErrInvalid)
	want(t, move(first.Env().Session().Process().Host, false), atoll.ErrInvalid) // both are there
	_, release := clienttest.Hold(t, first, "disk1")
	want(t, move(second.APIAddr(), false), atoll.ErrBusy)
	if err := move(second.APIAddr(), true); err != nil {
		t.Errorf("forced: %v", err)
	}
	release()
	v, err := c.Volumes.GetVolume(t.Context(), &atollv1.GetVolumeRequest{Name: "disk1"})
	if err != nil || v.Server != second.APIAddr() {
		t.Errorf("served by %v, %v", v, err)
	}
}
