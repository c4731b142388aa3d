package resp_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// A transaction that has begun is completed, but its client must not keep the database that it selects.
func TestAccessEndsDuringATransaction(t *testing.T) {
	access, revoke := context.WithCancel(t.Context())
	defer revoke()
	released := make(chan struct{})
	var all atomic.Pointer[shelf]
	addr, s := start(t, resp.Options{Open: func(ctx context.Context, user, name string, _ bool) (resp.Database, error) {
		if name == "shared" && access.Err() != nil {
			return resp.Database{}, atoll.ErrDenied
		}
		d, err := all.Load().open(ctx, user, name, true)
		if leave := d.Leave; name == "shared" {
			d.Access, d.Leave = access, sync.OnceFunc(func() { leave(); close(released) })
		}
		return d, err
	}})
	all.Store(s)
	c, other := dial(t, addr), dial(t, addr)
	c.want("+OK", "MULTI")
	c.want("+QUEUED", "EVAL", "while redis.call('publish', 'go', '') == 0 do end return 1", "0")
	c.want("+QUEUED", "SELECT", "shared")
	c.want("+QUEUED", "EXISTS", "k")
	c.send("EXEC")
	for end := time.Now().Add(time.Minute); !strings.Contains(other.do("CLIENT", "LIST"), "cmd=eval"); {
		if time.Now().After(end) {
			t.Fatal("the script does not run")
		}
	}
	revoke()
	select {
	case <-released:
	case <-time.After(time.Minute):
		t.Error("the database was not released")
	}
	other.send("SUBSCRIBE", "go")
	if reply := c.reply(false); reply != "[:1 +OK :0]" {
		t.Errorf("EXEC: %s", reply)
	}
	c.want("-NOPERM this user has no permissions for that", "EXISTS", "k")
}
