package main

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/retry"
)

// limitBench runs everything that needs much memory or time at once, on a server in a cgroup of 1.25 times its budget.
type limitBench struct {
	*memoryBench
	budget int64 // This is --memory in MiB.
	media  int   // The backup rule covers so many.
	group  *cgroup
	redis  map[string]*redis.Client // Each database has a client.
}

// limitScenario needs root, for the cgroup and the mounts.
func limitScenario(budget int64, media int) scenario {
	return scenario{fmt.Sprintf("limit %dM", budget), func(b *versionsBench, ctx context.Context) (err error) {
		l := &limitBench{memoryBench: &memoryBench{b: b, factor: 1, data: make([]byte, fileBytes)}, budget: budget, redis: map[string]*redis.Client{}}
		l.media = l.scaled(media)
		crand.Read(l.data)
		if l.group, err = newCgroup(budget << 20 / 4 * 5); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, l.group.remove(ctx)) }()
		if err := l.start(ctx); err != nil {
			return err
		}
		err = l.measure(ctx)
		for _, fn := range l.closers {
			err = errors.Join(err, fn())
		}
		return errors.Join(err, l.c.remove())
	}}
}

func (l *limitBench) scaled(n int) int { return max(n/int(l.b.scale), 1) }

func (l *limitBench) start(ctx context.Context) error {
	port, err := freePorts()
	if err != nil {
		return err
	}
	l.c = &cluster{bin: l.b.bin, dir: filepath.Join(l.b.dir, "limit"), port: port, group: l.group}
	l.c.args = []string{"--memory", fmt.Sprintf("%dM", l.budget), "--disk-limit", "12G", "--redis", "127.0.0.1:" + strconv.Itoa(l.c.redisPort())}
	return l.c.first(ctx)
}

// database creates a database and returns its client, which repeats no command.
func (l *limitBench) database(ctx context.Context, name string) (*redis.Client, error) {
	if err := l.createDatabase(ctx, name); err != nil {
		return nil, err
	}
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + strconv.Itoa(l.c.redisPort()), MaxRetries: -1, ReadTimeout: 10 * time.Minute,
		OnConnect: func(ctx context.Context, c *redis.Conn) error { return c.Do(ctx, "SELECT", name).Err() }})
	l.closeLater(c.Close)
	l.redis[name] = c
	return c, nil
}

func (l *limitBench) measure(ctx context.Context) error {
	works := l.works()
	err := l.sample(ctx, "while filling", func() error {
		for _, w := range works {
			l.b.tell("prepare %s", w.name)
			if err := w.prepare(ctx); err != nil {
				return fmt.Errorf("prepare %s: %w", w.name, err)
			}
		}
		_, err := l.database(ctx, "bystander")
		return err
	})
	if err == nil {
		err = l.sample(ctx, "with all at once", func() error { return l.together(ctx, works) })
	}
	if err == nil {
		err = l.sample(ctx, "across a kill", func() error { return l.restart(ctx) })
	}
	kills := l.group.kills()
	if l.b.table.add("killed for memory", "processes", goal{}, float64(kills)); kills > 0 {
		err = errors.Join(err, errors.New("the kernel has killed a process for memory"))
	}
	return err
}

// sample reports the peak of memory during fn.
func (l *limitBench) sample(ctx context.Context, when string, fn func() error) error {
	sampling, stop := context.WithCancel(ctx)
	peak := make(chan int64)
	go func() { peak <- l.group.peak(sampling) }()
	err := fn()
	stop()
	l.b.table.add("peak "+when, "× --memory", goal{most: 1.25}, float64(<-peak)/float64(l.budget<<20))
	return err
}

// together runs all works beside the bystanders.
func (l *limitBench) together(ctx context.Context, works []limitWork) error {
	c := l.redis["bystander"]
	bystanders := []struct {
		name string
		goal goal
		ask  func() error
	}{
		{"PING", goal{most: 100}, func() error { return c.Ping(ctx).Err() }},
		{"GET", goal{most: 100}, func() error { return c.Get(ctx, "read").Err() }},
	}
	if err := c.Set(ctx, "read", "value", 0).Err(); err != nil {
		return err
	}
	watching, stop := context.WithCancel(ctx)
	var watchers, workers errgroup.Group
	waits, took := make([][]float64, len(bystanders)), make([]time.Duration, len(works))
	for i, by := range bystanders {
		watchers.Go(func() error {
			for range retry.Every(watching, 10*time.Millisecond) {
				begun := time.Now()
				if err := by.ask(); err != nil {
					return fmt.Errorf("the bystander's %s: %w", by.name, err)
				}
				waits[i] = append(waits[i], ms(time.Since(begun)))
			}
			return nil
		})
	}
	failures := make([]error, len(works))
	for i, w := range works {
		workers.Go(func() error {
			begun := time.Now()
			if err := w.run(ctx); err != nil {
				failures[i] = fmt.Errorf("%s: %w", w.name, err)
			}
			took[i] = time.Since(begun)
			l.b.tell("%s ended after %s", w.name, took[i].Round(time.Second))
			return nil
		})
	}
	err := workers.Wait()
	stop()
	err = errors.Join(err, watchers.Wait(), errors.Join(failures...))
	for i, by := range bystanders {
		if n := len(waits[i]); n > 0 {
			slices.Sort(waits[i])
			l.b.table.add("longest "+by.name+" (beside: p99)", "ms", by.goal, waits[i][n-1], waits[i][n*99/100])
		}
	}
	for i, w := range works {
		l.b.table.add(w.name, "s", goal{}, took[i].Seconds())
	}
	return err
}

// restart kills the server while its mounts write, and starts it again beside their holders.
func (l *limitBench) restart(ctx context.Context) error {
	var writers errgroup.Group
	writers.Go(func() error { return l.writeMounts(ctx, "second") })
	err := untilOK(ctx, time.Minute, func(context.Context) error {
		info, err := os.Stat(l.mountFile(0, "second"))
		if err == nil && info.Size() < int64(l.mountPieces()/3)*fileBytes {
			err = errors.New("the writers make no progress")
		}
		return err
	})
	if err == nil {
		err = l.c.kill()
	}
	begun := time.Now()
	if err == nil {
		err = l.c.start(ctx)
	}
	if err != nil {
		return err // Removing the cgroup ends the holders, and so the writes.
	}
	l.b.table.add("start after the kill", "s", goal{}, time.Since(begun).Seconds())
	return writers.Wait()
}
