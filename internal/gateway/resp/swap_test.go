package resp_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
	"github.com/atollstore/atoll/internal/medium/db"
)

// swapper returns the Options.Swap that goes with an Open. A database in memory cannot be opened
// again, so the shelf gets copies, which is right only while no client writes.
func (s *shelf) swapper(o resp.Options) func(context.Context, string, string, string) error {
	return func(ctx context.Context, user, first, second string) error {
		var old, copies [2]*db.DB
		for i, name := range []string{first, second} {
			d, err := o.Open(ctx, user, name, true)
			if err != nil {
				return err
			}
			defer d.Leave()
			old[i] = d.DB
			if copies[i], err = s.copyOf(ctx, d.DB); err != nil {
				return err
			}
		}
		s.put(first, copies[1])
		s.put(second, copies[0])
		return errors.Join(old[0].Close(ctx), old[1].Close(ctx))
	}
}

func (s *shelf) copyOf(ctx context.Context, from *db.DB) (*db.DB, error) {
	var file bytes.Buffer
	if _, err := resp.Export(ctx, from, resp.ExportOptions{}, &file, func() {}); err != nil {
		return nil, err
	}
	to, err := db.OpenMemory(db.Options{})
	if err != nil {
		return nil, err
	}
	_, err = s.server.Import(ctx, to, theOnly, func() (string, io.Reader, error) {
		if file.Len() == 0 {
			return "", nil, io.EOF
		}
		return "copy", &file, nil
	})
	return to, err
}

// The errors for bad numbers are those of Redis 7.0.15.
func TestSwapArguments(t *testing.T) {
	addr, _ := start(t, resp.Options{Swap: func(context.Context, string, string, string) error {
		t.Error("databases were swapped")
		return nil
	}})
	c := dial(t, addr)
	for args, reply := range map[string]string{
		"a 1":           "-ERR invalid first DB index",
		"01 1":          "-ERR invalid first DB index",
		"db0 db1":       "-ERR invalid first DB index",
		"99999999999 0": "-ERR invalid first DB index",
		"99 a":          "-ERR invalid second DB index",
		"0 99999999999": "-ERR invalid second DB index",
		"0 16":          "-ERR DB index is out of range",
		"-1 0":          "-ERR DB index is out of range",
		"16 16":         "-ERR DB index is out of range",
		"1":             "-ERR wrong number of arguments for 'swapdb' command",
		"3 3":           "+OK",
	} {
		c.want(reply, strings.Fields("SWAPDB "+args)...)
	}
	c.want("+OK", "MULTI")
	c.want("-ERR Command not allowed inside a transaction", "SWAPDB", "0", "1")
	c.want("-EXECABORT Transaction discarded because of previous errors.", "EXEC")
	if reply := c.do("EVAL", "return redis.call('swapdb', 0, 1)", "0"); !strings.Contains(reply, "not allowed from script") {
		t.Errorf("in a script: %s", reply)
	}
}

// A client is asked to retry only if nothing was swapped, since a second swap undoes the first.
func TestSwapFailures(t *testing.T) {
	failures := make(chan error, 1)
	addr, _ := start(t, resp.Options{Swap: func(context.Context, string, string, string) error { return <-failures }})
	c := dial(t, addr)
	for err, reply := range map[error]string{
		atoll.ErrBusy:    "-TRYAGAIN the databases were not swapped: " + atoll.ErrBusy.Error(),
		atoll.ErrVersion: "-ERR the databases were not swapped: " + atoll.ErrVersion.Error(),
		atoll.ErrDenied:  "-NOPERM this user has no permissions for that",
		atoll.ErrNoSpace: "-OOM no space left",
	} {
		failures <- err
		c.want(reply, "SWAPDB", "0", "1")
	}
	failures <- fmt.Errorf("%w: %w", resp.ErrUnknownOutcome, atoll.ErrTimeout)
	c.want("-ERR it is not known whether this was done: "+atoll.ErrTimeout.Error(), "SWAPDB", "0", "1")
	c.isClosed()
}

func TestSwapThroughAnotherServer(t *testing.T) {
	servers := startCluster(t, 2)
	c := servers.dial(1, "alice")
	c.want("+OK", "SET", "k", "old")
	if _, err := io.WriteString(c, "SET k zero\r\nSWAPDB 1 0\r\nGET k\r\nCLIENT REPLY SKIP\r\nSWAPDB 0 1\r\nGET k\r\n"); err != nil {
		t.Fatal(err)
	}
	c.hears("+OK", "+OK", "(nil)", "zero")

	servers.dyingPrimary("1")
	c.send("SWAPDB", "0", "1")
	c.wantNext("-ERR it is not known whether this was done") // Libraries would resend after a mere close.
	c.isClosed()
	servers.dial(1, "alice").want("zero", "GET", "k") // The swap was not sent again.
}

// Blocked clients get what the other database has for them. For XREAD, that is what follows the
// entry that was the last when it began to wait.
func TestSwapServesBlockedClients(t *testing.T) {
	addr, _ := start(t, resp.Options{})
	c, popper, reader, idle := dial(t, addr), dial(t, addr), dial(t, addr), dial(t, addr)
	c.runAll("XADD s 2-0 f old\nSELECT 1\nRPUSH l job\nXADD s 1-0 f early\nXADD s 3-0 f new")
	popper.send("BLPOP", "l", "l", "0")
	reader.send("XREAD", "BLOCK", "0", "STREAMS", "s", "$")
	idle.send("BLPOP", "later", "0")
	awaitCondition(t, "they block", func() bool { return strings.Contains(c.do("INFO", "clients"), "blocked_clients:3\r") })
	c.want("+OK", "SWAPDB", "0", "1")
	popper.hears("[l job]")
	reader.hears("[[s [[3-0 [f new]]]]]")
	c.want(":1", "RPUSH", "later", "wrong")
	c.want("+OK", "SELECT", "0")
	c.want(":1", "RPUSH", "later", "right")
	idle.hears("[later right]")
}

// createElsewhere puts a database with one key on the shelf, as another server would.
func createElsewhere(t *testing.T, s *shelf, name string) {
	addr, _ := start(t, resp.Options{Open: s.open})
	c := dial(t, addr)
	c.want("+OK", "SELECT", strings.TrimPrefix(name, "db"))
	c.want("+OK", "SET", "k", "v")
}

// A lookup that finds no database applies only to the command that caused it.
func TestMissingDatabaseIsLookedUpAfterTransaction(t *testing.T) {
	addr, s := start(t, resp.Options{})
	c := dial(t, addr)
	c.wantExec("[+OK (nil)]", "SELECT 1", "GET k")
	createElsewhere(t, s, "db1")
	c.want("v", "GET", "k")
}

// A lookup that finds no database does not apply to a command that arrived while it ran.
func TestMissingDatabaseIsLookedUpForLateClient(t *testing.T) {
	_, s := start(t, resp.Options{})
	var first atomic.Bool
	lookedUp, answer := make(chan struct{}), make(chan struct{})
	addr, _ := start(t, resp.Options{Open: func(ctx context.Context, user, name string, create bool) (resp.Database, error) {
		d, err := s.open(ctx, user, name, create)
		if !first.Swap(true) {
			close(lookedUp)
			<-answer
		}
		return d, err
	}})
	early, late, c := dial(t, addr), dial(t, addr), dial(t, addr)
	early.send("GET", "k")
	<-lookedUp
	createElsewhere(t, s, "db0")
	late.send("GET", "k")
	awaitCondition(t, "both wait", func() bool { return strings.Count(c.do("CLIENT", "LIST"), "cmd=get") == 2 })
	close(answer)
	late.hears("v")
}
