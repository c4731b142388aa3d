package remote

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Restore writes the data of a copy to dst. If the copy is damaged it fails with ErrCorrupt, and
// notes that in the store if it may. If the copy is forgotten and pruned meanwhile, it fails with
// ErrNotExist.
func (r *Remote) Restore(ctx context.Context, id string, dst Sink, o RestoreOptions) (RestoreResult, error) {
	c, err := r.loadCopy(ctx, id)
	if err != nil {
		return RestoreResult{}, err
	}
	job := &restorer{Remote: r, from: c, dst: dst, progress: &meter{report: o.Progress}, reached: o.Reached}
	err = job.run(ctx, r.parsePosition(o.Resume))
	if d := damageOf(err); d != nil {
		err = cmp.Or(r.noteDamage(ctx, c.id, d.marker), err)
	}
	if err != nil {
		return RestoreResult{}, fmt.Errorf("restore copy %s: %w", id, err)
	}
	return job.result, nil
}

// A position counts the packs that a restore has read. Their order follows from the copy's index,
// which never changes, and from the size of a batch. Another order needs another prefix.
func (r *Remote) positionPrefix() string { return fmt.Sprintf("batches of %d: ", r.batchPacks) }

func (r *Remote) parsePosition(position string) int {
	number, known := strings.CutPrefix(position, r.positionPrefix())
	packs, err := strconv.Atoi(number)
	if !known || err != nil {
		return 0
	}
	return max(packs, 0)
}

// restorer is one restore.
type restorer struct {
	*Remote
	from     storedCopy
	base     *record // base is what dst holds at first, or nil.
	dst      Sink
	progress *meter
	reached  func(context.Context, string) error
	result   RestoreResult
	salvager *salvager // salvager is nil if damage ends the restore.

	mu       sync.Mutex
	position int // All packs before position are written.
}

// index returns the extents to restore.
func (r *restorer) index(ctx context.Context) cursor {
	if r.salvager != nil {
		return r.salvager.index(ctx).filter(func(e *extent) bool { return !e.unsent() })
	}
	if r.base != nil {
		return r.changes(ctx).withoutHoles()
	}
	return r.readData(ctx, r.from.id.medium, r.from.record.Runs)
}

// run restores the packs from a position on.
func (r *restorer) run(ctx context.Context, resume int) error {
	// A first pass finds the total, and a damaged index before anything is written.
	err := r.index(ctx).each(func(e extent) error {
		r.result.Bytes += e.bytes()
		return nil
	})
	if err != nil {
		return err
	}
	r.progress.add(Progress{Total: r.result.Bytes})
	needed := usage{}
	err = r.index(ctx).each(func(e extent) error {
		if len(needed) == r.batchPacks && needed[e.pack.packID] == nil {
			if err := r.restorePacks(ctx, r.skip(needed.sorted(), resume)); err != nil {
				return err
			}
			clear(needed)
		}
		needed.add(e)
		return nil
	})
	if err != nil {
		return err
	}
	return r.restorePacks(ctx, r.skip(needed.sorted(), resume))
}

// skip returns those of the next packs that lie behind a position.
func (r *restorer) skip(packs []*packUse, position int) []*packUse {
	for ; len(packs) > 0 && r.position < position; packs = packs[1:] {
		bytes := int64(packs[0].slots.count()) * PageSize
		r.position++
		r.result.Resumed += bytes
		r.progress.add(Progress{Done: bytes})
	}
	return packs
}

func (r *restorer) restorePacks(ctx context.Context, packs []*packUse) error {
	first, written := r.position, make([]bool, len(packs))
	return inParallel(ctx, r.workers, len(packs), func(ctx context.Context, reader *packReader, i int) error {
		reader.remote, reader.medium, reader.progress = r.Remote, r.from.id.medium, r.progress
		unread := packs[i].slots
		err := reader.readSlots(ctx, packs[i].pack.packID, &unread, func(pieces []piece) error {
			return forEach(ctx, pieceRequests, pieces, r.write)
		})
		if r.salvager != nil && damageOf(err) != nil {
			err = r.salvager.skipPages(packs[i].pack.packID, unread)
		}
		if err != nil {
			return err
		}
		r.progress.add(Progress{Done: int64(packs[i].slots.count()) * PageSize})
		r.mu.Lock()
		defer r.mu.Unlock()
		before := r.position
		for written[i] = true; r.position-first < len(packs) && written[r.position-first]; {
			r.position++
		}
		if r.position == before || r.reached == nil {
			return nil
		}
		return r.reached(ctx, r.positionPrefix()+strconv.Itoa(r.position))
	})
}

func (r *restorer) write(ctx context.Context, p piece) error {
	off := int64(p.page) * PageSize
	if off+int64(len(p.data)) > r.from.record.Size {
		return fmt.Errorf("it has data beyond its end: %w", atoll.ErrCorrupt)
	}
	return r.dst.WriteAt(ctx, p.data, off)
}
