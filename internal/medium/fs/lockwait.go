package fs

import (
	"context"
	"maps"
	"slices"
	"time"
)

const (
	// lockRetry is how often a kernel is asked again that has a lock in the way.
	lockRetry = 50 * time.Millisecond
	// closeWait is how long after close(2) a kernel may take to report that this was the file's last descriptor.
	closeWait = 250 * time.Millisecond
)

// lockWaiter is a request that waits for a lock.
type lockWaiter struct {
	ino uint64
	heldLock
}

// closingFile is an open file that has locks, and of which a descriptor has just been closed.
type closingFile struct {
	client *Client
	file   uint64
}

// awaitLock is Lock outside of a recovery. A waiter keeps nobody from closing the file system.
func (c *Client) awaitLock(ctx context.Context, ino uint64, l Lock, wait <-chan struct{}) error {
	t, w := &c.f.locks, &lockWaiter{ino, heldLock{LockHolder{c, l.Owner, l.Flock}, l}}
	defer t.endWait(w)
	if wait == nil && l.Kind != Unlock {
		t.awaitClosing(ino, w.heldLock)
	}
	for {
		changed, err := c.attemptLock(ino, l)
		if err == ErrLocked && l.Flock { // A conversion gives up the old lock, or two of them would wait for each other.
			t.unlockHolder(ino, w.LockHolder)
		}
		if err != ErrLocked || wait == nil {
			return err
		}
		if !l.Flock && !t.beginWait(w) {
			return ErrDeadlock
		}
		select {
		case <-changed:
		case <-time.After(lockRetry):
		case <-wait:
			return ErrInterrupted
		case <-ctx.Done():
			return ErrInterrupted
		}
	}
}

// beginWait records a waiter. It returns false instead if the waiter would close a cycle of holders that wait for each other.
func (t *lockTable) beginWait(w *lockWaiter) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.Contains(t.waiters[w.LockHolder], w) {
		return true
	}
	seen := map[LockHolder]bool{}
	for queue := []*lockWaiter{w}; len(queue) > 0; queue = queue[1:] {
		for _, o := range t.files[queue[0].ino] {
			if !seen[o.LockHolder] && o.blocks(&queue[0].heldLock) {
				seen[o.LockHolder] = true
				queue = append(queue, t.waiters[o.LockHolder]...)
			}
		}
	}
	if seen[w.LockHolder] {
		return false
	}
	t.waiters[w.LockHolder] = append(t.waiters[w.LockHolder], w)
	return true
}

func (t *lockTable) endWait(w *lockWaiter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiters[w.LockHolder] = slices.DeleteFunc(t.waiters[w.LockHolder], func(o *lockWaiter) bool { return o == w })
	if len(t.waiters[w.LockHolder]) == 0 {
		delete(t.waiters, w.LockHolder)
	}
}

// NoteClose says that a descriptor of an open file is being closed. If it is the last one, Unlock follows, but only
// after close(2) has returned. Requests that do not wait must not fail because of that delay.
func (c *Client) NoteClose(ino, file uint64) {
	t := &c.f.locks
	t.mu.Lock()
	defer t.mu.Unlock()
	key := closingFile{c, file}
	if !slices.ContainsFunc(t.files[ino], func(h heldLock) bool { return key == closingFile{h.Client, h.File} }) {
		return
	}
	maps.DeleteFunc(t.closing, func(_ closingFile, at time.Time) bool { return time.Since(at) > closeWait })
	t.closing[key] = time.Now()
}

// awaitClosing waits, for closeWait at most, while a lock of a closing file is in the way of h.
func (t *lockTable) awaitClosing(ino uint64, h heldLock) {
	for begun := time.Now(); ; {
		var left time.Duration
		t.mu.Lock()
		for _, o := range t.files[ino] {
			if o.blocks(&h) {
				left = max(left, time.Until(t.closing[closingFile{o.Client, o.File}].Add(closeWait)))
			}
		}
		changed := t.changed
		t.mu.Unlock()
		left = min(left, closeWait-time.Since(begun))
		if left <= 0 {
			return
		}
		select {
		case <-changed:
		case <-time.After(left):
		}
	}
}
