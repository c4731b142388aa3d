package medium

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
)

// owner holds the head and makes every change of it, one at a time. It is the
// shell around the steps in head.go.
type owner struct {
	catalog *catalog.Catalog
	sem     chan struct{}                   // room for one: whoever changes the head
	lose    func(err error)                 // called when the epoch turns out to be lost
	follows bool                            // the end of a session is not that of the ownership
	keys    atomic.Pointer[int64]           // see LeaveKeyCount
	summary atomic.Pointer[catalog.Summary] // see LeaveSummary
	mu      struct {
		sync.Mutex
		head    catalog.Head
		process atoll.UUID // under which changes are made: the head's, or one that follows
	}
}

func newOwner(c *catalog.Catalog, h catalog.Head, lose func(error)) *owner {
	o := &owner{catalog: c, sem: make(chan struct{}, 1), lose: lose}
	o.mu.head, o.mu.process = h, h.Process
	return o
}

// enter writes into the head another process of this machine, whose session follows the one under
// which the head was acquired. It reads the head first, because that session may be a restored catalog's.
func (o *owner) enter(ctx context.Context, process atoll.UUID) error {
	ours := o.head()
	stored, err := o.catalog.Head(ctx, ours.Medium)
	if errors.Is(err, atoll.ErrNotExist) {
		return fmt.Errorf("medium %v was deleted: %w", ours.Medium, atoll.ErrFenced)
	}
	if err != nil {
		return err
	}
	if err := stored.Continues(ours); err != nil {
		return fmt.Errorf("change head of medium %v: %w", ours.Medium, err)
	}
	o.mu.Lock()
	o.mu.process = process
	o.mu.Unlock()
	return o.change(ctx, func(h catalog.Head) (catalog.Head, error) { return h, nil })
}

// as makes a head that is to be written that of the present process.
func (o *owner) as(h catalog.Head) catalog.Head {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !h.Process.IsZero() {
		h.Process = o.mu.process
	}
	return h
}

// head returns the head as last written. Its slices must not be changed.
func (o *owner) head() catalog.Head {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.head
}

func (o *owner) put(h catalog.Head) {
	o.mu.Lock()
	o.mu.head = h
	o.mu.Unlock()
}

// change applies a step to the head and writes it. When it returns nil the new
// head is durable. A lost answer is settled by reading the head again; the wait
// ends with ctx or after atoll.RequestTimeout, and what happened is then
// unknown until the next change reads it.
func (o *owner) change(ctx context.Context, step func(catalog.Head) (catalog.Head, error)) error {
	return o.write(ctx, false, step)
}

// write is change. With always it also writes a head that seems unchanged, and so overrides
// an earlier change whose outcome is unknown.
func (o *owner) write(ctx context.Context, always bool, step func(catalog.Head) (catalog.Head, error)) error {
	ctx, cancel := context.WithTimeout(ctx, atoll.RequestTimeout)
	defer cancel()
	if err := acquire(ctx, o.sem); err != nil {
		return fmt.Errorf("change head: %w", err)
	}
	defer func() { <-o.sem }()
	for backoff := retry.NewBackoff(5*time.Millisecond, 500*time.Millisecond); ; {
		old := o.head()
		want, err := step(old)
		if err != nil {
			return err
		}
		if want = o.as(want); !always && sameHead(old, want) {
			return nil
		}
		assertHeadStep(old, want)
		got, err := o.catalog.SwapHead(ctx, want, added(old, want)...)
		if err == nil {
			o.put(got)
			return nil
		}
		if errors.Is(err, atoll.ErrBusy) {
			return err // nothing was written, and another copyset is to be chosen
		}
		if errors.Is(err, atoll.ErrFenced) && !o.follows {
			o.lose(err)
			return fmt.Errorf("change head of medium %v: %w", old.Medium, err)
		}
		if done, err := o.settle(ctx, want, err); done || err != nil {
			return err
		}
		if err := sleep(ctx, backoff.Next()); err != nil {
			return fmt.Errorf("change head of medium %v: %w", old.Medium, err)
		}
	}
}

// leave lets go of a medium that is closed, or makes an heir its owner. It is the last
// change. ErrUnreachable when the heir has no lease; nobody owns the medium then.
func (o *owner) leave(ctx context.Context, heir atoll.UUID, clean bool) error {
	if heir.IsZero() {
		return o.change(ctx, func(h catalog.Head) (catalog.Head, error) {
			if clean {
				h.Keys, h.Summary = o.keys.Load(), o.summary.Load()
			}
			return headLeft(h, heir, clean), nil
		})
	}
	if err := acquire(ctx, o.sem); err != nil {
		return fmt.Errorf("hand over: %w", err)
	}
	defer func() { <-o.sem }()
	for backoff := retry.NewBackoff(5*time.Millisecond, 500*time.Millisecond); ; {
		old := o.head()
		_, err := o.catalog.SwapHead(ctx, headLeft(old, heir, clean))
		if err == nil {
			return nil
		}
		now, herr := o.catalog.Head(ctx, old.Medium)
		switch {
		case herr != nil: // to be asked again
		case now.Process == heir:
			return nil // which may have opened it already
		case now.Continues(old) != nil:
			return fmt.Errorf("hand over medium %v: %w", old.Medium, now.Continues(old))
		case errors.Is(err, atoll.ErrFenced):
			if _, err := o.catalog.SwapHead(ctx, headLeft(now, atoll.UUID{}, clean)); err != nil {
				return fmt.Errorf("give medium %v up: %w", old.Medium, err)
			}
			return fmt.Errorf("hand over medium %v: process %v has no lease: %w", old.Medium, heir, atoll.ErrUnreachable)
		default:
			o.put(now)
		}
		if err := sleep(ctx, backoff.Next()); err != nil {
			return fmt.Errorf("hand over medium %v: %w", old.Medium, err)
		}
	}
}

// abandon gives up a medium that could not be closed, so that others need not wait for the
// end of a lease that its process goes on renewing. If it fails, this process can still
// open the medium again.
func (o *owner) abandon(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = o.change(ctx, func(h catalog.Head) (catalog.Head, error) { return headLeft(h, atoll.UUID{}, false), nil })
}

// added lists the copysets of the segments that want registers.
func added(old, want catalog.Head) (into []atoll.CopysetID) {
	for _, u := range want.Unsealed {
		if u.Seg.Ordinal >= old.Next {
			into = append(into, u.Seg.Copyset)
		}
	}
	return into
}

// settle finds out what became of a change that ended with cause: done, to be
// tried again from the head that stands, or lost to another owner. A head of
// our epoch is our own work, if only that of an earlier change whose answer
// never came.
func (o *owner) settle(ctx context.Context, want catalog.Head, cause error) (done bool, err error) {
	got, err := o.catalog.Head(ctx, want.Medium)
	if errors.Is(err, atoll.ErrNotExist) {
		err = fmt.Errorf("change head of medium %v: it was deleted: %w", want.Medium, atoll.ErrFenced)
		o.lose(err)
		return false, err
	}
	if err != nil {
		if ctx.Err() != nil {
			return false, fmt.Errorf("change head of medium %v: %w", want.Medium, timeout(cause))
		}
		return false, nil
	}
	err = got.Continues(want)
	if err == nil {
		o.put(got)
		return sameHead(got, want), nil
	}
	err = fmt.Errorf("change head of medium %v: %w", want.Medium, err)
	o.lose(err)
	return false, err
}

// timeout gives an error of a context the kind it has in this project.
func timeout(err error) error {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%w: %w", atoll.ErrTimeout, err)
	}
	return err
}

// acquire takes a place in a channel semaphore.
func acquire(ctx context.Context, sem chan struct{}) error {
	select {
	case sem <- struct{}{}:
		return nil
	default:
	}
	select {
	case sem <- struct{}{}:
		return nil
	case <-ctx.Done():
		return timeout(ctx.Err())
	}
}

// sleep waits, at most until ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	if err := retry.Sleep(ctx, d); err != nil {
		return timeout(err)
	}
	return nil
}
