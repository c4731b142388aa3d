package fuse

import (
	"errors"

	"golang.org/x/sys/unix"
)

// A mount whose file system is closed, fails or is taken over under its requests treats that as a crash. The requests
// stay in flight, and the mount replays its journal at the next opening.

// leavesToSuccessor reports whether an answer is an error that the next opening of the file system need not give.
// A patient mount also waits for that while the primary's lease may have ended.
func (r *raw) leavesToSuccessor(answer []byte, patient bool) bool {
	errno := replyError(answer)
	failed := errno == unix.EIO || errno == unix.ETIMEDOUT
	switch {
	case !failed && errno != unix.EINTR, !r.c.Recoverable():
		return false
	case isClosed(r.server.abandoned), failed && r.f.Leaving():
		return true
	case r.f.Serves(): // A request that has outlived one opening may be what makes each fail.
		return r.f.Ended() && requestID(answer)&resentBit == 0
	}
	return failed && patient || r.f.Ended()
}

// answer gives the kernel an answer of this server, or pauses the mount instead.
func (m *Mount) answer(head, data []byte) {
	if !m.resumable.Load() || !m.raw.leavesToSuccessor(head, false) {
		m.journal.answer(m.dev, head, data)
		return
	}
	m.raw.server.abandon()
	go m.pause() // The pause waits for the caller.
}

// fallBackOnJournal returns the ticket for a recovery, or ends the mount if there is none. No request
// or checkpoint runs any more.
func (m *Mount) fallBackOnJournal(s *responder, cause error) (*ticket, error) {
	t := m.journal.replayable()
	if t == nil {
		return nil, errors.Join(cause, ErrNotResumable, m.cut())
	}
	s.abandoned = true
	return t, nil
}

// abandon stops all notices and the waiting for them, because one may be blocked by a request that
// only the successor will answer.
func (n *notifier) abandon() {
	n.muted.Store(true)
	n.abandonOnce.Do(func() { close(n.abandoned) })
}
