package resp_test

import (
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/gateway/resp"
)

// latePushes is a connection to a primary on which each push arrives well after the reply before it.
type latePushes struct{ net.Conn }

func (c latePushes) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:1])
	if n == 1 && p[0] == '>' {
		<-time.After(100 * time.Millisecond)
	}
	return n, err
}

// The invalidation of a client's own write arrives before its reply, or in the same read.
func TestOwnWriteInvalidatesWithReply(t *testing.T) {
	servers := startCluster(t, 2)
	other, primary := servers.dial(0, "alice"), servers.peers["0"]
	slowPrimary := &resp.Elsewhere{Connect: func(ctx context.Context) (net.Conn, error) {
		conn, err := primary.Connect(ctx)
		return latePushes{conn}, err
	}}
	for _, write := range []string{"RPUSH k v", "BLPOP k 0", "EVAL return(redis.call('del','k')) 1 k", "FLUSHDB", "FLUSHALL"} {
		for server := range 2 {
			servers.mu.Lock()
			servers.next = slowPrimary
			servers.mu.Unlock()
			other.do("RPUSH", "k", "v")
			c := servers.tracking(server)
			c.pushedBefore("LLEN", "k")
			pushes, reply := c.pushedBefore(strings.Fields(write)...)
			if len(pushes) == 0 && (c.r.Buffered() == 0 || !strings.HasPrefix(c.reply(false), "[invalidate ")) {
				t.Errorf("%s at server %d: the reply %s came without an invalidation", write, server, reply)
			}
		}
	}
}

// notedPushes is latePushes that notes when a push has arrived.
type notedPushes struct {
	latePushes
	arrived *atomic.Bool
}

func (c notedPushes) Read(p []byte) (int, error) {
	n, err := c.latePushes.Read(p)
	if n == 1 && p[0] == '>' {
		c.arrived.Store(true)
	}
	return n, err
}

// A reply that is forwarded in parts does not end before the invalidations of the writes before it are there.
func TestOwnWriteInvalidatesWithLargeReply(t *testing.T) {
	servers := startCluster(t, 2)
	value, primary := strings.Repeat("x", 1<<20+1<<10), servers.peers["0"]
	servers.dial(0, "alice").want("+OK", "SET", "large", value)
	var arrived atomic.Bool
	servers.mu.Lock()
	servers.next = &resp.Elsewhere{Connect: func(ctx context.Context) (net.Conn, error) {
		conn, err := primary.Connect(ctx)
		return notedPushes{latePushes{conn}, &arrived}, err
	}}
	servers.mu.Unlock()
	c := servers.tracking(1)
	c.pushedBefore("GET", "k")
	_, _ = io.WriteString(c, "SET k v\r\nGET large\r\n") // The read fails too.
	if c.hears("+OK"); c.reply(false) != value || !arrived.Load() {
		t.Error("the reply has come without the invalidation")
	}
	c.hears("[invalidate [k]]")
	c.want("v", "GET", "k")
}
