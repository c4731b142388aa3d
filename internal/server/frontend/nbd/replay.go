package nbd

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/api/replay"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/primary/export"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// A follower connects to a remote primary as a block device does, with an id and a generation, and
// keeps its clients' unflushed writes in a log. If the next primary says that the follower is still
// the sole writer, then the log has every write that can have been lost, and nothing newer is there
// to overwrite. Both hold for all clients of the volume, so a flush that succeeds after the replay
// also covers the connections at other gateways.
//
// Changes that overlap run one at a time, so one that is retried cannot pass a later one.

// replayer is the part of a FailoverDevice that outlives a primary's death.
type replayer struct {
	life context.Context // This context ends when the last client leaves.
	end  context.CancelFunc

	writethrough bool // A writethrough volume has no writes to replay.

	// FailoverDevice.seeks guards these fields. id, log and memory are set before the first Target that needs them.
	id         atoll.UUID
	generation uint64
	term       uint64
	log        *replay.Log
	memory     *budget.Part // memory is nil if there is no budget.

	background    sync.WaitGroup
	remoteChanges atomic.Int64 // This counts the unfinished changes that were admitted for a remote primary.
}

// logMemory is a log's part of the budget.
type logMemory struct{ *budget.Part }

// Limit implements replay.Memory.
func (m logMemory) Limit() int64 { return min(m.Part.Limit(), replay.MaxLogBytes) }

// watch looks for the next primary when a connection ends, also for idle clients: that primary
// holds others back until its sole writer has come.
func (f *FailoverDevice) watch(at *Target, remote *remoteDevice) {
	select {
	case <-remote.Done():
	case <-f.life.Done():
		return
	}
	ctx, cancel := context.WithTimeout(f.life, await.Limit)
	defer cancel()
	_, _ = f.Seek(ctx, at, errNotSent) // After an error, the next request retries or gives up.
}

// startReplayer makes the log and flushes it in the background.
func (f *FailoverDevice) startReplayer(at *Target) {
	var memory replay.Memory = replay.Fixed(replay.MaxLogBytes)
	if f.durable(at) {
		memory = replay.Fixed(math.MaxInt64) // The log only orders changes and keeps no data.
	} else if share := f.set.s.env.Memory.Share(budget.WriteCache); share != nil {
		f.memory = share.Join(nil)
		memory = logMemory{f.memory}
	}
	f.log = replay.NewLog(memory)
	f.background.Go(func() { f.log.FlushInBackground(f.life.Done(), func() error { return f.Flush(f.life) }) })
}

// stopReplayer gives up the unflushed writes when the last client has left.
func (f *FailoverDevice) stopReplayer() {
	f.end()
	f.background.Wait()
	if f.log != nil {
		f.log.Clear()
	}
	if f.memory != nil {
		f.memory.Leave()
	}
}

func (f *FailoverDevice) nextAttachment(claim bool) *nbd.Attachment {
	f.generation++
	return &nbd.Attachment{Volume: f.Rec.ID, ID: f.id, Generation: f.generation, Gateway: true, Claim: claim}
}

// connectHere gives a target at this server a session, if the follower is the sole writer.
func (f *FailoverDevice) connectHere(ctx context.Context, at *Target, o *mediaset.Handle) error {
	ended := make(chan struct{})
	session := &nbd.Session{Attachment: *f.nextAttachment(false), Ended: ended, Hangup: sync.OnceFunc(func() { close(ended) })}
	epochs, err := export.Of(o).Connect(ctx, session)
	at.since = epochs.Since
	if err != nil || epochs.Role != nbd.SoleWriter {
		session.Hangup()
		return err
	}
	leave := at.leave
	at.role, at.replays, at.session = epochs.Role, true, session
	at.leave = func() {
		session.Hangup()
		leave()
	}
	return nil
}

// bind returns the context for a change at a target.
func (at *Target) bind(ctx context.Context) context.Context {
	if at.session == nil {
		return ctx
	}
	return nbd.WithSession(ctx, at.session)
}

// resume connects to the volume's primary, and returns it once it has every write that was
// acknowledged at last. last may be nil.
func (f *FailoverDevice) resume(ctx context.Context, last *Target) (*Target, error) {
	fromRemote := last != nil && last.primary != nil
	if fromRemote { // Nothing may change the log from here on.
		remote := last.Device.(*remoteDevice)
		remote.close()
		select {
		case <-remote.closed:
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for changes to volume %q at its last primary: %w", f.Rec.Name, atoll.ErrTimeout)
		}
	}
	at, err := f.connect(ctx, fromRemote)
	if err != nil {
		return nil, err
	}
	if !fromRemote || at.role != nbd.SoleWriter {
		f.term++
	}
	at.term = f.term
	if err = f.register(ctx); err == nil {
		err = f.catchUp(ctx, at, last)
	}
	if err != nil {
		at.leave()
		return nil, err
	}
	switch {
	case f.log == nil && at.replays:
		f.startReplayer(at)
	case f.log != nil && (at.primary == nil || at.term != last.term):
		f.log.Clear() // The primary has these writes, and they can never be replayed.
	}
	return at, nil
}

// catchUp replays the log if a primary since last has died.
func (f *FailoverDevice) catchUp(ctx context.Context, at, last *Target) error {
	if last == nil || f.durable(last) || f.intact(ctx, last, at) {
		return nil
	}
	if at.term != last.term || !last.replays {
		return f.errDied()
	}
	ctx = at.bind(ctx)
	n, err := f.log.Replay(func(c replay.Change) error { return c.Send(ctx, deviceWriter{at.Device}, false) })
	if err == nil {
		err = f.flushAt(ctx, at)
	}
	if err != nil {
		return fmt.Errorf("replay writes to volume %q: %w", f.Rec.Name, err)
	}
	f.set.s.env.Log.Info("unflushed writes replayed", "medium", f.Rec.ID, "name", f.Rec.Name, "writes", n)
	return nil
}

// apply makes the change c by a call, and keeps it until it is flushed.
func (f *FailoverDevice) apply(ctx context.Context, c replay.Change, fua bool, call func(*Target) error) error {
	var pending *replay.Change // This is set once the change is admitted.
	remote := false
	err := f.change(ctx, func(at *Target) error {
		if pending != nil || !at.replays || at.primary == nil && f.remoteChanges.Load() == 0 { // There is no retry to wait for.
			return nil
		}
		admitted := c // The copy limits the heap allocation to this path.
		err := f.log.Admit(ctx, &admitted)
		if err == nil {
			pending, remote = &admitted, at.primary != nil
			if remote {
				f.remoteChanges.Add(1)
			}
		}
		return err
	}, func(at *Target) error {
		if !at.replays || at.primary == nil || f.durable(at) {
			return call(at)
		}
		return f.log.Send(pending, fua, func() error { return call(at) })
	})
	if pending != nil {
		f.log.Release(pending)
	}
	if remote {
		f.remoteChanges.Add(-1)
	}
	return err
}

// flushAt flushes the volume and removes from the log what that has made durable.
func (f *FailoverDevice) flushAt(ctx context.Context, at *Target) error {
	if !at.replays {
		return at.Flush(ctx)
	}
	return f.log.Flush(func() error { return at.Flush(ctx) })
}

// deviceWriter is a device as a replay.Writer.
type deviceWriter struct{ nbd.Device }

// WriteAt implements replay.Writer.
func (d deviceWriter) WriteAt(ctx context.Context, p []byte, off int64, fua bool) error {
	return d.Write(ctx, nil, p, off, fua)
}

// Trim implements replay.Writer.
func (d deviceWriter) Trim(ctx context.Context, off, n int64, fua bool) error {
	return d.Discard(ctx, off, n, fua)
}
