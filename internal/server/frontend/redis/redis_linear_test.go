package redis_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/db"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/servertest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// redisCalls are pairs of commands on a key of each type: the first writes, the second
// reads. They answer with the number of writes.
var redisCalls = [][2]string{
	{"INCR string", "GET string"},
	{"HINCRBY hash n 1", "HGET hash n"},
	{"ZINCRBY zset 1 n", "ZSCORE zset n"},
	{"RPUSH list new", "LLEN list"},
	{"SADD set new", "SCARD set"},
}

// redisCall is one of redisCalls. A write in a transaction has the read behind it.
type redisCall struct {
	kind         int
	write, multi bool
}

// counters says that each key counts its writes. The output is nil if nobody knows it.
var counters = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byKind := make([][]porcupine.Operation, len(redisCalls))
		for _, op := range all {
			k := op.Input.(redisCall).kind
			byKind[k] = append(byKind[k], op)
		}
		return byKind
	},
	Init: func() any { return 0 },
	Step: func(state, in, out any) (bool, any) {
		n := state.(int)
		if in.(redisCall).write {
			n++
		}
		return out == nil || out == n, n
	},
}

// do sends a call and returns the count.
func (c redisCall) do(ctx context.Context, r *redis.Client) (int, error) {
	args := func(i int) (list []any) {
		for w := range strings.FieldsSeq(strings.Replace(redisCalls[c.kind][i], "new", fmt.Sprint(rand.Uint64()), 1)) {
			list = append(list, w)
		}
		return list
	}
	var reply *redis.Cmd
	switch {
	case !c.write:
		reply = r.Do(ctx, args(1)...)
	case !c.multi:
		reply = r.Do(ctx, args(0)...)
	default:
		p := r.TxPipeline()
		p.Do(ctx, args(0)...)
		reply = p.Do(ctx, args(1)...)
		if _, err := p.Exec(ctx); err != nil {
			return 0, err
		}
	}
	if err := reply.Err(); errors.Is(err, redis.Nil) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	return strconv.Atoi(fmt.Sprint(reply.Val()))
}

// redisHistory is what clients have done.
type redisHistory struct {
	events atomic.Int64 // This orders calls and returns, which can share an instant of virtual time.
	stop   atomic.Bool
	writes atomic.Bool // and no reads are to begin
	done   [4]atomic.Int64
	ops    [4][]porcupine.Operation
}

// client sends calls until the end, on a new connection after an error.
func (h *redisHistory) client(ctx context.Context, id int, addr string) {
	r := redis.NewClient(&redis.Options{Dialer: virtualtest.DialContext, Addr: addr, MaxRetries: -1, ReadTimeout: patience, PoolSize: 1})
	defer r.Close()
	for !h.stop.Load() {
		op := porcupine.Operation{ClientId: id, Call: h.events.Add(1)}
		c := redisCall{kind: rand.IntN(len(redisCalls)), write: rand.IntN(2) == 0 || h.writes.Load()}
		c.multi = rand.IntN(3) == 0 || c.kind == len(redisCalls)-1 // SADD does not count
		n, err := c.do(ctx, r)
		op.Input, op.Output, op.Return = c, n, h.events.Add(1)
		if err != nil {
			op.Output, op.Return = nil, math.MaxInt64
			time.Sleep(50 * time.Millisecond) // each makes the check longer
		} else {
			h.done[id].Add(1)
		}
		if err == nil || c.write {
			h.ops[id] = append(h.ops[id], op)
		}
	}
}

// goesOn waits until each client had more answers.
func (h *redisHistory) goesOn(t *testing.T) {
	for id := range h.done {
		more := h.done[id].Load() + 10
		eventually(t, "clients get answers", func() bool { return h.done[id].Load() >= more })
	}
}

// Clients of Redis at two servers see one order of things while their database is moved back and
// forth, and taken from an owner that ends in the middle of its work.
func TestRedisLinearizable(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	virtualtest.Run(t, testRedisLinearizable)
}

func testRedisLinearizable(t *testing.T) {
	first, second := servertest.Pair(t)
	dialRedis(t, first).want("+OK", "SET there 1")
	h := &redisHistory{}
	var wg sync.WaitGroup
	end := func() { h.stop.Store(true); wg.Wait() }
	defer end()
	for id := range h.ops {
		wg.Go(func() { h.client(t.Context(), id, []*server.Server{first, second}[id%2].RedisAddr()) })
	}
	for _, to := range []*server.Server{second, first, second, first, second} {
		h.goesOn(t)
		moveTo(t, first, "db0", to)
	}
	h.goesOn(t)
	// Here the heir does not wait for the end of the lease, which is what keeps an owner that lives
	// from reading what is out of date. Writes are fenced whatever the time.
	h.writes.Store(true)
	o, _ := clienttest.Handle(second, "db0")
	engine, release := clienttest.OpenEngine(t, second, catalog.KindDB, "db0")
	clienttest.TakeOver(t, first, "db0")
	engine.(*db.DB).Abort()
	release()
	if err := first.Env().Catalog.EndSession(t.Context(), second.Env().Session().ID()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the owner has lost it", func() bool { now, _ := clienttest.Handle(second, "db0"); return now != o })
	h.goesOn(t)
	h.writes.Store(false)
	h.goesOn(t)
	end()
	var all []porcupine.Operation
	unknown := 0
	for id, ops := range h.ops {
		all, unknown = append(all, ops...), unknown+len(ops)-int(h.done[id].Load())
	}
	t.Logf("%d operations, %d without an answer", len(all), unknown)
	if res := porcupine.CheckOperationsTimeout(counters, all, patience); res != porcupine.Ok {
		t.Errorf("the operations are not linearizable: %v", res)
	}
}
