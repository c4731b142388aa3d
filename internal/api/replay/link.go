package replay

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// pingAfter is how long requests may go without any answer before the gateway is pinged.
	pingAfter = 500 * time.Millisecond
	// stallTime is how long a ping may take. It doubles, up to maxStallTime, while connections
	// end before any answer: a ping queues behind data on a slow network.
	stallTime    = 3 * time.Second
	maxStallTime = time.Minute
)

// link is a connection in use.
type link struct {
	Link
	calls          sync.WaitGroup
	sent, returned atomic.Uint64 // These fields count calls.
	answered       atomic.Bool   // The volume has answered a call.
	ctx            context.Context
	end            context.CancelCauseFunc
	closed         chan struct{}
}

// newLink watches a connection until it is dropped, and closes it then.
func (d *Device) newLink(conn Link, stall time.Duration) *link {
	l := &link{Link: conn, closed: make(chan struct{})}
	l.ctx, l.end = context.WithCancelCause(d.life)
	d.wg.Go(func() {
		select {
		case <-l.ctx.Done():
		case <-l.Done():
		}
		d.drop(l, fmt.Errorf("the connection has ended: %w", atoll.ErrUnreachable))
		_ = l.Close() // The connection is discarded either way.
		close(l.closed)
	})
	d.wg.Go(func() { d.watch(l, stall) })
	return l
}

func (l *link) send(ctx context.Context, c Change) error { return c.Send(ctx, l.Conn, l.Shared) }

// finish notes the outcome of a call, and drops the connection if another might do better.
func (d *Device) finish(l *link, err error) error {
	l.returned.Add(1)
	if err == nil || final(err) {
		l.answered.Store(true)
	} else {
		d.drop(l, err)
	}
	return err
}

// drop takes a connection out of use.
func (d *Device) drop(l *link, cause error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.link == l {
		d.mu.link, d.mu.cause, d.mu.failAt = nil, cause, time.Now().Add(d.o.Timeout)
	}
	l.end(cause)
}

// watch drops a connection whose gateway is frozen or cut off. One that answers pings is
// kept however slow the volume is: it reports a stalled primary by itself.
func (d *Device) watch(l *link, stall time.Duration) {
	for {
		before, sent := l.returned.Load(), l.sent.Load()
		if retry.Sleep(l.ctx, pingAfter) != nil {
			return
		}
		if sent <= before || l.returned.Load() != before {
			continue
		}
		pong := make(chan struct{})
		d.wg.Go(func() { // A send may block until the connection is closed.
			_ = l.Ping(l.ctx) // An error means that the connection has ended, which newLink watches.
			close(pong)
		})
		for waiting := true; waiting; before = l.returned.Load() {
			select {
			case <-pong:
				waiting = false
			case <-time.After(stall):
				if l.returned.Load() == before {
					d.drop(l, fmt.Errorf("the gateway is silent for %v: %w", stall, atoll.ErrUnreachable))
					return
				}
			}
		}
	}
}

// reconnection is what keepConnected carries from one connection to the next.
type reconnection struct {
	epoch     atoll.Epoch // This epoch's primary had the effect of the whole log; 0 means unknown.
	overtaken bool        // Another client may have written since the writes in the log.
	stall     time.Duration
}

// keepConnected replaces each connection that ends, starting with l.
func (d *Device) keepConnected(l *link) {
	r := reconnection{epoch: l.Epoch, stall: stallTime}
	for l != nil {
		r.retire(l)
		if d.life.Err() != nil {
			return
		}
		d.o.Log.Warn("connection lost", "err", context.Cause(l.ctx))
		l = d.reconnect(&r)
	}
}

// retire waits until a connection has ended and its calls have returned (A4).
func (r *reconnection) retire(l *link) {
	<-l.closed
	l.calls.Wait()
	r.stall = min(2*r.stall, maxStallTime)
	if l.answered.Load() || l.sent.Load() == 0 {
		r.stall = stallTime
	}
}

// reconnect returns the next connection in use, nil if there will be none.
func (d *Device) reconnect(r *reconnection) *link {
	begun := time.Now()
	for pause := minPause; retry.Sleep(d.life, pause) == nil; pause = min(2*pause, maxPause) {
		l, replayed, err := d.connect(r)
		if err == nil {
			d.o.Log.Info("connection restored", "epoch", l.Epoch, "replayed", replayed, "dur", time.Since(begun))
			return l
		}
		if errors.Is(err, ErrOvertaken) || d.o.Fatal != nil && errors.Is(err, d.o.Fatal) {
			d.o.Log.Error("device failed; detach it", "err", err)
			d.fail(err)
			break
		}
		d.mu.Lock()
		d.mu.cause = err
		d.mu.Unlock()
		if time.Since(begun) < failoverTime {
			pause = min(pause, failoverPause/2)
		}
	}
	return nil
}

// connect makes a connection, brings the volume up to date (A2) and puts the connection to use.
func (d *Device) connect(r *reconnection) (l *link, replayed int, err error) {
	conn, err := d.o.Dial(d.life)
	if err != nil {
		return nil, 0, err
	}
	l = d.newLink(conn, r.stall)
	if replayed, err = d.catchUp(r, l); final(err) { // Waiting will not help, for example on a full volume.
		d.mu.Lock()
		d.mu.cause, d.mu.failAt = err, time.Time{}
		d.mu.wake()
		d.mu.Unlock()
	}
	if err == nil {
		err = d.publish(l)
	}
	if err != nil {
		d.drop(l, err)
		r.retire(l)
		return nil, 0, err
	}
	return l, replayed, nil
}

// catchUp replays the log if its writes may be lost, and empties it if they could not be replayed
// later (A5).
func (d *Device) catchUp(r *reconnection, l *link) (replayed int, err error) {
	call := func(request func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(d.life, d.o.Timeout)
		defer cancel()
		l.sent.Add(1)
		return d.finish(l, request(ctx))
	}
	_, empty := d.log.end()
	shared := l.Epoch != 0 && !l.Sole
	r.overtaken = !empty && (r.overtaken || shared)
	intact := l.Since != 0 && l.Since <= r.epoch && r.epoch <= l.Epoch
	if !intact {
		if r.overtaken {
			return 0, ErrOvertaken
		}
		r.epoch = 0
		replayed, err = d.log.Replay(func(c Change) error {
			return call(func(ctx context.Context) error { return l.send(ctx, c) })
		})
		if err != nil {
			return 0, err
		}
	}
	r.epoch = l.Epoch
	mustEmpty := r.overtaken || l.Shared && !empty
	if mustEmpty || l.Sole && !intact { // The flush also tells the primary that the replay is over.
		if err := d.log.Flush(func() error { return call(l.Flush) }); err == nil {
			r.overtaken = false
		} else if mustEmpty || !final(err) {
			return 0, err
		}
	}
	return replayed, nil
}

// publish gives a connection to the requests, unless it has ended meanwhile.
func (d *Device) publish(l *link) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l.ctx.Err() != nil {
		return context.Cause(l.ctx)
	}
	if size := l.Size(); d.size.Swap(size) != size {
		notify(d.resized)
	}
	d.mu.link = l
	d.mu.wake()
	return nil
}
