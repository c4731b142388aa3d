package fs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// entryBytes is about what a name and its inode add to the index.
	entryBytes = 512
	// formatBytes is about what making an empty file system writes.
	formatBytes = 64 << 10
	// forgetWait is how long after an unlink the kernel may still hold a file that nobody has open.
	forgetWait = 250 * time.Millisecond
	// memoryPoll is how often a writer that waits for memory checks whether files were removed, or other file
	// systems gave some back.
	memoryPoll = 100 * time.Millisecond
)

// admit decides whether an operation that adds about n bytes may begin (F8). It waits while
// deleted data are on their way to becoming free space. The caller holds no lock.
func (f *FS) admit(ctx context.Context, n int64) error {
	if f.opts.ReadOnly {
		return ErrReadOnly
	}
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	if f.dirty.stuck() {
		return f.withClass(ErrNoSpace)
	}
	if !f.purse.has(n) {
		if err := f.recountQuota(ctx); err != nil {
			return err
		}
	}
	if f.vol.HasSpace(n) {
		return f.withClass(admissionError(f.vol.Admit(ctx, n))) // Admit may still throttle the write.
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(f.open, cancel)()
	f.room.wake()
	err := f.vol.Admit(ctx, n)
	if errors.Is(err, atoll.ErrNoSpace) && f.reapUnlinked(ctx) {
		f.room.wake()
		err = f.vol.Admit(ctx, n)
	}
	if f.closed.Load() {
		return atoll.ErrClosed
	}
	return f.withClass(admissionError(err))
}

// withClass adds the disk class to the volume's ErrNoSpace, because other classes may have plenty.
func (f *FS) withClass(err error) error {
	if !errors.Is(err, ErrNoSpace) || f.vol.Class() == "" {
		return err
	}
	return fmt.Errorf("disk class %s is full: %w", f.vol.Class(), err)
}

func admissionError(err error) error {
	if err != nil && errors.Is(err, atoll.ErrNoSpace) {
		return ErrNoSpace
	}
	return storageError(err)
}

// admitName is admit for a new name, with extra bytes in its inode. The trash is exempt, or
// nothing could be removed.
func (c *Client) admitName(extra int) error {
	if c == c.f.trash.c {
		return nil
	}
	return c.f.admit(c.f.open, entryBytes+int64(extra))
}

// recountQuota discards the pages of deleted data, if any, so that the volume no longer counts them, and
// forces a new call of Options.Space.
func (f *FS) recountQuota(ctx context.Context) error {
	f.reapUnlinked(ctx)
	if f.room.freed.Load() == 0 && !f.purse.stale.Load() {
		return nil
	}
	if err := f.discardFreed(ctx); err != nil {
		return err
	}
	if err := f.vol.Checkpoint(ctx); err != nil {
		return admissionError(err)
	}
	f.purse.stale.Store(false)
	f.purse.next.Store(0)
	return nil
}

// updateClaim tells the volume how much was admitted and is still in memory, and how much is
// about to be discarded. Callers may overtake each other; the writers repeat it regularly.
func (f *FS) updateClaim() {
	f.claim.SetOwed(f.dirty.bytes.Used() + f.purse.leased.Load())
	f.claim.SetFreeing(f.room.freed.Load() * pageSize)
}

func (f *FS) dropClaim() {
	f.claim.SetOwed(0)
	f.claim.SetFreeing(0)
}

// stuck reports whether the volume refused admitted data a moment ago, and they still wait.
func (d *dirtyList) stuck() bool {
	until := d.refused.Load()
	return until != 0 && d.bytes.Used() > 0 && time.Now().UnixNano() < until
}

// awaitMemory blocks a writer while there is too much dirty data. It fails if that data cannot be written.
func (f *FS) awaitMemory(ctx context.Context) error {
	d := &f.dirty
	if d.ripe() {
		d.wake()
	}
	for d.bytes.Used() > d.most() {
		if d.stuck() {
			return f.withClass(ErrNoSpace)
		}
		if err := f.index.confirm(nil); err != nil {
			return err
		}
		d.wake()
		d.mu.Lock()
		c := d.room
		d.mu.Unlock()
		if d.bytes.Used() <= d.most() {
			return nil
		}
		select {
		case <-c:
		case <-ctx.Done():
			return ctx.Err()
		case <-f.open.Done():
			return fmt.Errorf("write to a file system: %w", atoll.ErrClosed)
		case <-time.After(memoryPoll):
		}
	}
	return nil
}
