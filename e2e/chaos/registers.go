package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	registerVolume   = "register-volume"
	registerDatabase = "register-db"
	registerFiles    = "register-files"

	// These are the average pauses between the requests of one client.
	readPause  = 200 * time.Millisecond
	writePause = time.Second
)

var registerMedia = []string{registerVolume, registerDatabase, registerFiles, registerQuiet}

// Registers are one block, one key and one file, each with a writer and a reader at every server.
// The file also has a reader on a mount at the primary. Readers never write, because a
// client that writes gets stuck at a deposed primary and never sees its stale answers.
type Registers struct {
	c       *Cluster
	primary *Server // primary had the media and the mount when the round began.
	leasing *Server // leasing has the mount of the quiet register.
	round   int     // round picks the block, key and file, so that late writes cannot reach the next round.
	base    time.Time
	stamps  atomic.Uint64
	writing sync.RWMutex // Writers share this lock during a request, so that a fault can hold them back.
	cancel  context.CancelFunc
	wg      sync.WaitGroup

	mu       sync.Mutex // mu guards the fields below, and what the clients have recorded.
	clients  []*registerClient
	healthy  []healthyAnswer
	repaired int64 // repaired is when the repair of the fault began.
}

// registerClient is a reader or a writer of one register, with its history.
type registerClient struct {
	name    string
	medium  string
	at      *Server // at is nil for the mounts, the quiet register and a single write.
	writer  bool
	ops     []op // ops omits the reads that failed.
	lastErr error
	wrong   error
}

// NewRegisters creates the media.
func NewRegisters(ctx context.Context, c *Cluster) (*Registers, error) {
	r := &Registers{c: c}
	for _, args := range [][]string{
		{"volume", "create", registerVolume, "16M", "--cache", "writethrough"},
		{"db", "create", registerDatabase},
		{"fs", "create", registerFiles},
		{"fs", "create", registerQuiet},
	} {
		if _, err := c.Servers[0].Atoll(ctx, args...); err != nil {
			return nil, err
		}
	}
	return r, errors.Join(os.Mkdir(r.mountPoint(), 0o700), os.Mkdir(r.leasingMountPoint(), 0o700))
}

func (r *Registers) mountPoint() string { return r.c.World.Path("caching-mount") }

func (r *Registers) now() int64 { return int64(time.Since(r.base)) }

// acquire makes the server the primary of the media.
func (s *Server) acquire(ctx context.Context, media ...string) error {
	_, err := rig.Eventually(ctx, time.Minute, "media move to "+s.Name, func(ctx context.Context) error {
		for _, name := range media {
			if _, err := s.Atoll(ctx, "move", name, "--to", s.API(), "--force"); err != nil {
				return err
			}
		}
		return nil
	})
	return err
}

// Start begins a round with new registers at the given primary. It mounts the file system there.
func (r *Registers) Start(ctx context.Context, primary *Server) error {
	if r.primary != nil {
		if _, err := r.primary.Atoll(ctx, "umount", "--force", r.mountPoint()); err != nil {
			return err
		}
	}
	if err := r.unmountQuiet(ctx); err != nil {
		return err
	}
	if err := primary.acquire(ctx, registerMedia...); err != nil {
		return err
	}
	if _, err := primary.Atoll(ctx, "mount", registerFiles, r.mountPoint()); err != nil {
		return err
	}
	r.round++
	r.primary, r.base, r.clients, r.healthy, r.repaired = primary, time.Now(), nil, nil, openEnd
	if _, err := rig.Eventually(ctx, time.Minute, "the first writes", func(ctx context.Context) error { return r.writeOnce(ctx, primary) }); err != nil {
		return err
	}
	ctx, r.cancel = context.WithCancel(ctx)
	start := func(c *registerClient, conn registerConn) {
		r.add(c)
		r.wg.Go(func() { r.work(ctx, c, conn) })
	}
	if err := r.startQuiet(ctx, start); err != nil {
		return err
	}
	for _, s := range r.c.Servers {
		for _, medium := range []string{registerVolume, registerDatabase, registerFiles} {
			start(&registerClient{name: "the reader at " + s.Name, medium: medium, at: s}, r.conn(medium, s))
			start(&registerClient{name: "the writer at " + s.Name, medium: medium, at: s, writer: true}, r.conn(medium, s))
		}
		r.wg.Go(func() { r.pollStatus(ctx, s) })
	}
	start(&registerClient{name: "the caching mount of " + primary.Name, medium: registerFiles}, &mountConn{path: fmt.Sprint(r.mountPoint(), "/", r.round)})
	return nil
}

// Stop ends the round.
func (r *Registers) Stop() {
	r.cancel()
	r.wg.Wait()
}

func (r *Registers) add(c *registerClient) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clients = append(r.clients, c)
}

// work makes requests until ctx ends. A writer sometimes reconnects without need, because a new
// connection finds a new primary sooner than the readers' old ones.
func (r *Registers) work(ctx context.Context, c *registerClient, conn registerConn) {
	defer conn.disconnect()
	for rest := readPause; retry.Sleep(ctx, rand.N(2*rest)) == nil; {
		if c.writer {
			r.writing.RLock()
		}
		err := r.request(ctx, c, conn)
		if c.writer {
			r.writing.RUnlock()
		}
		if err != nil || c.writer && rand.N(4) == 0 {
			conn.disconnect()
		}
		rest = readPause
		if err != nil || c.writer {
			rest = writePause
		}
		if c.writer && c.medium == registerQuiet {
			rest = quietPause
		}
	}
}

// request makes one read or write and records it.
func (r *Registers) request(ctx context.Context, c *registerClient, conn registerConn) (err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	o := op{write: c.writer, call: r.now(), ret: openEnd}
	var value []byte
	if c.writer {
		o.stamp = r.stamps.Add(1)
		err = conn.write(ctx, registerValue(o.stamp))
	} else if value, err = conn.read(ctx); err == nil {
		o.stamp, err = parseRegister(value)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		o.ret = r.now()
	case errors.Is(err, errWrong):
		c.wrong = fmt.Errorf("%s, %s: %w", c.medium, c.name, err)
	case ctx.Err() != context.Canceled:
		c.lastErr = err
	}
	if err == nil || c.writer {
		c.ops = append(c.ops, o)
	}
	return err
}

// writeOnce writes all registers concurrently, on new connections to a server.
func (r *Registers) writeOnce(ctx context.Context, s *Server) error {
	errs := make([]error, len(registerMedia))
	var wg sync.WaitGroup
	for i, medium := range registerMedia {
		c, conn := &registerClient{name: "a new client at " + s.Name, medium: medium, writer: true}, r.conn(medium, s)
		r.add(c)
		wg.Go(func() {
			defer conn.disconnect()
			errs[i] = r.request(ctx, c, conn)
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// ServedAt waits until every reader and writer at the servers has completed a new request.
func (r *Registers) ServedAt(ctx context.Context, within time.Duration, servers []*Server) error {
	return r.served(ctx, within, func(c *registerClient) bool { return slices.Contains(servers, c.at) })
}

// AllServed is ServedAt for all servers and the mount.
func (r *Registers) AllServed(ctx context.Context, within time.Duration) error {
	return r.served(ctx, within, func(c *registerClient) bool { return c.at != nil || !c.writer })
}

func (r *Registers) served(ctx context.Context, within time.Duration, counts func(*registerClient) bool) error {
	since := r.now()
	_, err := rig.Eventually(ctx, within, "reads and writes resume", func(context.Context) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		var errs []error
		for _, c := range r.clients {
			if counts(c) && !slices.ContainsFunc(c.ops, func(o op) bool { return o.call > since && !o.unknown() }) {
				errs = append(errs, fmt.Errorf("%s: %s is stuck; its last error: %v", c.medium, c.name, c.lastErr))
			}
		}
		return errors.Join(errs...)
	})
	return err
}
