package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	limitMounts = 12
	hashValue   = 4000
)

// limitWork is one of the things that limitBench runs at once.
type limitWork struct {
	name         string
	prepare, run func(context.Context) error
}

func (l *limitBench) works() []limitWork {
	fields, elements, members := l.scaled(150_000), l.scaled(10_000_000), l.scaled(700_000)
	return []limitWork{
		{"12 mounts write and read", l.mountAll, func(ctx context.Context) error { return l.writeMounts(ctx, "first") }},
		{"HGETALL", l.filler("hash", "HSET", fields, 50, func(i int) []any { return []any{i, l.data[i%fileBytes/2:][:hashValue]} }),
			func(context.Context) error { return l.readHash(fields) }},
		{"LTRIM", l.filler("list", "RPUSH", elements, 5000, func(i int) []any { return []any{i} }),
			l.commands("list", []any{"LPOS", "key", "absent"}, []any{"LTRIM", "key", -1000, -1})},
		{"sorted set", l.filler("zset", "ZADD", members, 2000, func(i int) []any { return []any{i, i} }),
			l.commands("zset", []any{"ZUNIONSTORE", "copy", 1, "key"}, []any{"SORT", "key", "LIMIT", 0, 1}, []any{"ZREMRANGEBYSCORE", "key", 1000, "+inf"})},
		{"queue of 500", l.filler("queue", "SADD", 500, 500, func(i int) []any { return []any{i} }), l.queue},
		{"check, du, changes, rm", l.makeTree, l.inspectTree},
		{fmt.Sprintf("rule over %d media", l.media), l.makeMedia, l.copyMedia},
	}
}

func (l *limitBench) mountFile(mount int, name string) string {
	return filepath.Join(l.b.dir, "mount"+strconv.Itoa(mount), name)
}

func (l *limitBench) mountPieces() int { return l.scaled(200 << 20 / fileBytes) }

func (l *limitBench) sourceFile() string { return filepath.Join(l.b.dir, "source") }

func (l *limitBench) mountAll(ctx context.Context) error {
	err := os.WriteFile(l.sourceFile(), bytes.Repeat(l.data, l.mountPieces()), 0o644)
	for i := 0; i < limitMounts && err == nil; i++ {
		err = l.createMount(ctx, "mount"+strconv.Itoa(i))
	}
	return err
}

// writeMounts writes a file into each mount, compares it with what the server then has, and removes it. Other processes
// do that, because each program that this one starts would close its open files, and so wait for their mounts.
func (l *limitBench) writeMounts(ctx context.Context, name string) error {
	const script = `dd if="$0" of="$1" bs=1M conv=fsync status=none && dd if="$1" iflag=nocache count=0 status=none && cmp "$0" "$1" && rm "$1"`
	var g errgroup.Group
	for i := range limitMounts {
		g.Go(func() error {
			if out, err := exec.CommandContext(ctx, "sh", "-c", script, l.sourceFile(), l.mountFile(i, name)).CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	return g.Wait()
}

// filler returns a function that creates a database, and adds n elements to its key in commands of so many.
func (l *limitBench) filler(database, command string, n, each int, element func(int) []any) func(context.Context) error {
	return func(ctx context.Context) error {
		c, err := l.database(ctx, database)
		for from := 0; from < n && err == nil; from += each {
			args := []any{command, "key"}
			for i := from; i < min(from+each, n); i++ {
				args = append(args, element(i)...)
			}
			err = c.Do(ctx, args...).Err()
		}
		return err
	}
}

// commands returns a function that runs commands in turn. All but the last may be refused for memory.
func (l *limitBench) commands(database string, list ...[]any) func(context.Context) error {
	return func(ctx context.Context) error {
		for i, args := range list {
			switch err := l.redis[database].Do(ctx, args...).Err(); {
			case err == nil, errors.Is(err, redis.Nil):
			case i < len(list)-1 && strings.HasPrefix(err.Error(), "OOM"):
				l.b.tell("%s was refused with OOM", args[0])
			default:
				return fmt.Errorf("%s: %w", args[0], err)
			}
		}
		return nil
	}
}

// readHash counts the strings of HGETALL's reply, without keeping them.
func (l *limitBench) readHash(fields int) error {
	nc, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(l.c.redisPort()))
	if err != nil {
		return err
	}
	defer nc.Close()
	r := bufio.NewReaderSize(nc, 256<<10)
	if err := redisCalls(nc, r, [][]any{{"SELECT", "hash"}}); err != nil {
		return err
	}
	if _, err := io.WriteString(nc, "HGETALL key\r\n"); err != nil {
		return err
	}
	for i := -1; i < 2*fields; i++ {
		if err := nc.SetDeadline(time.Now().Add(2 * time.Minute)); err != nil {
			return err
		}
		line, err := r.ReadString('\n')
		if err != nil {
			return err
		}
		n, err := strconv.Atoi(strings.TrimSpace(line[1:]))
		if err != nil || i < 0 && n != 2*fields {
			return fmt.Errorf("the server answers %q", line)
		}
		if i >= 0 {
			if _, err := r.Discard(n + 2); err != nil {
				return err
			}
		}
	}
	return nil
}

// queue adds and takes members, in pipelines of 100 jobs.
func (l *limitBench) queue(ctx context.Context) (err error) {
	for job := 500; job < l.scaled(100_000) && err == nil; {
		_, err = l.redis["queue"].Pipelined(ctx, func(p redis.Pipeliner) error {
			for range 100 {
				p.SAdd(ctx, "key", job)
				p.SPop(ctx, "key")
				job++
			}
			return nil
		})
	}
	return err
}

// makeTree makes a file system with many files and versions, and then changes the mode of every file.
func (l *limitBench) makeTree(ctx context.Context) error {
	err := l.createMount(ctx, "tree")
	count, versions := l.scaled(50_000), l.scaled(200)
	path := func(i int) string { return filepath.Join(l.b.dir, "tree", strconv.Itoa(i)) }
	for i := 0; i < count && err == nil; i++ {
		if err = os.WriteFile(path(i), l.data[:i%5000], 0o644); err == nil && (i+1)%(count/versions) == 0 {
			err = l.c.run(ctx, "snapshot", "tree")
		}
	}
	for i := 0; i < count && err == nil; i++ {
		err = os.Chmod(path(i), 0o600)
	}
	return err
}

func (l *limitBench) inspectTree(ctx context.Context) error {
	for _, args := range [][]string{{"check", "tree"}, {"du", "tree"}, {"changes", "tree"}, {"rm", "tree", "--versions", "--yes"}} {
		if err := l.c.run(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// makeMedia makes file systems with one file each, and a remote.
func (l *limitBench) makeMedia(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(4)
	g.Go(func() error {
		return l.c.run(ctx, "remote", "add", "vault", filepath.Join(l.b.dir, "vault"), "--unencrypted")
	})
	for i := 0; i < l.media && ctx.Err() == nil; i++ {
		g.Go(func() error {
			name := "many/" + strconv.Itoa(i)
			if _, err := l.c.client.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: "fs"}); err != nil {
				return err
			}
			return files.At(l.c.client.Do, name).Put(ctx, "/file", bytes.NewReader(l.data[:100]), 100, files.Attrs{})
		})
	}
	return g.Wait()
}

// copyMedia sets a rule, and waits until every medium has a copy.
func (l *limitBench) copyMedia(ctx context.Context) error {
	if err := l.c.run(ctx, "remote", "rule", "set", "nightly", "vault", "many", "--keep", "daily=7"); err != nil {
		return err
	}
	copied, progress := 0, time.Now()
	for range retry.Every(ctx, 2*time.Second) {
		n, err := l.copiedMedia(ctx)
		switch {
		case err != nil || n >= l.media:
			return err
		case n > copied:
			copied, progress = n, time.Now()
		case time.Since(progress) > 10*time.Minute:
			return fmt.Errorf("only %d media have a copy", n)
		}
	}
	return ctx.Err()
}

func (l *limitBench) copiedMedia(ctx context.Context) (n int, err error) {
	list, err := l.c.client.Remotes.ListRemotes(ctx, &atollv1.ListRemotesRequest{})
	for _, m := range list.GetMedia() {
		if m.Version != 0 {
			n++
		}
	}
	return n, err
}
