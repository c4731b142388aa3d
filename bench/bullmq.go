package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"
)

//go:embed bullmq.mjs
var bullmqProgram []byte

// bullmq measures how many jobs BullMQ adds and processes in a second, beside a Redis that flushes
// its log before it answers.
func (b *versionsBench) bullmq(ctx context.Context) (err error) {
	if os.Getenv("ATOLL_NODE_MODULES") == "" {
		b.tell("bullmq: skipped; set ATOLL_NODE_MODULES to a node_modules that has bullmq")
		return nil
	}
	program := filepath.Join(b.dir, "bullmq.mjs")
	if err := os.WriteFile(program, bullmqProgram, 0o600); err != nil {
		return err
	}
	theirs, stop, err := startRedis(ctx, filepath.Join(b.dir, "bullmq-redis"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	port, err := freePorts()
	if err != nil {
		return err
	}
	c, err := b.cluster(ctx, "bullmq", "--redis", "127.0.0.1:"+strconv.Itoa(port+5))
	if err != nil {
		return err
	}
	return errors.Join(b.bullmqRounds(ctx, program, redisServer{port + 5, c.process.Pid()}, theirs), c.remove())
}

func (b *versionsBench) bullmqRounds(ctx context.Context, program string, ours, theirs redisServer) error {
	for round := range b.rounds {
		for _, concurrency := range []int{1, 10, 100} {
			name := fmt.Sprintf("BullMQ, %d at a time", concurrency)
			b.tell("%s: round %d", name, round+1)
			mine, used, err := ours.runJobs(ctx, program, concurrency, b.second)
			if err != nil {
				return err
			}
			other, otherUsed, err := theirs.runJobs(ctx, program, concurrency, b.second)
			if err != nil {
				return err
			}
			b.table.add(name+" (beside: Redis, 1 copy)", "jobs/s", goal{}, mine, other)
			b.table.add(name+": CPU of the server", "µs", goal{}, used, otherUsed)
			b.table.add(name+": of Redis", "×", goal{least: 0.7}, mine/other)
		}
	}
	return nil
}

// runJobs returns how many jobs are done in a second, and the µs of the server's CPU that one takes.
func (s redisServer) runJobs(ctx context.Context, program string, concurrency int, during time.Duration) (rate, used float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*during+time.Minute)
	defer cancel()
	node := exec.CommandContext(ctx, "node", program, strconv.Itoa(s.port), fmt.Sprint(during.Seconds()), strconv.Itoa(concurrency))
	node.Env, node.Stderr = append(os.Environ(), "NODE_PATH="+os.Getenv("ATOLL_NODE_MODULES")), os.Stderr
	before := cpu(s.pid)
	out, err := node.Output()
	var jobs float64
	if err == nil {
		_, err = fmt.Sscan(string(out), &rate, &jobs)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("run BullMQ: %w", err)
	}
	return rate, (cpu(s.pid) - before).Seconds() * 1e6 / jobs, nil
}
