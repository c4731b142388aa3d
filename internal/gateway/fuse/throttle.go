package fuse

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A device whose window is full holds up its readers. But a notice about a file's pages waits for the WRITEs that it
// causes, and an unlock must see those that the kernel has queued. So the window has no effect during either.

const (
	// backlogTime is how long after a reader's wait the kernel may still have a backlog. It also bounds drain.
	backlogTime = 5 * time.Second
	// drainStep leaves readers the time to report the requests that they have just read.
	drainStep = 2 * time.Millisecond
)

// urgency says whether a device's readers may wait for memory.
type urgency struct {
	sync.Mutex
	callers int             // This many callers of hurry have not finished.
	calm    context.Context // The next call of hurry ends calm. It is nil until a reader waits.
	wake    context.CancelFunc
	fullAt  time.Time // A reader last found the window full at this time.
}

// awaitWindow waits briefly while the window is full.
func (d *device) awaitWindow() {
	if d.stalled.Load() || d.intake.Try(0) {
		return
	}
	u := &d.urgency
	u.Lock()
	if u.fullAt = time.Now(); u.callers == 0 && u.calm == nil {
		u.calm, u.wake = context.WithCancel(context.Background())
	}
	calm := u.calm
	u.Unlock()
	if calm != nil && !d.intake.admit(calm, 0) && calm.Err() == nil {
		d.stalled.Store(true)
	}
}

// hurry wakes the readers that wait for memory, and lets none wait until done is called.
func (d *device) hurry() (done func()) {
	u := &d.urgency
	u.Lock()
	defer u.Unlock()
	if u.callers++; u.calm != nil {
		u.wake()
		u.calm = nil
	}
	return func() {
		u.Lock()
		defer u.Unlock()
		u.callers--
	}
}

// drain returns when the requests that a full window has left in the kernel have been read.
func (d *device) drain() {
	d.urgency.Lock()
	wasFull := time.Since(d.urgency.fullAt) < backlogTime
	d.urgency.Unlock()
	if !wasFull {
		return
	}
	defer d.hurry()()
	for deadline := time.Now().Add(backlogTime); ; {
		queue := []unix.PollFd{{Fd: int32(d.fd), Events: unix.POLLIN}}
		_, err := unix.Poll(queue, 0)
		<-time.After(drainStep)
		if err == nil && queue[0].Revents&unix.POLLIN == 0 || d.stopping.Load() || time.Now().After(deadline) {
			return
		}
	}
}

// dropsPages reports whether a notice makes the kernel write back and drop pages of a file.
func dropsPages(notice []byte) bool {
	const offset = replyHeader + 8
	isInode := len(notice) >= offset+8 && binary.NativeEndian.Uint32(notice[4:]) == noticeInode
	return isInode && int64(binary.NativeEndian.Uint64(notice[offset:])) >= 0
}
