package fuse

import (
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

const (
	// checkpointEvery is the time between checkpoints, unless the journal fills sooner.
	checkpointEvery = 2 * time.Second
	// busyBytes is the traffic between two checkpoints at which the journal keeps its memory, which is slow to
	// allocate.
	busyBytes = 4 << 20
	// stallAfter is how long a checkpoint waits for running changes before later ones stop waiting for it.
	stallAfter = 2 * time.Second
)

// checkpointer asks the primary for a checkpoint. It returns a nil ticket if the mount cannot be
// recovered from there, and ErrUnsupported if it never can.
type checkpointer func(dirty bool) (*ticket, error)

// startCheckpoints keeps the journal short until stopCheckpoints.
func (m *Mount) startCheckpoints(ask checkpointer) {
	j, stop, stopped := m.journal, make(chan struct{}), make(chan struct{})
	m.stopCheckpoints = func() {
		close(stop)
		<-stopped
	}
	m.wg.Go(func() {
		defer close(stopped)
		defer j.rest()
		for first := true; j.active(); first = false {
			err := j.checkpoint(func(dirty bool) (*ticket, error) {
				j.pace(true)
				return ask(dirty)
			}, stop)
			j.pace(err == nil)
			if errors.Is(err, atoll.ErrUnsupported) {
				j.header.off.Store(1)
			}
			if first {
				close(m.checkpointed)
			}
			due := j.due
			if err != nil {
				m.log.Debug("no checkpoint of the mount's journal", "err", err)
				due = nil
			}
			select {
			case <-stop:
				return
			case <-due:
			case <-time.After(checkpointEvery):
			}
		}
	})
}

// rest is called when checkpoints have stopped. It ends all waiting for them, and frees the unused memory.
func (j *journal) rest() {
	if j == nil {
		return
	}
	j.pace(false)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.trim(0)
}

// awaitCheckpoint gives a mount time for its first checkpoint, before which a crash would end it.
func (m *Mount) awaitCheckpoint() {
	if m.journal.active() {
		select {
		case <-m.checkpointed:
		case <-m.lost:
		case <-time.After(pauseWait):
		}
	}
}

// checkpoint has the primary make all entries so far durable, and drops them. A mount that is not busy
// gives their memory back.
func (j *journal) checkpoint(ask checkpointer, stop <-chan struct{}) error {
	j.mu.Lock()
	head, entries, bytes, serial := j.header.head.Load(), j.entries, j.bytes, j.serial
	dirty := serial != j.covered || j.header.gap.Load() != 0
	j.mu.Unlock()
	begun := time.Now()
	for backoff := retry.NewBackoff(100*time.Microsecond, 100*time.Millisecond); j.running(serial); {
		if time.Since(begun) >= stallAfter {
			j.pace(false)
		}
		select {
		case <-stop:
			return atoll.ErrClosed
		case <-time.After(backoff.Next()):
		}
	}
	t, err := ask(dirty)
	if err != nil {
		return err
	}
	j.setState(journalState{t, head})
	j.mu.Lock()
	defer j.mu.Unlock()
	keep := j.limit()
	if j.bytes < min(busyBytes, keep/4) {
		keep = 0
	}
	j.tail, j.entries, j.bytes, j.covered = head, j.entries-entries, j.bytes-bytes, serial
	j.trim(keep)
	if j.gapSerial <= serial {
		j.header.gap.Store(0)
	}
	select {
	case <-j.due: // The signal was for entries that are now gone.
	default:
	}
	return nil
}

// running reports whether a change up to a serial number has no answer yet.
func (j *journal) running(serial uint64) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, r := range j.open {
		if r.serial != 0 && r.serial <= serial {
			return true
		}
	}
	return false
}

// clear drops all entries of a mount that has paused: they are durable, and it has a ticket of its own.
func (j *journal) clear(parked *ticket) {
	if j == nil {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.tail, j.entries, j.bytes, j.covered = j.header.head.Load(), 0, 0, j.serial
	state := journalState{Tail: j.tail}
	if parked.Fallback != nil {
		state.Ticket = &ticket{Format: parked.Format, Root: parked.Root, Init: parked.Init, DirectMaps: parked.DirectMaps, Checkpoint: parked.Fallback}
	}
	j.setState(state)
	j.header.gap.Store(0)
	j.trim(0)
	clear(j.open)
}

// checkpoint makes a checkpoint at the primary. It is a checkpointer.
func (s *responder) checkpoint(dirty bool) (*ticket, error) {
	r := s.raw
	if !canResend(s.init) {
		return nil, fmt.Errorf("the kernel cannot send requests again: %w", atoll.ErrUnsupported)
	}
	select {
	case <-r.notices.caughtUp: // Without this wait, the mount would get its token only at the next checkpoint.
	case <-r.waits.Done():
	case <-time.After(time.Second):
	}
	s.checkpointing.Lock()
	defer s.checkpointing.Unlock()
	if r.waits.Err() != nil { // The session is about to be parked.
		return nil, atoll.ErrClosed
	}
	c, err := r.c.Checkpoint(r.ctx(), dirty, func() bool { return r.notices.given.Load() == r.notices.asked.Load() })
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, atoll.ErrUnavailable)
	}
	if c.Session == 0 {
		return nil, nil
	}
	return &ticket{
		Format: ticketFormat, Root: r.root, Lease: !r.asks, Init: s.init, DirectMaps: r.directMaps,
		Checkpoint: &c, Version: r.f.ReadOnly(), SafeCopies: r.asks,
	}, nil
}

// checkpoint asks the relay's server for a checkpoint.
func (r *relay) checkpoint(dirty bool) (*ticket, error) {
	select {
	case <-r.begun: // An earlier write could fail, and close the connection before a refusal is read.
	case <-r.ended:
	}
	if r.stopping.Load() { // The server may not read it, and reset the connection.
		return nil, atoll.ErrClosed
	}
	if err := r.send(controlMessage{Kind: kindCheckpoint, Dirty: dirty}.request()); err != nil {
		return nil, err
	}
	select {
	case c := <-r.checkpoints:
		if c.Unsupported {
			return nil, fmt.Errorf("%s: %w", c.Reason, atoll.ErrUnsupported)
		} else if c.Reason != "" {
			return nil, errors.New(c.Reason)
		}
		return c.Ticket, nil
	case <-r.ended:
		return nil, atoll.ErrClosed
	}
}

// checkpoint answers a relay's request for a checkpoint. It ignores the request if the previous one is still running.
func (c *remote) checkpoint(dirty bool) {
	if c.checkpointing.Swap(true) {
		return
	}
	c.helpers.Go(func() {
		t, err := c.responder.checkpoint(dirty)
		answer := controlMessage{Kind: kindCheckpoint, Ticket: t, Unsupported: errors.Is(err, atoll.ErrUnsupported)}
		if err != nil {
			answer.Reason = err.Error()
		}
		c.checkpointing.Store(false)
		_ = c.send(answer.reply(), nil) // A failed send closes the connection.
	})
}
