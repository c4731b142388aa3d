package manage

import (
	"context"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium"
)

const (
	// flushTimeout bounds how long a version waits for flushed indexes.
	flushTimeout = 5 * time.Second
	// flushSpace is the free space below which no index is flushed for a version.
	flushSpace = 128 << 20
)

// flushForCopy flushes the indexes of media whose versions may be copied to a remote, because a
// reader of a copy has to download all of its write-ahead log. It runs before any server holds
// writes. A failure only makes that download longer.
func (vs *Versions) flushForCopy(ctx context.Context, parts []part, props map[string]string) {
	if !hasWritableStore(vs.cat.State()) || props[medium.PropForRemote] == "" && props[medium.PropMadeBy] == "" {
		return
	}
	timeout := flushTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, p := range parts {
		switch {
		case p.owner == nil:
			wg.Go(func() { vs.runDetached(ctx, func() { vs.flushIndexes(ctx, p.names) }) })
		case len(parts) > 1: // A single primary is forwarded the whole request.
			q := &atollv1.HoldGroupRequest{FlushOnly: true, Request: &atollv1.CreateVersionRequest{Media: p.names}}
			wg.Go(func() { _, _ = p.owner.Versions.HoldGroup(api.Forwarding(ctx), q) })
		}
	}
}

func hasWritableStore(st *catalog.State) bool {
	for _, r := range st.Remotes {
		if r.IsStore() && !r.ReadOnly {
			return true
		}
	}
	return false
}

// runDetached waits for fn only until ctx ends. A flush takes locks that ignore its context.
func (vs *Versions) runDetached(ctx context.Context, fn func()) {
	ctx, done := context.WithCancel(ctx)
	vs.wg.Go(func() {
		defer done()
		fn()
	})
	<-ctx.Done()
}

// flushIndexes flushes the media that are open here. The others were flushed when they closed.
func (vs *Versions) flushIndexes(ctx context.Context, names []string) {
	for _, name := range names {
		rec, err := vs.cat.MediumByName(ctx, name)
		if err != nil || ctx.Err() != nil {
			return
		}
		if o := vs.media.Lookup(rec.ID); o != nil && o.Volume().HasSpace(flushSpace) && !o.Volume().BelowMinimum() {
			o.Slot().FlushIndex(ctx)
		}
	}
}
