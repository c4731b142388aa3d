package redis_test

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// redisClient adds this package's checks to a connection.
type redisClient struct{ *clienttest.Redis }

func dialRedis(t *testing.T, s *server.Server) *redisClient {
	t.Helper()
	return &redisClient{clienttest.DialRedis(t, s)}
}

// want sends a command and compares the reply, of one line or one bulk.
func (c *redisClient) want(reply, command string) {
	c.T.Helper()
	c.Want(reply, command)
}

// A client of Redis makes a database by writing to it, reads its versions, sees a
// restore at once, and finds everything after a restart.
func TestRedisDoor(t *testing.T) {
	virtualtest.Run(t, testRedisDoor)
}

func testRedisDoor(t *testing.T) {
	dir := testDir(t)
	cfg := testConfig(t, dir)
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, server.Options{})
	b, ctx := s.Control(), t.Context()
	c := dialRedis(t, s)
	c.want("$-1", "GET greeting")
	c.want("+OK", "SET greeting hello")
	if _, err := b.Versions.CreateVersion(ctx, &atollv1.CreateVersionRequest{Media: []string{"db0"}}); err != nil {
		t.Fatal(err)
	}
	c.want(":1", "DEL greeting")
	old := dialRedis(t, s)
	old.want("+OK", "SELECT db0@1")
	old.want("hello", "GET greeting")
	old.want("-READONLY You can't write against a version; SELECT the database itself", "SET greeting bye")
	if _, err := b.Versions.RestoreVersion(ctx, &atollv1.RestoreVersionRequest{Name: "db0@1"}); err != nil {
		t.Fatal(err)
	}
	c.want("hello", "GET greeting")
	for i := range 20 {
		c.want(fmt.Sprintf(":%d", i+1), "RPUSH list x")
	}
	if err := s.Stop(); err != nil {
		t.Fatal(err)
	}
	s = start(t, cfg, server.Options{})
	c = dialRedis(t, s)
	c.want("hello", "GET greeting")
	c.want(":20", "LLEN list")
}

// A database is used at every server, whichever has it open: with pipelines, transactions,
// watched keys and clients that block.
func TestRelayRedis(t *testing.T) {
	first, second := servertest.Pair(t)
	near, far := dialRedis(t, second), dialRedis(t, first)
	near.want("+OK", "SET greeting hello")
	far.want("hello", "GET greeting")
	far.want("+OK", "SET n 1")
	near.want("1", "GET n")
	if clienttest.IsOpen(first, "db0") {
		t.Fatal("the first server has opened a database of the second")
	}

	io.WriteString(far, "INCR n\r\nINCR n\r\nPING\r\nINCR n\r\nSELECT 1\r\nSET here 1\r\nSELECT 0\r\nGET n\r\n")
	for _, want := range []string{":2", ":3", "+PONG", ":4", "+OK", "+OK", "+OK", "$1", "4"} {
		if line, err := far.Reader.ReadString('\n'); err != nil || strings.TrimSpace(line) != want {
			t.Fatalf("in a pipeline: %q, %v, want %s", line, err, want)
		}
	}
	if !clienttest.IsOpen(first, "db1") {
		t.Error("a new database is not where its first client is")
	}
	near.want("+OK", "SELECT 1")
	near.want("1", "GET here")
	near.want("+OK", "SELECT 0")

	far.want("+OK", "WATCH n")
	near.want("+OK", "SET n 10")
	far.want("+OK", "MULTI")
	far.want("+QUEUED", "SET n 5")
	far.want("*-1", "EXEC")
	far.want("+OK", "MULTI")
	far.want("+QUEUED", "INCR n")
	far.want("*1", "EXEC")
	if line, err := far.Reader.ReadString('\n'); err != nil || line != ":11\r\n" {
		t.Errorf("result of a transaction: %q, %v", line, err)
	}
	far.want("-WRONGTYPE Operation against a key holding the wrong kind of value", "LPUSH n x")

	io.WriteString(far, "BLPOP queue 0\r\n")
	near.want(":1", "RPUSH queue job")
	for _, want := range []string{"*2", "$5", "queue", "$3", "job"} {
		if line, err := far.Reader.ReadString('\n'); err != nil || strings.TrimSpace(line) != want {
			t.Fatalf("from a queue: %q, %v, want %s", line, err, want)
		}
	}

	three := dialRedis(t, first)
	io.WriteString(three, "HELLO 3\r\nPING\r\n")
	for line := ""; line != "+PONG\r\n"; {
		var err error
		if line, err = three.Reader.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
	}
	three.want(":1", "HSET hash field value")
	three.want("%1", "HGETALL hash")

	mustStop(t, second)
	far.want("11", "GET n") // on the connection that there was
	far.want(":12", "INCR n")
}

// A database is in use while a client is connected to it, and no longer.
func TestDatabaseIsDeletedAfterItsClientLeft(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	virtualtest.Run(t, testDatabaseIsDeletedAfterItsClientLeft)
}

func testDatabaseIsDeletedAfterItsClientLeft(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	s := start(t, cfg, server.Options{})
	defer mustStop(t, s)
	remove := func() error {
		_, err := s.Control().Volumes.DeleteVolume(t.Context(), &atollv1.DeleteVolumeRequest{Name: "db0"})
		return err
	}
	c := dialRedis(t, s)
	c.want("+OK", "SET greeting hello")
	if err := remove(); !errors.Is(err, atoll.ErrBusy) {
		t.Fatalf("deleted under a client: %v", err)
	}
	c.want("hello", "GET greeting")
	c.want("+OK", "QUIT")
	if _, err := c.Reader.ReadByte(); err != io.EOF {
		t.Fatalf("after QUIT: %v", err)
	}
	if err := remove(); err != nil {
		t.Fatal(err)
	}
	dialRedis(t, s).want("$-1", "GET greeting")
}

// Messages and keyspace events reach subscribers at another server than the publisher's.
func TestRedisMessagesCrossServers(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, testRedisMessagesCrossServers)
}

func testRedisMessagesCrossServers(t *testing.T) {
	cfg := testConfig(t, testDir(t))
	cfg.Redis = "127.0.0.1:0"
	first := start(t, cfg, server.Options{})
	cfg = testConfig(t, testDir(t), "--roles", "gateway", "--join", first.APIAddr(), "--token", clienttest.Token(t, first, 0))
	cfg.Redis = "127.0.0.1:0"
	second := start(t, cfg, server.Options{})
	defer mustStop(t, second)
	publisher, subscriber := dialRedis(t, first), dialRedis(t, second)
	hears := func(last string) {
		t.Helper()
		for line := ""; line != last+"\r\n"; {
			var err error
			if line, err = subscriber.Reader.ReadString('\n'); err != nil {
				t.Fatalf("waiting for %s: %v", last, err)
			}
		}
	}
	subscriber.want("+OK", "CONFIG SET notify-keyspace-events KA")
	subscriber.want("*3", "SUBSCRIBE news __keyspace@0__:k")
	hears(":2")
	publisher.want(":1", "PUBLISH news hello")
	hears("hello")
	publisher.want(":1", "LPUSH k x")
	hears("lpush")
}
