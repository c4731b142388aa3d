package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// DefaultTimeout is how long requests wait for the volume.
	DefaultTimeout = 10 * time.Minute
	// maxWrite is the size of the pieces in which a write is sent and kept.
	maxWrite = 4 << 20
	// minPause and maxPause bound the time between attempts.
	minPause = 2 * time.Millisecond
	maxPause = 250 * time.Millisecond
	// failoverPause replaces maxPause during failoverTime, in which a dead primary's lease ends.
	failoverPause = 50 * time.Millisecond
	failoverTime  = 2 * atoll.LeaseTTL
)

// Conn is one connection to the volume. Its methods are called concurrently, and Close makes
// the others return.
type Conn interface {
	Size() int64
	ReadAt(ctx context.Context, p []byte, off int64) error
	Writer
	Flush(ctx context.Context) error
	// Ping succeeds if the gateway answers, whatever the state of the volume.
	Ping(ctx context.Context) error
	// Done is closed when the connection has ended.
	Done() <-chan struct{}
	Close() error
}

// Link is a new connection and what its primary said.
type Link struct {
	Conn
	// Epoch is the primary's. Zero means that it is unknown, and so is Since.
	Epoch atoll.Epoch
	// Since is the epoch from which on no acknowledged write was lost.
	Since atoll.Epoch
	// Sole says that no other client has changed the volume since the writes in the log.
	Sole bool
	// Shared says that the writes of this connection could never be replayed. Each is made durable
	// instead.
	Shared bool
}

// ErrOvertaken fails a device permanently: its unflushed writes may be lost, and a replay could overwrite newer data.
var ErrOvertaken = fmt.Errorf("the primary died with unflushed writes, and another client has changed the volume since: %w", atoll.ErrIO)

// Options configure a device. Only Dial is required.
type Options struct {
	// Dial makes one attempt to connect. It succeeds only once the changes of earlier connections
	// cannot take effect any more (A3).
	Dial func(ctx context.Context) (Link, error)
	// Fatal is the error of Dial after which it is not called again.
	Fatal error
	// Timeout is how long a request waits (DefaultTimeout). Once the volume has been unreachable for that long,
	// requests fail immediately until it is back.
	Timeout time.Duration
	// WaitForSpace makes requests wait for a full volume as they do for an unreachable one.
	WaitForSpace bool
	// Writethrough says that every acknowledged write is durable, so none is kept.
	Writethrough bool
	// MaxBytes bounds the log (MaxLogBytes).
	MaxBytes int64
	Log      *slog.Logger
}

// Device is a volume that outlives its connections. Its methods may be called concurrently,
// and keep no memory of the caller.
type Device struct {
	o       Options
	life    context.Context
	stop    context.CancelFunc
	wg      sync.WaitGroup
	size    atomic.Int64
	resized chan struct{}
	log     *Log

	mu struct {
		monitor
		link   *link     // link is nil while the device is disconnected.
		failAt time.Time // After failAt, requests no longer wait for a link.
		cause  error     // cause says why there is no link.
		fatal  error     // fatal says why there will never be a link again.

		// After spaceBy, requests no longer wait for space. It is zero unless the volume is full.
		spaceBy time.Time
	}
}

// Open connects once and returns the device.
func Open(ctx context.Context, o Options) (*Device, error) {
	o.Timeout = cmp.Or(o.Timeout, DefaultTimeout)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	first, err := o.Dial(ctx)
	if err != nil {
		return nil, err
	}
	d := &Device{o: o, resized: make(chan struct{}, 1), log: NewLog(Fixed(cmp.Or(o.MaxBytes, MaxLogBytes)))}
	d.life, d.stop = context.WithCancel(context.Background())
	d.size.Store(first.Size())
	l := d.newLink(first, stallTime)
	d.mu.link = l
	d.wg.Go(func() { d.keepConnected(l) })
	d.wg.Go(func() { d.log.FlushInBackground(d.life.Done(), func() error { return d.Flush(d.life) }) })
	return d, nil
}

// Size returns the volume's size as of the last connection.
func (d *Device) Size() int64 { return d.size.Load() }

// Resized receives a value after Size has changed.
func (d *Device) Resized() <-chan struct{} { return d.resized }

// ReadAt fills p from offset off.
func (d *Device) ReadAt(ctx context.Context, p []byte, off int64) error {
	ctx, cancel := context.WithTimeout(ctx, d.o.Timeout)
	defer cancel()
	return d.retry(ctx, func(l *link) error { return l.ReadAt(ctx, p, off) })
}

// WriteAt writes p at offset off. After an error the range is undefined.
func (d *Device) WriteAt(ctx context.Context, p []byte, off int64) error {
	for len(p) > 0 {
		n := min(len(p), maxWrite)
		if err := d.apply(ctx, Change{Kind: Write, Off: off, N: int64(n), Data: p[:n]}); err != nil {
			return err
		}
		p, off = p[n:], off+int64(n)
	}
	return nil
}

// Zero makes a range read as zeros and frees its space.
func (d *Device) Zero(ctx context.Context, off, n int64) error {
	return d.apply(ctx, Change{Kind: Zero, Off: off, N: n})
}

// Trim gives up the contents of a range.
func (d *Device) Trim(ctx context.Context, off, n int64) error {
	return d.apply(ctx, Change{Kind: Trim, Off: off, N: n})
}

// Flush makes durable every change that returned before.
func (d *Device) Flush(ctx context.Context) error {
	_, empty := d.log.end()
	if empty {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, d.o.Timeout)
	defer cancel()
	return d.store(ctx, func(l *link) error {
		return d.log.Flush(func() error { return l.Flush(ctx) })
	})
}

// StopWaiting ends the present pause, if there is one, as if its time were up.
func (d *Device) StopWaiting() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.failAt = time.Time{}
	if !d.mu.spaceBy.IsZero() {
		d.mu.spaceBy = time.Now()
	}
	d.mu.wake()
}

// Close ends the connection. It does not flush.
func (d *Device) Close() {
	d.fail(fmt.Errorf("use the device: %w", atoll.ErrClosed))
	d.stop()
	d.wg.Wait()
}

// apply makes a change and keeps it until it is flushed.
func (d *Device) apply(ctx context.Context, c Change) error {
	ctx, cancel := context.WithTimeout(ctx, d.o.Timeout)
	defer cancel()
	if d.o.Writethrough {
		return d.store(ctx, func(l *link) error { return l.send(ctx, c) })
	}
	if err := d.log.Admit(ctx, &c); err != nil {
		return err
	}
	defer d.log.Release(&c)
	return d.store(ctx, func(l *link) error {
		return d.log.Send(&c, l.Shared, func() error { return l.send(ctx, c) })
	})
}

// retry makes a call until it succeeds, fails in a way that another connection would not
// change, or ctx ends.
func (d *Device) retry(ctx context.Context, call func(*link) error) error {
	for backoff := retry.NewBackoff(minPause, 4*maxPause); ; {
		l, err := d.acquire(ctx)
		if err == nil {
			err = d.finish(l, call(l))
			l.calls.Done()
		}
		if d.o.WaitForSpace && errors.Is(err, atoll.ErrNoSpace) && d.awaitSpace(ctx, err) {
			continue
		}
		if l == nil || err == nil || final(err) {
			return err
		}
		if backoff.Wait(ctx) != nil {
			return errGaveUp(err)
		}
	}
}

// final reports whether an error is the volume's own answer to a request.
func final(err error) bool {
	if errors.Is(err, atoll.ErrUnreachable) {
		return false
	}
	for _, kind := range []error{
		atoll.ErrNoSpace, atoll.ErrInvalid, atoll.ErrCorrupt, atoll.ErrIO,
		atoll.ErrDenied, atoll.ErrReadOnly, atoll.ErrTooLarge, atoll.ErrUnsupported,
	} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}

func errGaveUp(cause error) error {
	return fmt.Errorf("wait for the volume (%v): %w", cause, atoll.ErrTimeout)
}

// acquire waits for a connection. The caller calls its calls.Done.
func (d *Device) acquire(ctx context.Context) (*link, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for {
		switch {
		case d.mu.fatal != nil:
			return nil, d.mu.fatal
		case d.mu.link != nil:
			d.mu.link.calls.Add(1)
			d.mu.link.sent.Add(1)
			return d.mu.link, nil
		case d.mu.failAt.IsZero() && final(d.mu.cause):
			return nil, fmt.Errorf("restore the connection to the volume: %w", d.mu.cause)
		case !time.Now().Before(d.mu.failAt):
			return nil, errGaveUp(d.mu.cause)
		}
		limited, cancel := context.WithDeadline(ctx, d.mu.failAt)
		d.mu.wait(limited)
		cancel()
		if ctx.Err() != nil {
			return nil, errGaveUp(d.mu.cause)
		}
	}
}

// fail makes all requests fail from now on.
func (d *Device) fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.fatal = cmp.Or(d.mu.fatal, err)
	d.mu.wake()
}

func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
