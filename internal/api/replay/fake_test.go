package replay

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// cluster is a gateway and a volume with a volatile cache, in virtual time.
type cluster struct {
	t  *testing.T
	wg sync.WaitGroup // wg counts requests, which outlive their connections.

	sync.Mutex
	rng          *rand.Rand
	memory, disk []byte
	epoch, since atoll.Epoch
	conn         *fakeConn // conn is the newest connection.
	fence        int       // Requests of connections up to this number are dropped.
	dials        int
	refuse       error // Dial returns this error.
	flushErr     error
	delay        time.Duration         // Each request is delayed by this much.
	overtaken    bool                  // Another client has written.
	shared       bool                  // The other client is still writing.
	older        float64               // This fraction of connections has no epochs.
	applied      func(off int, b byte) // applied is called for each byte that is stored.
}

func newCluster(t *testing.T, seed uint64, size int) *cluster {
	c := &cluster{t: t, rng: rand.New(rand.NewPCG(seed, 0)), memory: make([]byte, size), disk: make([]byte, size), epoch: 1, since: 1}
	t.Cleanup(c.wg.Wait)
	return c
}

func (c *cluster) open(o Options) *Device {
	c.t.Helper()
	o.Dial, o.Fatal = c.dial, atoll.ErrIdentity
	d, err := Open(c.t.Context(), o)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(d.Close)
	return d
}

func (c *cluster) locked(fn func()) {
	c.Lock()
	defer c.Unlock()
	fn()
}

// dial fences earlier connections.
func (c *cluster) dial(context.Context) (Link, error) {
	c.Lock()
	defer c.Unlock()
	if c.refuse != nil {
		return Link{}, c.refuse
	}
	c.fence = c.dials
	c.dials++
	c.conn = &fakeConn{c: c, number: c.dials, epoch: c.epoch, size: int64(len(c.memory)), done: make(chan struct{})}
	if c.rng.Float64() < c.older {
		return Link{Conn: c.conn, Shared: true}, nil
	}
	return Link{Conn: c.conn, Epoch: c.epoch, Since: c.since, Sole: !c.overtaken, Shared: c.shared}, nil
}

// These methods inject faults. The lock is held.
func (c *cluster) cut()    { _ = c.conn.Close() }
func (c *cluster) freeze() { c.conn.frozen = true }

func (c *cluster) move() {
	copy(c.disk, c.memory)
	c.epoch++
}

func (c *cluster) crash() {
	copy(c.memory, c.disk)
	c.epoch++
	c.since = c.epoch
}

// store changes the cache, of which any part may reach the disk at any time.
func (c *cluster) store(p []byte, off int) {
	for i, b := range p {
		if c.applied != nil {
			c.applied(off+i, b)
		}
		if c.memory[off+i] = b; c.rng.IntN(3) == 0 {
			c.disk[off+i] = b
		}
	}
}

type fakeConn struct {
	c      *cluster
	number int
	epoch  atoll.Epoch
	size   int64
	frozen bool // A frozen connection holds its requests for a long time. The cluster's lock guards the field.
	done   chan struct{}
	once   sync.Once
}

func (f *fakeConn) latency() time.Duration {
	f.c.Lock()
	defer f.c.Unlock()
	if f.frozen {
		return 5*time.Second + time.Duration(f.c.rng.Int64N(int64(time.Minute)))
	}
	return time.Duration(1 + f.c.rng.Int64N(int64(10*time.Millisecond)))
}

// call runs a request at the primary, even if its caller has gone meanwhile.
func (f *fakeConn) call(ctx context.Context, request func() error) error {
	select {
	case <-f.done:
		return atoll.ErrUnreachable
	default:
	}
	answer := make(chan error, 1)
	f.c.wg.Go(func() {
		var delay time.Duration
		f.c.locked(func() { delay = f.c.delay })
		time.Sleep(f.latency() + delay)
		err := atoll.ErrClosed
		f.c.locked(func() {
			if f.number > f.c.fence && f.epoch == f.c.epoch {
				err = request()
			}
		})
		time.Sleep(f.latency())
		answer <- err
	})
	select {
	case err := <-answer:
		return err
	case <-f.done:
		return atoll.ErrUnreachable
	case <-ctx.Done():
		return atoll.ErrTimeout
	}
}

func (f *fakeConn) ReadAt(ctx context.Context, p []byte, off int64) error {
	got := make([]byte, len(p))
	err := f.call(ctx, func() error {
		copy(got, f.c.memory[off:])
		return nil
	})
	if err == nil {
		copy(p, got)
	}
	return err
}

func (f *fakeConn) WriteAt(ctx context.Context, p []byte, off int64, fua bool) error {
	p = append([]byte(nil), p...)
	return f.call(ctx, func() error {
		if int(off)+len(p) > len(f.c.memory) {
			return atoll.ErrNoSpace
		}
		if f.c.store(p, int(off)); fua {
			copy(f.c.disk, f.c.memory)
		}
		return nil
	})
}

func (f *fakeConn) Zero(ctx context.Context, off, n int64, _, fua bool) error {
	return f.WriteAt(ctx, make([]byte, n), off, fua)
}

func (f *fakeConn) Trim(ctx context.Context, off, n int64, fua bool) error {
	return f.Zero(ctx, off, n, true, fua)
}

func (f *fakeConn) Flush(ctx context.Context) error {
	return f.call(ctx, func() error {
		if f.c.flushErr == nil {
			copy(f.c.disk, f.c.memory)
		}
		return f.c.flushErr
	})
}

func (f *fakeConn) Ping(context.Context) error {
	select {
	case <-time.After(f.latency()):
		return nil
	case <-f.done:
		return atoll.ErrUnreachable
	}
}

func (f *fakeConn) Size() int64           { return f.size }
func (f *fakeConn) Done() <-chan struct{} { return f.done }

func (f *fakeConn) Close() error {
	f.once.Do(func() { close(f.done) })
	return nil
}
