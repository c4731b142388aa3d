package fuse

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// relayStall is how long a relay may read nothing. It is long because such a relay is only paused:
// the listener disconnects a dead one.
const relayStall = time.Hour

// maxLargeReads bounds the memory of the answers that wait for a slow link to a relay.
const maxLargeReads = 16

// remote is the server's end of a relay's connection.
type remote struct {
	f        *fs.FS
	o        Options
	conn     net.Conn
	hangUp   func()  // hangUp closes conn.
	guard    *screen // guard is nil unless the mount is a guest's.
	sending  sync.Mutex
	requests sync.WaitGroup
	helpers  sync.WaitGroup
	watchdog watchdog
	early    earlyOrder

	beginning sync.Mutex  // This lock is held while the mount starts or resumes.
	responder *responder  // responder is nil before the first message.
	ready     atomic.Bool // ready means that responder is set and the relay can pause.
	lease     atomic.Bool
	last      bool              // The relay has sent its last request. Only deliver uses this.
	final     bool              // The mount will not come back. Only deliver uses this.
	unmounted bool              // The mount was unmounted, not cut. Only deliver uses this.
	holds     map[uint64]uint64 // A recovery collects lookup counts here. Only deliver uses this.
	heard     time.Time         // deliver records the time of the last message here.

	checkpointing atomic.Bool

	pause   func()        // pause closes pausing.
	pausing chan struct{} // pausing is closed when the mount is to pause.
	stopped chan struct{} // stopped is closed when last is set.
	ended   chan struct{} // ended is closed when reading has ended.
	over    chan struct{} // over is closed when Serve returns.

	calls      pendingCalls
	intake     intake
	largeReads chan struct{} // This has an element for each running READ of more than farWrite bytes.

	stopLocating func() // This returns once no request for locations runs or comes.
}

// Serve answers the requests that come over a connection, until the connection or ctx ends, or the mount at the other
// end ends or pauses. It closes the connection.
func Serve(ctx context.Context, f *fs.FS, conn net.Conn, o Options) error {
	o.far = true
	o.defaults(o.Name)
	c := &remote{
		f: f, o: o, conn: conn, holds: map[uint64]uint64{}, largeReads: make(chan struct{}, maxLargeReads),
		pausing: make(chan struct{}), stopped: make(chan struct{}), ended: make(chan struct{}), over: make(chan struct{}),
	}
	c.intake = newIntake(o.Budget)
	c.pause = sync.OnceFunc(func() { close(c.pausing) })
	if o.Usage != nil {
		o.Usage.remote.Store(c)
	}
	limit := maxMessage
	if o.RemoteUser != nil {
		c.guard, limit = newScreen(), farMessage
		c.guard.readOnly = o.RemoteUser.ReadOnly
	}
	c.hangUp = sync.OnceFunc(func() {
		_ = conn.Close()
		if c.guard != nil {
			close(c.guard.ended)
		}
	})
	defer close(c.over)
	defer context.AfterFunc(ctx, c.hangUp)()
	c.stopLocating = c.offerLocations()
	c.helpers.Go(c.awaitPause)
	err := c.read(limit)
	c.hangUp()
	silence := c.silence()
	if c.responder != nil {
		c.responder.cancel() // Otherwise a request that waits for a lock would keep the mount.
	}
	close(c.ended) // Calls fail only after cancel, so recall cannot take them for done.
	c.stopLocating()
	c.requests.Wait()
	c.helpers.Wait()
	if c.responder != nil {
		c.responder.raw.c.NoteSilence(silence)
		c.responder.abandoned = !c.final
		c.responder.end()
	}
	if c.unmounted {
		syncAfterUnmount(f)
	}
	if errors.Is(err, atoll.ErrInvalid) || errors.Is(err, errOldRelay) {
		return err
	}
	return nil
}

// read delivers the relay's messages until an error. One goroutine at a time does that; see inline.go.
func (c *remote) read(limit int) error {
	in, failed := bufio.NewReaderSize(c.conn, readBuffer), make(chan error, 1)
	reader := func() {
		if err := pass(in, limit, c.deliver); err != errReplaced {
			failed <- err
		}
	}
	c.watchdog.replace = func() { c.helpers.Go(reader) }
	c.helpers.Go(reader)
	return <-failed
}

// silence returns how long the relay has sent nothing, although it asks for checkpoints regularly.
// It is zero if the relay has been waiting for one.
func (c *remote) silence() time.Duration {
	if c.checkpointing.Load() {
		return 0
	}
	return time.Since(c.heard)
}

// deliver takes a message of the relay.
func (c *remote) deliver(p []byte) error {
	c.heard = time.Now()
	if c.responder != nil {
		c.responder.raw.c.NoteHeard(c.heard)
	}
	switch {
	case c.responder != nil && c.responder.recovery != nil:
		return c.recover(p)
	case opcode(p) == opControl:
		return c.control(p)
	case c.last:
		return fmt.Errorf("FUSE request after the last one: %w", atoll.ErrInvalid)
	case c.responder == nil:
		return c.begin(p, nil)
	}
	return c.dispatch(p)
}

// dispatch has a request answered, if the guard admits it.
func (c *remote) dispatch(p []byte) error {
	if c.guard != nil {
		errno, err := c.guard.admit(p)
		if err != nil {
			return err
		}
		if errno != 0 {
			return c.send(replyTo(requestID(p), errno, nil), nil)
		}
	} else if len(p) < requestHeader {
		return fmt.Errorf("FUSE request of %d bytes: %w", len(p), atoll.ErrInvalid)
	}
	if isForget(opcode(p)) && !c.lease.Load() { // With the lease, a FORGET could wait for a result that is queued behind it.
		c.responder.handle(p)
		return nil
	}
	handle, early := c.responder.handle, isEarly(p) && c.responder.raw.leasesWrites.Load()
	if early {
		handle = c.handleEarly
	} else if opcode(p) == opReturn {
		c.takeReturn(p)
		return nil
	}
	answered, position := c.responder.raw.pages.arrived(p), c.early.next(early)
	if usuallyQuick(p) && !c.responder.raw.pages.needsNotice(p) && position.due() {
		c.requests.Add(1)
		ran, err := c.watchdog.run(func() { position.run(func() { handle(p) }) })
		c.requests.Done()
		if ran {
			answered()
			return err
		}
	}
	buf, held := host.Alloc(len(p)), int64(0)
	copy(buf.Bytes(), p)
	if len(p) > smallRequest {
		held = int64(buf.Cap())
		c.admit(held)
	}
	c.requests.Go(func() {
		defer c.intake.Release(held)
		if readSize(buf.Bytes()) > farWrite {
			c.largeReads <- struct{}{}
			defer func() { <-c.largeReads }()
		}
		position.run(func() { handle(buf.Bytes()) })
		answered()
		buf.Release()
	})
	return nil
}

// admit counts the buffer of a request. It does not wait while the result of a call may be queued behind that request.
func (c *remote) admit(bytes int64) {
	if c.calls.any() {
		c.intake.Add(bytes)
	} else {
		c.intake.admit(context.Background(), bytes)
	}
}

// begin starts a new mount with its INIT, or resumes that of a ticket.
func (c *remote) begin(init []byte, t *ticket) error {
	c.beginning.Lock()
	defer c.beginning.Unlock()
	if fromOldRelay(init) {
		if t != nil { // A new mount would report any refusal as that of an exclusive one.
			c.refuse(fmt.Errorf("%v: %w", errOldRelay, ErrNotResumable))
		}
		return errOldRelay
	}
	if c.guard != nil {
		if _, err := c.guard.admit(init); err != nil {
			return err
		}
		c.guard.answered(init)
	}
	resumesLease := t != nil && t.Lease
	c.lease.Store(resumesLease || t == nil && c.o.Exclusive)
	c.sending.Lock() // The relay expects the answer before any call.
	s, err := newResponder(c.f, c.o, c.link(), t)
	var answer []byte
	if err == nil {
		c.responder = s
		answer, err = s.negotiate(init)
	}
	switch {
	case err == nil && t != nil:
		err = send(c.conn, controlMessage{Kind: kindResumed}.reply())
	case err == nil:
		c.limitRequests(answer)
		err = send(c.conn, answer)
	}
	c.sending.Unlock()
	if err != nil || s.recovery != nil {
		c.refuse(err)
		return err
	}
	s.start()
	if t == nil {
		return nil
	}
	for _, p := range t.Waiters {
		if err := c.dispatch(p); err != nil {
			return err
		}
	}
	c.markReady()
	return nil
}

// markReady lets the mount pause, and get read leases.
func (c *remote) markReady() {
	r := c.responder.raw
	r.leasesDirs.Store(r.asks && !r.nfsExport)                  // An export answers only what is durable.
	r.leasesWrites.Store(r.leasesDirs.Load() && c.guard == nil) // A guest's changes may be refused or altered.
	c.responder.acceptLeases()
	c.ready.Store(true)
}

// refuse tells the relay if an error means that it need not try again.
func (c *remote) refuse(err error) {
	if errors.Is(err, ErrNotResumable) || errors.Is(err, fs.ErrExclusive) || errors.Is(err, fs.ErrMounted) {
		c.final = true
		_ = c.send(controlMessage{Kind: kindRefused, Reason: err.Error()}.reply(), nil) // The connection ends anyway.
	}
}

func (c *remote) control(p []byte) error {
	m, err := parseControl(p, requestHeader)
	resumes := m.Kind == kindResume && c.responder == nil
	switch {
	case err != nil:
		return err
	case resumes && (c.guard == nil || !m.Ticket.Lease):
		return c.begin(m.Ticket.Init, m.Ticket)
	case m.Kind == kindResume || c.responder == nil:
		return fmt.Errorf("control message %q of a mount is not allowed here: %w", m.Kind, atoll.ErrInvalid)
	case m.Kind == kindHello:
		c.markReady()
	case m.Kind == kindCheckpoint:
		c.checkpoint(m.Dirty)
	case m.Kind == kindBye:
		c.final, c.unmounted = true, m.Uncached
		if m.Uncached {
			c.responder.raw.c.ReleaseLeases()
		}
	case m.Kind == kindPause:
		c.pause()
	case m.Kind == kindStopped && !c.last:
		c.last = true
		close(c.stopped)
	case m.Kind == kindResult:
		c.calls.end(m.Call, m.Errno)
	case m.Kind == kindRelock && c.lease.Load():
		c.helpers.Go(func() {
			if c.responder.raw.c.Relock() != nil {
				_ = c.conn.Close()
			}
		})
	}
	return nil
}

func (c *remote) link() link {
	return link{
		reply: func(head, data []byte) {
			if c.responder.raw.leavesToSuccessor(head, c.o.Patient) {
				c.hangUp()
				return
			}
			if c.guard != nil {
				c.guard.answered(head)
			}
			_ = c.send(head, data) // A failed send closes the connection.
		},
		notify: func(message []byte) unix.Errno {
			if c.lease.Load() {
				return c.call(controlMessage{Kind: kindNotify, Notice: message})
			}
			_ = c.send(message, nil) // A failed send closes the connection.
			return 0
		},
		onPostponed: func(request []byte) {
			if c.guard != nil { // The request's slot is needed to read further requests.
				c.guard.answered(request)
			}
		},
		yieldSlot: c.guard.yield,
		lock:      c.lock,
		revoke:    c.revoke,
		pause: func() {
			c.pause()
			<-c.over
		},
		fail:   func() { _ = c.conn.Close() },
		hangUp: c.hangUp,
	}
}

// send writes a message of one or two parts, or ends the connection.
func (c *remote) send(head, data []byte) error {
	if len(data) > 0 { // A single write saves a packet and a TLS record.
		buf := host.Alloc(len(head) + len(data))
		defer buf.Release()
		copy(buf.Bytes()[copy(buf.Bytes(), head):], data)
		head = buf.Bytes()
	}
	c.sending.Lock()
	defer c.sending.Unlock()
	err := sendWithin(c.conn, head, relayStall)
	if err != nil {
		_ = c.conn.Close()
	}
	return err
}

// call has the relay do something and returns the outcome. A relay that does not answer loses its
// connection, and with it the lease.
func (c *remote) call(m controlMessage) unix.Errno {
	limit := time.AfterFunc(farStall, c.hangUp)
	defer limit.Stop()
	for result := c.beginCall(m); ; {
		select {
		case errno := <-result:
			return errno
		case <-c.ended:
			return unix.ENOTCONN
		case <-time.After(atoll.RelayPingAfter): // The kernel is slow, or the machine is gone.
		}
		select {
		case <-c.beginCall(controlMessage{Kind: kindPing}):
		case <-c.ended:
		case <-time.After(atoll.RelayPingWait):
			c.hangUp()
		}
	}
}

func (c *remote) beginCall(m controlMessage) <-chan unix.Errno {
	id, result := c.calls.begin()
	m.Call = id
	_ = c.send(m.reply(), nil) // A failed send closes the connection.
	return result
}

// lock is mirror.lock at the relay.
func (c *remote) lock(ino uint64, who fs.LockHolder, l fs.Lock) error {
	if !c.lease.Load() {
		return nil
	}
	call := &mirrorCall{Ino: ino, Client: who.Client.ID(), Owner: who.Owner, Flock: who.Flock, Kind: l.Kind, From: l.From, To: l.To}
	switch errno := c.call(controlMessage{Kind: kindLock, Lock: call}); {
	case errno == 0, errno == unix.ENOTCONN && l.Kind == fs.Unlock:
		return nil
	case errno == unix.EAGAIN, errno == unix.ENOTCONN: // A lost relay's locks count until its client is closed, shortly.
		return fs.ErrLocked
	default:
		return errno
	}
}

// awaitPause pauses the mount when somebody asks for that, and then ends the connection.
func (c *remote) awaitPause() {
	select {
	case <-c.pausing:
	case <-c.o.Leaving:
	case <-c.ended:
		return
	}
	defer c.hangUp()
	defer time.AfterFunc(pauseWait, c.hangUp).Stop()
	c.beginning.Lock()
	ready := c.ready.Load()
	c.beginning.Unlock()
	if !ready {
		return
	}
	c.responder.suspend()
	if c.send(controlMessage{Kind: kindStop}.reply(), nil) != nil {
		return
	}
	select {
	case <-c.stopped:
	case <-c.ended:
		c.o.Log.Warn("remote mount not paused; it depends on its journal")
		return
	}
	c.stopLocating()
	c.requests.Wait()
	if c.early.failed.Load() { // The connection has ended, and the mount needs its journal.
		return
	}
	t, err := c.responder.park()
	if err == nil {
		err = c.send(controlMessage{Kind: kindParked, Ticket: t}.reply(), nil)
	}
	if err != nil {
		c.o.Log.Warn("remote mount not paused; it depends on its journal", "err", err)
	}
}
