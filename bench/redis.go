package main

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// redisTests are the tests of redis-benchmark that are run.
var redisTests = []string{"set", "hset", "lpush", "sadd", "zadd", "get"}

// redisKeys is from how many their keys and members are drawn.
const redisKeys = 1_000_000

// redisGoals are the parts of Redis's speed that are wanted, by how deep pipelines
// are.
var redisGoals = []struct {
	pipeline int
	least    float64
}{{1, 0.7}, {16, 0.5}}

// redis measures databases of three copies beside a Redis that flushes its log
// before it answers, on the same disk, with 50 clients and values of 64 bytes. Keys
// and members are drawn from a million, as neither writes a command that changes
// nothing.
func (b *versionsBench) redis(ctx context.Context) error {
	for _, name := range []string{"redis-server", "redis-benchmark"} {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("%s is not installed (make packages): %w", name, err)
		}
	}
	theirs, stop, err := startRedis(ctx, filepath.Join(b.dir, "redis-server"))
	if err != nil {
		return err
	}
	port, err := freePorts()
	if err != nil {
		return errors.Join(err, stop())
	}
	ours := port + 5
	c, err := b.cluster(ctx, "redis", "--redis", "127.0.0.1:"+strconv.Itoa(ours))
	if err != nil {
		return errors.Join(err, stop())
	}
	mine := redisServer{ours, c.process.Pid()}
	return errors.Join(b.redisRounds(ctx, mine, theirs), c.remove(), stop())
}

func (b *versionsBench) redisRounds(ctx context.Context, ours, theirs redisServer) error {
	for round := range b.rounds {
		for _, g := range redisGoals {
			for _, test := range redisTests {
				b.tell("redis: round %d, %s, pipelines of %d", round+1, test, g.pipeline)
				mine, used, err := ours.run(ctx, test, redisKeys, g.pipeline, b.second)
				if err != nil {
					return err
				}
				other, otherUsed, err := theirs.run(ctx, test, redisKeys, g.pipeline, b.second)
				if err != nil {
					return err
				}
				name := strings.ToUpper(test)
				if g.pipeline > 1 {
					name += fmt.Sprintf(" in pipelines of %d", g.pipeline)
				}
				b.table.add(name+" (beside: Redis, 1 copy)", "k/s", goal{}, mine/1e3, other/1e3)
				b.table.add(name+": CPU of the server", "µs", goal{}, used, otherUsed)
				b.table.add(name+": of Redis", "×", goal{least: g.least}, mine/other)
			}
		}
	}
	return nil
}

// redisServer is a server that redis-benchmark can speak to.
type redisServer struct{ port, pid int }

// run returns how many requests of a test the server answers in a second, and the µs
// of CPU that one takes. redis-benchmark knows numbers of requests only, so a short
// run tells how many fill the time.
func (s redisServer) run(ctx context.Context, test string, keys, pipeline int, during time.Duration) (rate, used float64, err error) {
	n := int64(2000 * pipeline)
	for range 2 {
		before := cpu(s.pid)
		if rate, err = redisBenchmark(ctx, s.port, test, keys, pipeline, n); err != nil {
			return 0, 0, err
		}
		used = (cpu(s.pid) - before).Seconds() * 1e6 / float64(n)
		n = max(n, int64(rate*during.Seconds()))
	}
	return rate, used, nil
}

// redisBenchmark runs n requests of a test, and returns how many were answered in a second.
func redisBenchmark(ctx context.Context, port int, test string, keys, pipeline int, n int64) (rate float64, err error) {
	out, err := exec.CommandContext(ctx, "redis-benchmark", "-p", strconv.Itoa(port), "-c", "50", "-d", "64", "-r", strconv.Itoa(keys),
		"-n", strconv.FormatInt(n, 10), "-P", strconv.Itoa(pipeline), "-t", test, "--csv").Output()
	if err != nil {
		return 0, fmt.Errorf("redis-benchmark %s: %w", test, err)
	}
	rows, err := csv.NewReader(strings.NewReader(string(out))).ReadAll()
	if err != nil || len(rows) != 2 || len(rows[1]) < 2 {
		return 0, fmt.Errorf("redis-benchmark %s answered %q", test, out)
	}
	if rate, err = strconv.ParseFloat(rows[1][1], 64); err != nil {
		return 0, fmt.Errorf("redis-benchmark %s: %w", test, err)
	}
	return rate, nil
}

// startRedis starts a Redis whose answers are durable, and returns what ends it.
func startRedis(ctx context.Context, dir string) (s redisServer, stop func() error, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return s, nil, fmt.Errorf("make %s: %w", dir, err)
	}
	port, err := freePorts()
	if err != nil {
		return s, nil, err
	}
	port += 6 // behind those of a cluster
	cmd := exec.Command("redis-server", "--port", strconv.Itoa(port), "--bind", "127.0.0.1", "--dir", dir,
		"--appendonly", "yes", "--appendfsync", "always", "--save", "", "--loglevel", "warning")
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return s, nil, fmt.Errorf("start redis-server: %w", err)
	}
	stop = func() error {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait() // it was told to end
		return os.RemoveAll(dir)
	}
	for range 100 {
		conn, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(port))
		if err == nil {
			return redisServer{port, cmd.Process.Pid}, stop, conn.Close()
		}
		if err := retry.Sleep(ctx, 50*time.Millisecond); err != nil {
			return s, nil, errors.Join(err, stop())
		}
	}
	return s, nil, errors.Join(errors.New("redis-server does not answer"), stop())
}
