package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/retry"
)

// Of the scenario with many keys.
const (
	manyKeys = 100_000_000
	fewKeys  = 100_000    // which are all in memory
	keyLot   = 10_000_000 // after which is told how far it is
	keyBatch = 500        // in one pipeline
)

// keys fills a database of a server that may have 512 MB with a hundred million keys of 64
// bytes, and measures what a user would fear: memory, the speed of redis-benchmark beside that
// with few keys, opening, and what a backup keeps waiting.
func (b *versionsBench) keys(ctx context.Context) error {
	port, err := freePorts()
	if err != nil {
		return err
	}
	port += 5
	addr := "127.0.0.1:" + strconv.Itoa(port)
	c, err := b.cluster(ctx, "keys", "--memory", "512M", "--disk-limit", "12G", "--redis", addr)
	if err != nil {
		return err
	}
	k := keysBench{b: b, c: c, addr: addr, server: redisServer{port, c.process.Pid()}}
	return errors.Join(k.run(ctx, max(manyKeys/int(b.scale), 2*fewKeys)), c.remove())
}

type keysBench struct {
	b      *versionsBench
	c      *cluster
	addr   string
	server redisServer
}

func (k *keysBench) run(ctx context.Context, n int) error {
	if err := k.fill(0, fewKeys); err != nil {
		return err
	}
	few, err := k.speeds(ctx, fewKeys)
	if err != nil {
		return err
	}
	start := time.Now()
	for have := 0; have < n; have += keyLot {
		if err := errors.Join(ctx.Err(), k.fill(have, min(have+keyLot, n))); err != nil {
			return err
		}
		k.b.tell("keys: %d after %s, %.0f MB", min(have+keyLot, n), time.Since(start).Round(time.Second), memory(k.c))
	}
	t := &k.b.table
	t.add("keys of 64 bytes", "M", goal{}, float64(n)/1e6)
	t.add("keys: written in order, in pipelines", "k/s", goal{}, float64(n)/time.Since(start).Seconds()/1e3)
	for _, among := range []int{n, fewKeys} {
		if err := k.fill(0, fewKeys); err != nil { // these are in use
			return err
		}
		many, err := k.speeds(ctx, among)
		if err != nil {
			return err
		}
		for i, test := range keyTests {
			name := fmt.Sprintf("keys: %s among %g M", test, float64(among)/1e6)
			t.add(name+" (beside: only 0.1 M)", "k/s", goal{}, many[i]/1e3, few[i]/1e3)
			t.add(name+": of that", "×", goal{least: 0.5}, many[i]/few[i])
		}
	}
	t.add("keys: most memory of the server", "MB", goal{most: 512}, memory(k.c))
	if err := k.backups(ctx, n); err != nil {
		return err
	}
	return k.reopen(ctx)
}

var keyTests = [...]string{"GET", "SET"}

// speeds returns the medians of keyTests on keys that are drawn from the first n.
func (k *keysBench) speeds(ctx context.Context, n int) (rates [len(keyTests)]float64, err error) {
	for i, test := range keyTests {
		all := make([]float64, k.b.rounds)
		for round := range all {
			if all[round], _, err = k.server.run(ctx, test, n, 1, k.b.second); err != nil {
				return rates, err
			}
		}
		rates[i] = middle(all)
	}
	return rates, nil
}

// memory returns the most memory that a server has had, in MB.
func memory(c *cluster) float64 {
	kib, _ := procValue(c.process.Pid(), "status", "VmHWM") // A kernel that does not count shows as zero.
	return float64(kib) / 1024
}

// fill writes the keys [from, to) through four connections.
func (k *keysBench) fill(from, to int) error {
	fails := make([]error, 4)
	var taken atomic.Int64
	var wg sync.WaitGroup
	for w := range fails {
		wg.Go(func() {
			fails[w] = k.write(func() (int, int) {
				i := from + int(taken.Add(keyBatch)) - keyBatch
				return i, min(i+keyBatch, to)
			})
		})
	}
	wg.Wait()
	return errors.Join(fails...)
}

// write sets the keys that next names, each lot in one pipeline, until that is empty. They are
// called as redis-benchmark calls them; a quarter of each value is random.
func (k *keysBench) write(next func() (from, to int)) error {
	nc, err := net.Dial("tcp", k.addr)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer nc.Close()
	r := bufio.NewReader(nc)
	var b []byte
	for from, to := next(); from < to; from, to = next() {
		b = b[:0]
		for i := from; i < to; i++ {
			b = fmt.Appendf(b, "*3\r\n$3\r\nSET\r\n$16\r\nkey:%012d\r\n$64\r\n%064x\r\n", i, rand.Uint64())
		}
		if err = nc.SetDeadline(time.Now().Add(time.Minute)); err == nil {
			_, err = nc.Write(b)
		}
		for i := from; i < to && err == nil; i++ {
			var line []byte
			if line, err = r.ReadSlice('\n'); err == nil && string(line) != "+OK\r\n" {
				err = fmt.Errorf("the server answers %q", line)
			}
		}
		if err != nil {
			return fmt.Errorf("write keys: %w", err)
		}
	}
	return nil
}

// backups takes versions while a client writes one key after the other, and notes how
// long the client had to wait at most.
func (k *keysBench) backups(ctx context.Context, n int) error {
	var waits []float64
	var over atomic.Bool
	written := make(chan error, 1)
	go func() {
		last := time.Now()
		written <- k.write(func() (int, int) {
			waits, last = append(waits, ms(time.Since(last))), time.Now()
			if over.Load() {
				return 0, 0
			}
			i := rand.IntN(n)
			return i, i + 1
		})
	}()
	var err error
	for i := 0; i < 5 && err == nil; i++ {
		var took float64
		took, err = timed(func() error { return backup(ctx, k.c, "db0") })
		k.b.table.add("keys: a backup beside a writer", "ms", goal{most: 50}, 1e3*took)
		err = errors.Join(err, retry.Sleep(ctx, 200*time.Millisecond))
	}
	over.Store(true)
	if err = errors.Join(err, <-written); err == nil {
		k.b.table.add("keys: its longest wait in five backups", "ms", goal{most: 50}, slices.Max(waits))
	}
	return err
}

// reopen restarts the server and measures the first command, which opens the database.
func (k *keysBench) reopen(ctx context.Context) error {
	for range k.b.rounds {
		if err := errors.Join(k.c.stop(), k.c.start(ctx)); err != nil {
			return err
		}
		took, err := timed(func() error { return k.fill(0, 1) })
		if err != nil {
			return err
		}
		k.b.table.add("keys: opening", "ms", goal{most: 2000}, 1e3*took)
	}
	return nil
}
