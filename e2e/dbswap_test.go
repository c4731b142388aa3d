package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

func dialNumbered(t *testing.T, addr string, number int) *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: addr, DB: number, MaxRetries: -1, ReadTimeout: patience})
	t.Cleanup(func() { c.Close() })
	return c
}

// The primary is killed while it swaps two databases over and over, and clients write to both
// through another server. Afterwards each is there once, with every acknowledged write, and under
// the number that the acknowledged swaps have given it, unless one was left without an answer.
func TestKillDuringSwap(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	c, ctx := &cluster{t: t}, t.Context()
	addr := fmt.Sprint("127.0.0.1:", freePorts(t, 1))
	stays := c.join("controller,node,gateway", "--redis", addr)
	dies := c.join("gateway", "--redis", "none")
	clients := []*redis.Client{dialNumbered(t, addr, 0), dialNumbered(t, addr, 1)}
	for id, r := range clients {
		if err := r.MSet(ctx, "id", id, "writes", 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
	var acked, unanswered [2]atomic.Int64 // The index is the database's id. An unanswered write counts for both.
	write := func(r *redis.Client) {
		id, err := r.Eval(ctx, "redis.call('incr', 'writes') return redis.call('get', 'id')", nil).Int()
		if err == nil {
			acked[id].Add(1)
		} else if !strings.HasPrefix(err.Error(), "TRYAGAIN") {
			unanswered[0].Add(1)
			unanswered[1].Add(1)
		}
	}
	first := 0 // first is the id of database 0.
	for range rounds(3, 20) {
		eventually(t, "the database is moved", func() bool { return stays.try("move", "db0", "--to", dies.api()).code == 0 })
		load, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		for _, r := range clients {
			wg.Go(func() {
				for load.Err() == nil {
					write(r)
				}
			})
		}
		var swaps atomic.Int64
		unknown := false
		wg.Go(func() {
			for !unknown && load.Err() == nil {
				if err := clients[0].Do(ctx, "SWAPDB", 0, 1).Err(); err == nil {
					swaps.Add(1)
				} else {
					unknown = !strings.HasPrefix(err.Error(), "TRYAGAIN")
				}
			}
		})
		eventually(t, "databases are swapped", func() bool { return swaps.Load() >= 3 })
		time.Sleep(rand.N(100 * time.Millisecond)) // The kill can then hit any step of a swap.
		dies.kill()
		stop()
		wg.Wait()

		var ids []int
		for _, r := range clients {
			var have struct {
				ID     int   `redis:"id"`
				Writes int64 `redis:"writes"`
			}
			eventually(t, "the database answers", func() bool { return r.MGet(ctx, "id", "writes").Scan(&have) == nil })
			if sure, more := acked[have.ID].Load(), unanswered[have.ID].Load(); have.Writes < sure || have.Writes > sure+more {
				t.Fatalf("database %d has %d writes; %d were acknowledged, and %d unanswered", have.ID, have.Writes, sure, more)
			}
			ids = append(ids, have.ID)
		}
		want := first ^ int(swaps.Load()%2)
		t.Logf("%d swaps; one more without an answer: %v, done: %v", swaps.Load(), unknown, ids[0] != want)
		if unknown {
			want = ids[0]
		}
		if first = want; !slices.Equal(ids, []int{first, 1 - first}) {
			t.Fatalf("databases 0 and 1 are %v, want %d first", ids, first)
		}
		dies.start()
	}
	stays.atoll("verify", "db0")
	stays.atoll("verify", "db1")
}
