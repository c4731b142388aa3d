package resp_test

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/medium/fs/fstest"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
	"github.com/atollstore/atoll/internal/medium/volume"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// scarceDB is one database in a volume whose space can run out. It is opened again when it
// has failed, as servers do.
type scarceDB struct {
	*fstest.Scarce
	addr   string
	server *resp.Server
	mu     sync.Mutex
	db     *db.DB
	// pause, if set, is called once, after the next write.
	pause atomic.Pointer[func()]
}

// Append implements volume.Store.
func (s *scarceDB) Append(ctx context.Context, lane catalog.Lane, e volume.Entry) error {
	err := s.Scarce.Append(ctx, lane, e)
	if pause := s.pause.Swap(nil); pause != nil {
		(*pause)()
	}
	return err
}

func startScarce(t *testing.T) *scarceDB { return startScarceOn(t, mediumtest.NewCluster(t, 3)) }

func startScarceOn(t *testing.T, c *mediumtest.Cluster, peers ...net.Listener) *scarceDB {
	o := c.Owner("a")
	s := &scarceDB{Scarce: &fstest.Scarce{Store: volume.OnMedium(o.Open(o.Create("db", 1024).ID))}}
	vol, err := volume.Open(t.Context(), s, volume.Options{})
	if err != nil {
		t.Fatal(err)
	}
	o.Defer(vol.Abort)
	o.Defer(func() { s.current().Abort() })
	addr, shelf := start(t, resp.Options{Open: func(ctx context.Context, _, _ string, _ bool) (_ resp.Database, err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.db != nil && s.db.Err() != nil {
			s.db.Abort()
		}
		if s.db == nil || s.db.Err() != nil {
			s.db, err = db.Open(ctx, vol, db.Options{})
		}
		return resp.Database{DB: s.db, Writer: true}, err
	}}, peers...)
	s.addr, s.server = addr, shelf.server
	return s
}

func (s *scarceDB) current() *db.DB {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.db
}

// The first command after a database was opened waits outside of the loop. Space runs out at
// each write that it causes: it is acknowledged only if it lasts, and OOM only if it does not.
func TestNoSpaceAfterOpening(t *testing.T) {
	tiertest.Extended(t)
	s := startScarce(t)
	reader := dial(t, s.addr)
	reader.want("+OK", "SET", "n", "0")
	unknown := 0
	for at, sweeps := 0, 0; at == 0 || unknown == 0 || s.Exhausted(); at++ {
		if at > 0 && !s.Exhausted() { // The refusal that was meant for the log hit a compaction.
			at, sweeps = 0, sweeps+1
		}
		if s.Refill(); at > 50 || sweeps > 5 {
			t.Fatal("no write of the log was refused")
		}
		reader.want("+OK", "SET", "n", "0")
		s.current().Abort()
		s.FailAfter(at)
		reply := dial(t, s.addr).do("INCR", "n")
		s.current().Abort()
		switch value := reader.do("GET", "n"); {
		case reply == ":1" && value == "1", (strings.HasPrefix(reply, "-OOM") || strings.HasPrefix(reply, "-TRYAGAIN")) && value == "0":
		case strings.HasPrefix(reply, "-ERR it is not known whether this was done"):
			unknown++
		default:
			t.Fatalf("write %d: INCR gave %s, and then GET %s", at, reply, value)
		}
	}
}

// Replies that wait while a later request of the pipeline leaves the loop are retracted too, and subscribers get no
// message about a change that was lost.
func TestLostChangeIsNeverShown(t *testing.T) {
	tiertest.Standard(t)
	s := startScarce(t)
	c, subscriber := dial(t, s.addr), dial(t, s.addr)
	c.want("+OK", "CONFIG", "SET", "notify-keyspace-events", "KA")
	c.want("+OK", "SET", "n", "0")
	subscriber.want("[subscribe __keyspace@0__:n :1]", "SUBSCRIBE", "__keyspace@0__:n")
	s.FailAfter(0)
	if _, err := io.WriteString(c, encode("INCR", "n")+encode("SELECT", "named")); err != nil {
		t.Fatal(err)
	}
	if reply := c.reply(false); !strings.HasPrefix(reply, "-ERR it is not known") {
		t.Errorf("INCR: %s", reply)
	}
	if reply := subscriber.reply(false); !strings.HasPrefix(reply, "-TRYAGAIN") {
		t.Errorf("the subscriber got %s", reply)
	}
	dial(t, s.addr).want("0", "GET", "n")
}

// A client that blocks while its earlier write is still on its way gets an element only when
// the push is durable too.
func TestBlockedClientWaitsForThePush(t *testing.T) {
	tiertest.Standard(t)
	s := startScarce(t)
	popper, pusher, observer := dial(t, s.addr), dial(t, s.addr), dial(t, s.addr)
	popper.want("+OK", "SET", "k", "0")
	written, resume := make(chan struct{}), make(chan struct{})
	pause := func() { close(written); <-resume }
	s.pause.Store(&pause)
	if _, err := io.WriteString(popper, encode("SET", "k", "1")+encode("BLPOP", "l", "0")); err != nil {
		t.Error(err)
	}
	<-written
	release := sync.OnceFunc(func() { close(resume) })
	defer release()
	s.FailAfter(0)
	pusher.send("RPUSH", "l", "lost")
	for !strings.Contains(observer.do("CLIENT", "LIST"), "cmd=rpush") {
	}
	release()
	reply := popper.reply(false)
	if reply == "+OK" {
		reply = popper.reply(false)
	}
	if !strings.HasPrefix(reply, "-ERR it is not known") {
		t.Errorf("BLPOP: %s", reply)
	}
}

// A subscriber gets a message when that is durable, without waiting for later ones.
func TestSubscriberIsNotStarved(t *testing.T) {
	s := startScarce(t)
	subscriber, observer := dial(t, s.addr), dial(t, s.addr)
	observer.want("+OK", "SET", "k", "0")
	subscriber.do("SUBSCRIBE", "news")
	publish := func(message string) (written chan struct{}, release func()) {
		written, resume := make(chan struct{}), make(chan struct{})
		pause := func() { close(written); <-resume }
		s.pause.Store(&pause)
		release = sync.OnceFunc(func() { close(resume) })
		t.Cleanup(release)
		lines := encode("MULTI") + encode("SET", "k", message) + encode("PUBLISH", "news", message) + encode("EXEC")
		if _, err := io.WriteString(dial(t, s.addr), lines); err != nil {
			t.Fatal(err)
		}
		return written, release
	}
	written, releaseFirst := publish("first")
	<-written
	_, releaseSecond := publish("second")
	for strings.Count(observer.do("CLIENT", "LIST"), "cmd=publish") < 2 {
	}
	releaseFirst()
	if got := subscriber.reply(false); !strings.Contains(got, "first") {
		t.Errorf("the first message: %s", got)
	}
	releaseSecond()
	if got := subscriber.reply(false); !strings.Contains(got, "second") {
		t.Errorf("the second message: %s", got)
	}
}

// In a full database what adds data is refused as a whole; reading and deleting go on.
func TestFullRefusesWhole(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.want("+OK", "MSET", "a", "1", "b", "1", "c", "1", "d", "1")
	c.want(":2", "RPUSH", "l", "2", "1")
	s.get("db0").SetFull(true)
	const oom = "-OOM no space left"
	c.want(oom, "SET", "x", "1")
	c.want(oom, "SORT", "l", "STORE", "x")
	c.want(oom, "EVAL", "redis.call('del','a') redis.pcall('set','x',1)", "0")
	c.want("OOM no space left", "EVAL", "return redis.pcall('set','x',1).err", "0")
	c.wantExec(oom, "DEL a", "SET x 1")
	c.wantExec(oom, "DEL a", "EVAL return_redis.call('set','x',1) 0")
	c.want("[a b c d l]", "KEYS", "*")
	c.want("[1 2]", "SORT", "l")
	c.want("[]", "FUNCTION", "LIST")
	c.want("[l 2]", "BLPOP", "l", "1")
	c.want(":1", "DEL", "a")
	c.want(":1", "EVAL", "return redis.call('del','b')", "0")
	c.wantExec("[:1 :1]", "DEL c", "EXPIRE d 100")
	c.want("+OK", "FLUSHDB")
}

// With no space at all, not even in the reserve, a database opens and is read, expired keys too.
func TestReadWithoutAnySpace(t *testing.T) {
	tiertest.Standard(t)
	s := startScarce(t)
	c := dial(t, s.addr)
	c.want("+OK", "SET", "k", "1")
	c.want("+OK", "SET", "brief", "1", "PX", "100")
	s.current().Abort()
	s.FailAfter(0)
	for c.do("GET", "brief") == "1" {
	}
	c.want("(nil)", "GET", "brief")
	c.want("1", "EVAL", "return redis.call('get','k')", "0")
	c.want("-OOM no space left", "SET", "k", "2")
	c.wantExec("[1]", "GET k")
	s.Refill()
	c.want(":2", "INCR", "k")
}

// Writers that waited together are not all admitted against the same free space.
func TestWaitingWritersShareTheSpace(t *testing.T) {
	tiertest.Standard(t)
	const disk, writers = 48 << 20, 32
	c := mediumtest.NewCluster(t, 3)
	c.Limit(disk)
	s := startScarceOn(t, c)
	for s.Room().Total != disk {
		time.Sleep(10 * time.Millisecond)
	}
	resume := make(chan struct{})
	pause := func() { <-resume } // This pauses the write that prepares the index, for which all wait.
	s.pause.Store(&pause)
	value := make([]byte, 2<<20)
	var clients []*client
	for i := range writers {
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(value)
		clients = append(clients, dial(t, s.addr))
		clients[i].send("SET", string(rune('A'+i)), string(value))
	}
	for observer := dial(t, s.addr); strings.Count(observer.do("CLIENT", "LIST"), "cmd=set") < writers; {
	}
	close(resume)
	stored := 0
	for _, c := range clients {
		if reply := c.reply(false); reply == "+OK" {
			stored++
		} else if !strings.HasPrefix(reply, "-OOM") {
			t.Fatalf("SET: %s", reply)
		}
	}
	if stored == 0 || stored == writers {
		t.Errorf("%d of %d values stored", stored, writers)
	}
	clients[0].want("+OK", "FLUSHDB")
}
