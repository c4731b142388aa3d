package main

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"time"
)

// databaseRows are tests of redis-benchmark; the depth is that of a pipeline.
var databaseRows = []workload{
	{name: "SET", pattern: "set", depth: 1, gatewayGoal: 0.6, goals: []rowGoal{rateGoal("redis", 0.9)}},
	{name: "SET pipelined", pattern: "set", depth: 16, gatewayGoal: 0.7, goals: []rowGoal{rateGoal("redis", 0.9)}},
	{name: "GET", pattern: "get", depth: 1, gatewayGoal: 0.6, goals: []rowGoal{rateGoal("redis", 0)}},
	{name: "GET pipelined", pattern: "get", depth: 16, gatewayGoal: 0.7, goals: []rowGoal{rateGoal("redis", 0)}},
	{name: "shared SET", pattern: "set", depth: 1, gatewayGoal: 0.6, clients: 10},
	{name: "shared SET pipelined", pattern: "set", depth: 16, gatewayGoal: 0.7, clients: 10},
	{name: "shared GET", pattern: "get", depth: 1, gatewayGoal: 0.6, clients: 10},
	{name: "shared GET pipelined", pattern: "get", depth: 16, gatewayGoal: 0.7, clients: 10},
}

// database measures 50 clients of a database on three servers and in one process,
// beside a Redis that flushes its log before it answers.
func (b *versionsBench) database(ctx context.Context) error {
	if err := installed("redis-server", "redis-benchmark"); err != nil {
		return err
	}
	r := b.newComparison("database", databaseRows)
	var targets []target
	for _, v := range r.binaries() {
		three, one := &databaseSetup{run: r, layout: v.layout(3)}, &databaseSetup{run: r, layout: v.layout(1)}
		targets = append(targets, three.target("three"+v.suffix, 0), three.target("gateway"+v.suffix, 1), one.target("one"+v.suffix, 0))
	}
	return r.measureAll(ctx, append(targets, target{name: "redis", takes: func(row workload) bool { return row.clients == 0 }, start: r.startRedis}))
}

func (r *comparison) keyCount() int { return int(max(redisKeys/r.scale, 1)) }

func (r *comparison) startRedis(ctx context.Context) (measureFunc, error) {
	server, stop, err := startRedis(ctx, filepath.Join(r.dir, "redis-server"))
	if err != nil {
		return nil, err
	}
	r.add(stop)
	r.pids = append(r.pids, server.pid)
	return r.redisMeasure(server.port, server.pid), setKeys(ctx, server.port, r.keyCount())
}

// databaseSetup is a deployment with a filled database, which several targets can share.
type databaseSetup struct {
	run    *comparison
	layout layout
	filled *deployment
}

// target returns a target whose clients connect to the given server. Server 0 is the primary.
func (s *databaseSetup) target(name string, server int) target {
	r := s.run
	takes := func(row workload) bool { return row.clients == 0 || s.layout.servers > 1 }
	return target{name: name, atoll: true, takes: takes, space: clusterSpace(0), start: func(ctx context.Context) (_ measureFunc, err error) {
		if s.filled == nil {
			s.layout.redis = true
			if s.filled, err = r.keep(ctx, s.layout); err != nil {
				return nil, err
			}
			if err := setKeys(ctx, s.filled.primary().redisPort(), r.keyCount()); err != nil {
				return nil, err
			}
		}
		measure := r.redisMeasure(s.filled.servers[server].redisPort(), s.filled.pids()...)
		measure = r.withResidents(s.filled.primary().redisPort(), measure)
		return func(ctx context.Context, row workload, during time.Duration) (sample, error) {
			return r.onMedium(ctx, s.filled, "db0", name, row, during, measure)
		}, nil
	}}
}

// setKeys writes all keys that redis-benchmark draws from, so that every GET finds a value.
func setKeys(ctx context.Context, port, count int) error {
	const batch = 1000
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return err
	}
	defer conn.Close()
	replies, value := bufio.NewReader(conn), strings.Repeat("x", 64)
	for first := 0; first < count && ctx.Err() == nil; first += batch {
		var calls [][]any
		for i := first; i < min(first+batch, count); i++ {
			calls = append(calls, []any{"SET", fmt.Sprintf("key:%012d", i), value})
		}
		if err := redisCalls(conn, replies, calls); err != nil {
			return fmt.Errorf("load the keys: %w", err)
		}
	}
	return ctx.Err()
}

// redisMeasure measures the server at a port. redis-benchmark takes a number of requests
// and not a time, so each run's rate sets the number for the next.
func (r *comparison) redisMeasure(port int, pids ...int) measureFunc {
	rates := map[string]float64{}
	return func(ctx context.Context, row workload, during time.Duration) (s sample, err error) {
		ctx, cancel := context.WithTimeout(ctx, 10*during+2*time.Minute)
		defer cancel()
		minCalls := int64(2000 * row.depth)
		if rates[row.name] == 0 {
			if rates[row.name], err = redisBenchmark(ctx, port, row.pattern, r.keyCount(), row.depth, minCalls); err != nil {
				return s, err
			}
		}
		s.operations = max(minCalls, int64(rates[row.name]*during.Seconds()))
		before := cpu(pids...)
		if rates[row.name], err = redisBenchmark(ctx, port, row.pattern, r.keyCount(), row.depth, s.operations); err != nil {
			return s, err
		}
		s.cpu = cpu(pids...) - before
		s.took = time.Duration(float64(s.operations) / rates[row.name] * float64(time.Second))
		return s, nil
	}
}
