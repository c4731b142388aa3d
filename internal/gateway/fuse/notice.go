package fuse

import (
	"context"
	"hash/maphash"
	"log/slog"
	"sync/atomic"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	// noticesMost is how many notices may wait for the kernel.
	noticesMost = 4096
	// answerMost is how long a kernel may take to enter an answer into its cache.
	answerMost = time.Second
)

// notices are the changes of others on their way to the kernel.
type notices struct {
	queue chan notice
	asked atomic.Uint64 // changes that were queued
	given atomic.Uint64 // that the kernel has heard of
	names answered
	log   *slog.Logger

	resumed  bool          // the mount was paused
	backlog  []fs.Change   // what it has missed; counts as one in asked
	caughtUp chan struct{} // closed when the kernel has heard of that

	pagesDropped chan struct{} // dropMissedPages closes it.

	telling context.Context // ends when the mount is suspended or has ended: nobody waits for notices then
}

// notice is a change, or a mark behind some: done is closed when its turn has come.
type notice struct {
	fs.Change
	done chan struct{}
}

func newNotices(log *slog.Logger) *notices {
	return &notices{queue: make(chan notice, noticesMost), log: log, pagesDropped: make(chan struct{}), caughtUp: make(chan struct{}), names: answered{seed: maphash.MakeSeed(), begun: time.Now()}}
}

// notify queues what others changed: told from their request, the kernel could
// wait for a lock that another request holds which waits for us.
func (r *raw) notify(ch fs.Change) {
	if !r.asks {
		r.notices.asked.Add(1)
		select {
		case r.notices.queue <- notice{Change: ch}:
		case <-r.life.Done(): // nobody tells any more
		}
		return
	}
	r.pages.changed(ch.Ino)
	// A kernel that asks each time hears only of names whose files it is to let go of, and of
	// changes that the time of a file hides. More would do harm: it does not believe an answer
	// that a notice has overtaken, and goes on with what it had.
	if hint, ok := r.c.Hint(ch); ok {
		r.hint(hint)
	}
}

// hint queues a notice that nobody waits for, unless there are too many.
func (r *raw) hint(ch fs.Change) {
	if len(r.notices.queue) > noticesMost/2 { // the rest is for those that must not be left out
		return
	}
	r.notices.asked.Add(1)
	select {
	case r.notices.queue <- notice{Change: ch}:
	default:
		r.notices.given.Add(1)
	}
}

// recall waits until the kernel has heard of all changes so far. If the mount pauses or ends
// instead, it waits until the kernel's cache has expired.
func (r *raw) recall() {
	n := r.notices
	defer func() {
		if n.telling.Err() != nil {
			r.f.AwaitCacheExpiry()
		}
	}()
	if given := n.given.Load(); given == n.asked.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(n.telling, atoll.RecallWait)
	defer cancel()
	mark := notice{done: make(chan struct{})}
	select {
	case n.queue <- mark:
	case <-ctx.Done():
	}
	select {
	case <-mark.done:
	case <-ctx.Done():
		if n.telling.Err() == nil {
			n.log.Warn("cache invalidation not accepted by the kernel yet; the mount shows the change later", "dur", atoll.RecallWait)
		}
	}
}

// catchUp tells the kernel of a resumed mount what it has missed, unless ctx ends first.
func (r *raw) catchUp(ctx context.Context) error {
	n := r.notices
	r.dropMissedPages(ctx)
	if !n.resumed {
		close(n.caughtUp)
		return nil
	}
	for ; len(n.backlog) > 0; n.backlog = n.backlog[1:] {
		if ctx.Err() != nil {
			return nil
		}
		r.invalidate(n.backlog[0])
	}
	n.backlog = nil
	n.given.Add(1)
	close(n.caughtUp)
	if r.past != nil {
		r.server.InodeNotify(hallID, 0, 0)
	}
	if err := r.c.CaughtUp(); err != nil {
		return err
	}
	return r.c.Relock()
}

// untold takes the changes that the kernel has not heard of, after tell has returned.
func (n *notices) untold() []fs.Change {
	list := n.backlog
	for len(n.queue) > 0 {
		if next := <-n.queue; next.done == nil {
			list = append(list, next.Change)
		}
	}
	return list
}

// tell passes notices on to the kernel until ctx ends.
func (r *raw) tell(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-tick.C:
			if r.past != nil && r.past.read.Swap(false) {
				r.server.InodeNotify(hallID, 0, 0)
			}
		case n := <-r.notices.queue:
			if n.done != nil {
				close(n.done)
				continue
			}
			r.invalidate(n.Change)
			r.notices.given.Add(1)
		}
	}
}

// invalidate takes what has changed from the kernel's caches. The kernel says ENOENT of what is
// not there, but also of what is on its way there in an older answer, which it would then keep:
// so that is tried again.
func (r *raw) invalidate(ch fs.Change) {
	if ch.Ino > hallID { // of a version
		r.server.InodeNotify(ch.Ino, ch.Off, ch.Len)
		return
	}
	if ch.Parent != 0 {
		r.insist(r.notices.names.take(ch.Parent, ch.Name), func() bool {
			return r.server.EntryNotify(r.kernelID(ch.Parent), ch.Name) != gofuse.ENOENT
		})
	}
	inode := func(ino uint64, off, n int64) {
		r.insist(answerMost, func() bool {
			return ino != r.root && !r.c.Holding(ino) || r.server.InodeNotify(r.kernelID(ino), off, n) != gofuse.ENOENT
		})
	}
	const attributes = -1
	if ch.Data || ch.Parent != 0 { // the data of a directory are its listing
		inode(ch.Ino, ch.Off, ch.Len)
	} else {
		inode(ch.Ino, attributes, 0)
	}
	inode(ch.Child, attributes, 0)
}

// insist calls done until it says so, for so long at most.
func (r *raw) insist(most time.Duration, done func() bool) {
	for backoff := retry.NewBackoff(20*time.Microsecond, 10*time.Millisecond); !done() && most > 0 && r.life.Err() == nil; {
		pause := backoff.Next()
		<-time.After(pause)
		most -= pause
	}
}

// heard returns of how many changes the kernel has heard.
func (r *raw) heard() uint64 { return r.notices.given.Load() }

// named says for how long the kernel may believe an answer about a name, which was looked up
// after heard had returned since: not at all if a notice may pass it unawares.
func (r *raw) named(dir uint64, name string, since uint64) time.Duration {
	if r.asks || r.base != 0 {
		return r.cacheTimeout()
	}
	n := r.notices
	if n.asked.Load() == since {
		n.names.note(dir, name)
	}
	if n.asked.Load() != since {
		return 0
	}
	return r.cacheTimeout()
}

// answered remembers of which names the kernel was told lately. A slot has the upper half of a
// name's hash, and when that was in milliseconds.
type answered struct {
	seed  maphash.Seed
	begun time.Time
	slots [4096]atomic.Uint64
}

func (a *answered) slot(dir uint64, name string) (slot *atomic.Uint64, tag, now uint32) {
	h := maphash.String(a.seed, name) ^ dir*0x9e3779b97f4a7c15
	return &a.slots[h%uint64(len(a.slots))], uint32(h >> 32), uint32(time.Since(a.begun).Milliseconds())
}

func (a *answered) note(dir uint64, name string) {
	slot, tag, now := a.slot(dir, name)
	slot.Store(uint64(tag)<<32 | uint64(now))
}

// take forgets a name, and returns for how long an answer about it may still be on its way.
func (a *answered) take(dir uint64, name string) time.Duration {
	slot, tag, now := a.slot(dir, name)
	v := slot.Load()
	if uint32(v>>32) != tag {
		return 0
	}
	slot.CompareAndSwap(v, 0)
	return min(answerMost-time.Duration(int32(now-uint32(v)))*time.Millisecond, answerMost)
}
