package maintenance

import (
	"context"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// shrink reduces a deleted medium to what its clones need: it drops the current state and all unpinned
// versions. done means that nothing more can be freed until pins change; otherwise the caller should call it
// again.
func (w *Worker) shrink(ctx context.Context, rec catalog.Medium) (done bool, err error) {
	id := rec.ID
	err = w.volumes.Borrow(ctx, rec, shrinkTime, func(ctx context.Context, o *mediaset.Handle) error {
		before := len(o.Volume().Versions())
		if err := letGo(ctx, o); err != nil {
			return err
		}
		if err := reaped(ctx, o); err != nil {
			return err
		}
		if o.Volume().Stats().LogBytes > 0 || len(o.Volume().Versions()) != before {
			if err := o.Volume().Checkpoint(ctx); err != nil {
				return err
			}
		}
		var kept int64
		kept, done = compacted(ctx, o)
		if !o.Medium().Valid() {
			return nil
		}
		w.log.Info("deleted medium keeps what its clones need", "medium", id, "bytes", kept, "done", done)
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), atoll.RequestTimeout)
		defer cancel()
		return o.Medium().Update(ctx, func(m *catalog.Medium) { settings.Kept.Set(m, strconv.FormatInt(kept, 10)) })
	})
	return done, err
}

// letGo deletes what no clone needs. Nothing can be pinned again in a deleted
// medium, so what is not pinned now never will be.
func letGo(ctx context.Context, o *mediaset.Handle) error {
	if err := o.Volume().Settled(ctx); err != nil {
		return err
	}
	pins, err := o.Medium().Pins(ctx)
	if err != nil {
		return err
	}
	var gone []uint64
	for _, v := range o.Volume().Versions() {
		if pins[v.Number] == 0 && v.Flags&medium.FlagDeleting == 0 {
			gone = append(gone, v.Number)
		}
	}
	if len(gone) > 0 {
		// One edit marks all versions but one. DeleteVersion deletes that one and wakes the reaper.
		err := o.Medium().Edit(ctx, func(st *medium.State) error {
			for i, n := range gone {
				v := st.Find(n)
				if v == nil {
					continue
				}
				v.Flags &^= medium.FlagProtected
				if i > 0 {
					v.Flags |= medium.FlagDeleting
				}
			}
			st.Release = 0
			return nil
		})
		if err == nil {
			err = o.Volume().DeleteVersion(ctx, gone[0])
		}
		if err != nil {
			return err
		}
	}
	if o.Volume().Stats().MappedBlocks == 0 {
		return nil
	}
	if err := o.Volume().Discard(ctx, 0, o.Volume().Size(), false); err != nil {
		return err
	}
	return o.Volume().Flush(ctx)
}

// reaped waits until all deleted versions that can be removed are gone. On a timeout it returns nil, and the
// rest is removed when the medium is next opened.
func reaped(ctx context.Context, o *mediaset.Handle) error {
	pins, err := o.Medium().Pins(ctx)
	if err != nil {
		return err
	}
	return mediaset.Poll(ctx, o, func() bool {
		st := o.State()
		lines := map[uint64]int{st.CurParent: 1}
		for _, v := range st.Versions {
			lines[v.Parent]++
		}
		for _, v := range st.Versions {
			if v.Flags&medium.FlagDeleting != 0 && pins[v.Number] == 0 && lines[v.Number] <= 1 {
				return false
			}
		}
		return true
	})
}

// quietTime is how long a medium must not have changed to count as compacted: a
// dropped segment is removed some time later.
const quietTime = 3 * time.Second

// compacted waits until compaction finds nothing more, and returns the bytes that the medium occupies. done
// is false if compaction made progress but ran out of time.
func compacted(ctx context.Context, o *mediaset.Handle) (taken int64, done bool) {
	first := o.Medium().Stats().Taken
	last, since := first, time.Now()
	_ = mediaset.Poll(ctx, o, func() bool {
		st := o.Medium().Stats()
		if st.Taken != last || st.Dropped > 0 || len(o.Medium().Victims(1)) > 0 {
			last, since = st.Taken, time.Now()
		}
		done = time.Since(since) >= quietTime
		return done
	})
	taken = o.Medium().Stats().Taken
	return taken, done || taken >= first
}

// waitingMuch is how many bytes of sealed segments must wait for a checkpoint to justify one.
const waitingMuch = 256 << 20

// compactClosed opens a closed medium to compact it. more reports whether work remains.
func (w *Worker) compactClosed(ctx context.Context, rec catalog.Medium) (more bool, err error) {
	err = w.volumes.Borrow(ctx, rec, careTime, func(ctx context.Context, o *mediaset.Handle) error {
		if o.Medium().Waiting() < waitingMuch && len(o.Medium().Victims(1)) == 0 {
			return nil
		}
		before := o.Medium().Stats().Taken
		if err := o.Volume().Checkpoint(ctx); err != nil { // The checkpoint wakes compaction.
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
		taken, done := compacted(ctx, o)
		more = !done
		w.log.Info("closed volume compacted", "medium", rec.ID, "before", before, "bytes", taken)
		return nil
	})
	return more, err
}
