package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/storage/segment"
)

// Salvage checkpoints what replay finds in a medium that was opened with Options.Salvage, so that the next
// Open begins behind the damage. With skipLog it keeps only the last checkpoint, which needs no page of the map.
//
// Replay also ends at a restore to a version that is not in the manifest yet. So if it has ended early and has
// found versions, Salvage only enters these and returns false. The caller then opens the medium again, and repeats the call.
func Salvage(ctx context.Context, m *medium.Medium, o Options, skipLog bool) (done bool, err error) {
	s := OnMedium(m)
	if skipLog {
		s = checkpointOnly{s}
	}
	o.Mode, o.passive = Writethrough, true
	v, err := Open(ctx, s, o)
	if err != nil {
		return false, err
	}
	defer v.Abort()
	again := m.Loss().Truncated && !v.hist.quiet()
	for p := v.hist.first(); p != nil; p = v.hist.first() {
		begun := time.Now()
		if err := v.trySettle(ctx, p); err != nil {
			return false, fmt.Errorf("enter version %d of volume %v: %w", p.v.Number, v.id, err)
		}
		v.settled(p, begun)
	}
	if again {
		return false, nil
	}
	return true, v.checkpoint(ctx)
}

// learnSize resizes a volume that Salvage replays from the beginning of its log. The catalog has only its
// last size, so the earlier ones follow from its writes and versions.
func (v *Volume) learnSize(ctx context.Context, size int64) error {
	if !v.opts.passive || v.durable.Load() != nil || size == v.size.Load() {
		return nil
	}
	return v.replay(ctx, medium.Record{Record: segment.Record{Kind: kindResize, Key: uint64(size)}})
}

// checkpointOnly is a Store whose replay ends at the first record.
type checkpointOnly struct{ Store }

// Replay implements Store.
func (s checkpointOnly) Replay(ctx context.Context, _ func(medium.Record) error) error {
	return s.Store.Replay(ctx, func(medium.Record) error { return atoll.ErrCorrupt })
}

// RestoreIf is Restore, but goes back to the former state if accept then fails, and returns its error with
// undone set. Nothing else may write meanwhile. A crash in between leaves the volume restored.
func (v *Volume) RestoreIf(ctx context.Context, number uint64, accept func() error) (undone bool, err error) {
	if number == 0 {
		return false, fmt.Errorf("restore volume %v: no version: %w", v.id, atoll.ErrInvalid)
	}
	j := v.restoreJob(number)
	j.keepFormer = true
	err = runJobs(ctx, []*job{j}, nil)
	if former := j.event.Number; former != 0 {
		defer v.kickReaper()
		defer v.hist.hold(former, -1)
	}
	if err != nil {
		return false, err
	}
	refusal := accept()
	if refusal == nil {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeLimit)
	defer cancel()
	undo := v.restoreJob(j.event.Number)
	undo.toHidden = true
	if err := runJobs(ctx, []*job{undo}, nil); err != nil {
		return false, errors.Join(refusal, fmt.Errorf("the restore could not be undone: %w", err))
	}
	return true, refusal
}
