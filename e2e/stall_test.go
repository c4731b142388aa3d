package e2e_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// prober repeats one client's operation through a fault.
type prober struct {
	name     string
	step     func() error
	began    atomic.Int64 // began is when the last successful step began, in Unix nanoseconds.
	failures atomic.Int64
	lastErr  atomic.Value // lastErr holds a string.
}

// errLost marks wrong data that a client read although it had seen no error.
var errLost = errors.New("acknowledged data were lost")

func (p *prober) run(ctx context.Context, t *testing.T) {
	for ctx.Err() == nil {
		began := time.Now()
		if err := p.step(); err == nil {
			p.began.Store(began.UnixNano())
		} else {
			p.failures.Add(1)
			p.lastErr.Store(err.Error())
			if errors.Is(err, errLost) {
				t.Errorf("%s: %v", p.name, err)
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// volumeStep writes a counter to one block and flushes now and then. As long as its
// connection lasts, it must read back what was acknowledged.
func volumeStep(t *testing.T, uri string, block int64) func() error {
	var c *nbd.Client
	var issued, acked, flushed uint64
	t.Cleanup(func() {
		if c != nil {
			c.Close()
		}
	})
	p := make([]byte, blockSize)
	return func() (err error) {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if c == nil || c.Ended() {
			if c != nil {
				c.Close()
			}
			if c, err = nbd.Dial(ctx, uri, nbd.DialOptions{}); err != nil {
				return err
			}
			acked = flushed
		}
		if err := c.ReadAt(ctx, p, block*blockSize); err != nil {
			return err
		}
		if got, want := binary.LittleEndian.Uint64(p), acked; got < want {
			acked = got
			return fmt.Errorf("read %d after %d: %w", got, want, errLost)
		}
		for range 2 {
			if err := c.Flush(ctx); err != nil {
				return err
			}
			flushed = acked
			issued++
			binary.LittleEndian.PutUint64(p, issued)
			if err := c.WriteAt(ctx, p, block*blockSize, false); err != nil {
				return err
			}
			acked = issued
		}
		return nil
	}
}

// databaseStep increments a counter.
func databaseStep(t *testing.T, addr, key string) func() error {
	c := redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1, ReadTimeout: patience})
	t.Cleanup(func() { c.Close() })
	var last int64
	return func() error {
		n, err := c.Incr(context.Background(), key).Result()
		if err != nil {
			return err
		}
		before := last
		if last = n; n <= before {
			return fmt.Errorf("INCR gave %d after %d: %w", n, before, errLost)
		}
		return nil
	}
}

// fileStep writes one file without a sync, and then syncs another. Both must be there at
// the next step; with mayLose, which is for a takeover, only the synced one.
func fileStep(dir, name string, mayLose bool) func() error {
	n := 0
	var want [2]string
	return func() error {
		n++
		for i, text := range want {
			got, err := os.ReadFile(filepath.Join(dir, fmt.Sprint(name, i)))
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
			if text != "" && string(got) != text && (i == 0 || !mayLose) {
				want[i] = ""
				return fmt.Errorf("file %d has %q, want %q: %w", i, got, text, errLost)
			}
		}
		for _, i := range []int{1, 0} {
			want[i] = ""
			f, err := os.OpenFile(filepath.Join(dir, fmt.Sprint(name, i)), os.O_WRONLY|os.O_CREATE, 0o644)
			if err != nil {
				return err
			}
			text := fmt.Sprintf("%08d", n)
			if _, err = f.WriteString(text); err == nil && i == 0 {
				err = f.Sync()
			}
			if err = errors.Join(err, f.Close()); err != nil {
				return err
			}
			want[i] = text
		}
		return nil
	}
}

// After a stall or a loss of quorum every kind of medium serves its clients again, at
// the primary and at other servers, with nothing acknowledged lost.
func TestStalls(t *testing.T) {
	tiertest.Extended(t)
	needRoot(t)
	for _, c := range []stall{
		{name: "only server", servers: 1, stopped: []int{0}, pause: 15 * time.Second},
		{name: "primary", servers: 3, stopped: []int{0}, pause: 15 * time.Second, takeover: true},
		{name: "quorum", servers: 3, stopped: []int{1, 2}, pause: 30 * time.Second},
		{name: "all", servers: 3, stopped: []int{0, 1, 2}, pause: 30 * time.Second},
	} {
		t.Run(c.name, c.run)
	}
}

// stall stops some servers of a cluster for a while. The first server is the primary.
type stall struct {
	name     string
	servers  int
	stopped  []int
	pause    time.Duration
	takeover bool // takeover says that the other servers can take the media over meanwhile.
}

// clients starts the cluster and returns clients of every kind at its first two servers.
func (st stall) clients(t *testing.T) (c *cluster, list []*prober) {
	c = &cluster{t: t}
	var addrs []string
	for i := range st.servers {
		addrs = append(addrs, fmt.Sprintf("127.0.0.1:%d", freePorts(t, 1)))
		c.join("controller,node,gateway", "--redis", addrs[i])
	}
	first := c.all[0]
	c.healthy(first, st.servers)
	first.atoll("fs", "create", "files")
	for _, mode := range []string{"volatile", "writethrough"} {
		first.create(mode, "64M", "--cache", mode)
	}
	for i, s := range c.all[:min(2, st.servers)] {
		dir := filepath.Join(s.dir, "mnt")
		run(t, "mkdir", dir)
		s.atoll("mount", "files", dir)
		t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_FORCE|syscall.MNT_DETACH) })
		uri := func(name string) string { // "volume url" would name the primary.
			return nbd.Address{Network: "unix", Addr: filepath.Join(s.data, "nbd.sock"), Export: name}.String()
		}
		for name, step := range map[string]func() error{
			"volatile":     volumeStep(t, uri("volatile"), int64(i)),
			"writethrough": volumeStep(t, uri("writethrough"), int64(i)),
			"database":     databaseStep(t, addrs[i], fmt.Sprint("n", i)),
			"mount":        fileStep(dir, fmt.Sprint("f", i), st.takeover),
		} {
			if err := step(); err != nil {
				t.Fatalf("%s at server %d: %v", name, i, err)
			}
			list = append(list, &prober{name: fmt.Sprintf("%s at server %d", name, i), step: step})
		}
	}
	return c, list
}

func (st stall) run(t *testing.T) {
	t.Parallel()
	c, list := st.clients(t)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for _, p := range list {
		wg.Go(func() { p.run(ctx, t) })
	}
	time.Sleep(2 * time.Second)
	for _, i := range st.stopped {
		c.all[i].signal(syscall.SIGSTOP)
	}
	time.Sleep(st.pause)
	for _, i := range st.stopped {
		c.all[i].signal(syscall.SIGCONT)
	}
	end := time.Now()
	var checks sync.WaitGroup
	for _, p := range list {
		checks.Go(func() {
			for p.began.Load() < end.UnixNano() {
				if time.Sleep(20 * time.Millisecond); time.Since(end) > stallLimit {
					t.Errorf("%s is not served %v after the stall: %v", p.name, stallLimit, p.lastErr.Load())
					return
				}
			}
			if !st.takeover && p.name == "mount at server 0" && p.failures.Load() > 0 {
				t.Errorf("%s did not wait out the stall: %v", p.name, p.lastErr.Load())
			}
			t.Logf("%s: served after %v; %d errors, the last: %v", p.name, time.Since(end).Round(100*time.Millisecond), p.failures.Load(), p.lastErr.Load())
		})
	}
	checks.Wait()
}
