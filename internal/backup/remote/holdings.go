package remote

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// holdingsAttempts bounds how often a prune reads references that keep changing.
const holdingsAttempts = 20

// holdings is all that the references of a medium hold, and so all that later ones can hold of
// what was listed before them (rule 2).
type holdings struct {
	refs     []ref
	runs     map[runID]bool
	sessions map[uint64]bool // All objects of these sessions are held.
	packs    usage
}

// holdings reads the medium's references, and if b is not nil what their indexes need of its range.
func (p *pruner) holdings(ctx context.Context, b *packBatch) (*holdings, error) {
	var before []ref
	for attempt := range holdingsAttempts {
		refs, err := p.listRefs(ctx, p.medium.under(refsPrefix))
		if err != nil {
			return nil, err
		}
		if attempt > 0 && slices.EqualFunc(before, refs, func(a, b ref) bool { return a.Name == b.Name }) {
			if held, err := p.readHoldings(ctx, refs, b); held != nil || err != nil {
				return held, err
			}
		}
		before = refs
	}
	return nil, fmt.Errorf("the copies of a medium keep changing: %w", atoll.ErrBusy)
}

// readHoldings returns nil if one of refs is gone, because another may have taken over from it.
func (p *pruner) readHoldings(ctx context.Context, refs []ref, b *packBatch) (*holdings, error) {
	held := &holdings{refs: refs, runs: map[runID]bool{}, sessions: map[uint64]bool{}, packs: usage{}}
	cached := *p.Remote // The workers are idle meanwhile, so their memory is free.
	cached.blocks = &blockCache{free: p.workers * workerMemory, runs: map[runID][][]byte{}}
	var previous []run
	for _, f := range refs {
		rec, err := p.record(ctx, f.Name)
		if err == nil && b != nil && !slices.Equal(rec.Runs, previous) {
			cached.blocks.keepOnly(rec.Runs)
			err = held.packs.addIndex(cached.readData(ctx, p.medium, rec.Runs), b)
		}
		if isDamage(err) {
			return nil, p.unreadable(ctx, f, err)
		}
		if err != nil {
			return nil, err
		}
		previous = rec.Runs
		for _, of := range rec.Runs {
			held.runs[of.runID] = true
		}
		for _, session := range rec.Sessions {
			held.sessions[session] = true
		}
	}
	return held, nil
}

func (p *pruner) record(ctx context.Context, name string) (*record, error) {
	if rec := p.records[name]; rec != nil {
		return rec, nil
	}
	rec, err := p.getRecord(ctx, name)
	if err != nil {
		return nil, err
	}
	p.records[name] = &record{Runs: rec.Runs, Sessions: rec.Sessions, Origin: rec.Origin, Hidden: rec.Hidden}
	return rec, nil
}

// unreadable deals with a reference whose holdings are unknown. It returns nil if that is gone now (rule 5).
func (p *pruner) unreadable(ctx context.Context, f ref, cause error) error {
	if there, err := p.exists(ctx, f.Name); !there {
		return err
	}
	if d := damageOf(cause); d != nil {
		_ = p.mark(ctx, d.marker) // The damage is reported in any case.
		if f.stage == stageBegun || f.stage == stageCopy && p.records[f.Name].Hidden {
			return p.remove(ctx, f.Object) // Nobody could restore this copy.
		}
	}
	if f.stage != stageCopy {
		return fmt.Errorf("the space of a medium is not freed until its unfinished copy %v expires: %v: %w", f.id, cause, atoll.ErrCorrupt)
	}
	return fmt.Errorf("the space of a medium is not freed until its damaged copy %v is removed: %v: %w", f.id, cause, atoll.ErrCorrupt)
}
