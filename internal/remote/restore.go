package remote

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/atoll"
)

// Restore writes the data of a copy to dst. If the copy is damaged it fails with ErrCorrupt, and
// notes that in the store if it may. If the copy is forgotten and pruned meanwhile, it fails with
// ErrNotExist.
func (r *Remote) Restore(ctx context.Context, id string, dst Sink, o RestoreOptions) error {
	c, err := r.loadCopy(ctx, id)
	if err != nil {
		return err
	}
	err = r.restore(ctx, c, dst, &meter{report: o.Progress})
	if d := damageOf(err); d != nil {
		if there, lookErr := r.exists(ctx, c.id.name(stageCopy)); lookErr == nil && !there {
			err = fmt.Errorf("it was removed meanwhile: %w", atoll.ErrNotExist)
		} else {
			_ = forEach(ctx, 1, []string{d.marker, c.id.damage()}, r.mark) // the store may be read-only
		}
	}
	if err != nil {
		return fmt.Errorf("restore copy %s: %w", id, err)
	}
	return nil
}

func (r *Remote) restore(ctx context.Context, c storedCopy, dst Sink, progress *meter) error {
	// A first pass finds the total, and a damaged index before anything is written.
	var total int64
	err := r.readData(ctx, c.id.medium, c.record.Runs).each(func(e extent) error {
		total += e.bytes()
		return nil
	})
	if err != nil {
		return err
	}
	progress.add(Progress{Total: total})
	needed := usage{}
	err = r.readData(ctx, c.id.medium, c.record.Runs).each(func(e extent) error {
		if len(needed) == r.batchPacks && needed[e.pack.packID] == nil {
			if err := r.restorePacks(ctx, c, needed, dst, progress); err != nil {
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
	return r.restorePacks(ctx, c, needed, dst, progress)
}

func (r *Remote) restorePacks(ctx context.Context, c storedCopy, needed usage, dst Sink, progress *meter) error {
	write := func(ctx context.Context, p piece) error {
		off := int64(p.page) * PageSize
		if off+int64(len(p.data)) > c.record.Size {
			return fmt.Errorf("it has data beyond its end: %w", atoll.ErrCorrupt)
		}
		return dst.WriteAt(ctx, p.data, off)
	}
	packs := needed.sorted()
	return inParallel(ctx, r.workers, len(packs), func(ctx context.Context, reader *packReader, i int) error {
		reader.remote, reader.medium, reader.progress = r, c.id.medium, progress
		err := reader.read(ctx, packs[i].pack.packID, packs[i].slots, func(pieces []piece) error {
			return forEach(ctx, pieceRequests, pieces, write)
		})
		if err == nil {
			progress.add(Progress{Done: int64(packs[i].slots.count()) * PageSize})
		}
		return err
	})
}
