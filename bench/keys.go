package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Of the scenario with many keys.
const (
	manyKeys   = 10_000_000
	manyFirst  = 1_000_000        // with which the rest is compared
	manyDuring = 10 * time.Minute // after which there are enough
	keyBatch   = 500              // in one pipeline
)

// keys fills a database of a server that may have 512 MB with ten million keys of 64 bytes,
// or as many as go in ten minutes, and measures what a user would fear: memory,
// speed beside that with few keys, opening, and what a backup keeps waiting.
func (b *versionsBench) keys(ctx context.Context) error {
	port, err := freePorts()
	if err != nil {
		return err
	}
	port += 5
	c, err := b.cluster(ctx, "keys", "--memory", "512M", "--redis", "127.0.0.1:"+strconv.Itoa(port))
	if err != nil {
		return err
	}
	k := keysBench{b: b, c: c, addr: "127.0.0.1:" + strconv.Itoa(port), want: manyKeys / int(b.scale)}
	return errors.Join(k.run(ctx), c.remove())
}

type keysBench struct {
	b    *versionsBench
	c    *cluster
	addr string
	want int
}

func (k *keysBench) run(ctx context.Context) error {
	first := min(manyFirst, k.want/2)
	few, err := k.fill(0, first, manyDuring)
	if err != nil {
		return err
	}
	fewRead, err := k.read(first)
	if err != nil {
		return err
	}
	start, n := time.Now(), first
	for n < k.want && time.Since(start) < manyDuring {
		more := min(max(first, 1), k.want-n)
		if _, err := k.fill(n, more, manyDuring); err != nil {
			return err
		}
		n += more
		k.b.tell("keys: %d after %s, %.0f MB", n, time.Since(start).Round(time.Second), memory(k.c))
	}
	last := time.Since(start).Seconds() / float64(n-first)
	many, err := k.read(n)
	if err != nil {
		return err
	}
	t := &k.b.table
	t.add("keys of 64 bytes", "M", goal{}, float64(n)/1e6)
	t.add("keys: written (beside: the first million)", "k/s", goal{}, 1/last/1e3, few/1e3)
	t.add("keys: of the speed with few, writing", "×", goal{least: 0.5}, 1/last/few)
	t.add("keys: read at random (beside: among a million)", "k/s", goal{}, many/1e3, fewRead/1e3)
	t.add("keys: of the speed with few, reading", "×", goal{least: 0.5}, many/fewRead)
	t.add("keys: memory of the server", "MB", goal{most: 512}, memory(k.c))
	if err := k.backups(ctx, n); err != nil {
		return err
	}
	return k.reopen(ctx)
}

// memory returns how much memory a server has, in MB.
func memory(c *cluster) float64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", c.cmd.Process.Pid))
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(text)) {
		if v, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			kb, _ := strconv.ParseFloat(strings.Fields(v)[0], 64)
			return kb / 1024
		}
	}
	return 0
}

// keyName spreads numbers over all names, so that neighbours are far apart.
func keyName(i int) string { return fmt.Sprintf("key:%016x", uint64(i)*0x9e3779b97f4a7c15) }

// fill writes n keys from a number on through four connections and returns how many a
// second.
func (k *keysBench) fill(from, n int, limit time.Duration) (float64, error) {
	value := strings.Repeat("v", 64)
	return k.pipelines(n, limit, func(b []byte, i int) []byte {
		return fmt.Appendf(b, "*3\r\n$3\r\nSET\r\n$20\r\n%s\r\n$64\r\n%s\r\n", keyName(from+i), value)
	}, "+OK")
}

// read reads keys at random among n.
func (k *keysBench) read(n int) (float64, error) {
	return k.pipelines(min(n, 500_000), manyDuring, func(b []byte, _ int) []byte {
		return fmt.Appendf(b, "*2\r\n$3\r\nGET\r\n$20\r\n%s\r\n", keyName(rand.IntN(n)))
	}, "$64")
}

// pipelines sends n commands through four connections and looks whether all are answered
// with want.
func (k *keysBench) pipelines(n int, limit time.Duration, add func(b []byte, i int) []byte, want string) (float64, error) {
	start := time.Now()
	const connections = 4
	fails := make([]error, connections)
	var wg sync.WaitGroup
	for w := range connections {
		wg.Go(func() {
			fails[w] = func() error {
				nc, err := net.Dial("tcp", k.addr)
				if err != nil {
					return fmt.Errorf("connect: %w", err)
				}
				defer nc.Close()
				if err := nc.SetDeadline(start.Add(limit)); err != nil {
					return fmt.Errorf("set a deadline: %w", err)
				}
				r := bufio.NewReaderSize(nc, 64<<10)
				for i := w * keyBatch; i < n; i += connections * keyBatch {
					if err := exchange(nc, r, i, min(i+keyBatch, n), add, want); err != nil {
						return err
					}
				}
				return nil
			}()
		})
	}
	wg.Wait()
	return float64(n) / time.Since(start).Seconds(), errors.Join(fails...)
}

func exchange(nc net.Conn, r *bufio.Reader, from, to int, add func(b []byte, i int) []byte, want string) error {
	var b []byte
	for i := from; i < to; i++ {
		b = add(b, i)
	}
	if _, err := nc.Write(b); err != nil {
		return fmt.Errorf("send commands: %w", err)
	}
	for range to - from {
		line, err := r.ReadString('\n')
		if err != nil {
			return fmt.Errorf("read a reply: %w", err)
		}
		if strings.TrimSpace(line) != want {
			return fmt.Errorf("the server answers %q", line)
		}
		if want[0] == '$' {
			if _, err := r.Discard(66); err != nil {
				return fmt.Errorf("read a value: %w", err)
			}
		}
	}
	return nil
}

// backups takes versions while a client writes one key after the other, and notes how
// long the client had to wait at most.
func (k *keysBench) backups(ctx context.Context, n int) error {
	nc, err := net.Dial("tcp", k.addr)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer nc.Close()
	var took, waits []float64
	done := make(chan error, 1)
	go func() {
		for range 5 {
			begun := time.Now()
			if err := k.c.run(ctx, "backup", "db0"); err != nil {
				done <- err
				return
			}
			took = append(took, ms(time.Since(begun)))
		}
		done <- nil
	}()
	r := bufio.NewReader(nc)
	for {
		select {
		case err := <-done:
			if err == nil {
				k.b.table.add("keys: longest wait of a writer in five backups", "ms", goal{most: 50}, slices.Max(waits))
				k.b.table.add("keys: a backup, with the command", "ms", goal{}, middle(took))
			}
			return err
		default:
		}
		begun := time.Now()
		if _, err := io.WriteString(nc, fmt.Sprintf("SET %s again\r\n", keyName(rand.IntN(n)))); err != nil {
			return fmt.Errorf("write a key: %w", err)
		}
		if line, err := r.ReadString('\n'); err != nil || line != "+OK\r\n" {
			return fmt.Errorf("the server answers %q, %w", line, err)
		}
		waits = append(waits, ms(time.Since(begun)))
	}
}

// reopen restarts the server and measures the first command, which opens the database.
func (k *keysBench) reopen(ctx context.Context) error {
	if err := k.c.stop(); err != nil {
		return err
	}
	if err := k.c.start(ctx); err != nil {
		return err
	}
	begun := time.Now()
	if _, err := k.read(1); err != nil {
		return err
	}
	k.b.table.add("keys: opening", "ms", goal{most: 2000}, ms(time.Since(begun)))
	return nil
}
