package mediaset

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// RemoteImport returns the Exclusive with the option Remote that has the ID, or nil. o may be nil.
func (o *Handle) RemoteImport(id string) *Exclusive {
	if o != nil {
		if x := o.Import(); x != nil && x.opts.Remote && x.id == id {
			return x
		}
	}
	return nil
}

// Touch notes a sign of life of the remote client. With ending, the caller must commit or abort x,
// and the client is not admitted again. Touch returns false if x is nil or is ending already.
func (x *Exclusive) Touch(ending bool) bool {
	if x == nil {
		return false
	}
	x.set.mu.Lock()
	defer x.set.mu.Unlock()
	if !x.awaitsClient() {
		return false
	}
	x.seen, x.ending = time.Now(), ending
	return true
}

// Silence returns the time since the last Touch.
func (x *Exclusive) Silence() time.Duration {
	x.set.mu.Lock()
	defer x.set.mu.Unlock()
	return time.Since(x.seen)
}

// awaitsClient reports whether x admits its remote client. The caller holds Set.mu.
func (x *Exclusive) awaitsClient() bool { return x.opts.Remote && !x.ending }

// Disconnect cuts a remote client off and waits for its requests, which must not affect what comes after.
func (x *Exclusive) Disconnect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, x.set.nodes.WriteTimeout())
	defer cancel()
	for v := x.set; x.opts.Remote; {
		x.o.export.Disconnect()
		v.mu.Lock()
		alone := x.o.movable == 0
		v.mu.Unlock()
		if alone {
			break
		}
		if retry.Sleep(ctx, 10*time.Millisecond) != nil {
			return fmt.Errorf("import %s: its last writes did not complete: %w", x.id, atoll.ErrBusy)
		}
	}
	return nil
}
