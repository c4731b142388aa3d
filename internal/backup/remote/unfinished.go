package remote

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

// Unfinished returns the copies that are running or were interrupted. Sent is the size of the packs
// that each holds; a pack that several attempts hold counts for the last. Those that release 0.2.0
// began have no Metadata.
func (r *Remote) Unfinished(ctx context.Context) ([]Copy, error) {
	refs, err := r.listRefs(ctx, refsPrefix)
	if err != nil {
		return nil, fmt.Errorf("list unfinished copies: %w", err)
	}
	var open []ref
	for i, f := range refs {
		if last := i+1 == len(refs) || refs[i+1].id != f.id; last && f.stage != stageCopy {
			open = append(open, f)
		}
	}
	stored, err := r.readCopies(ctx, open)
	if err != nil {
		return nil, fmt.Errorf("list unfinished copies: %w", err)
	}
	copies, counted := make([]Copy, len(stored)), map[uint64]bool{}
	for i, c := range slices.Backward(stored) {
		sessions := []uint64{c.id.session}
		copies[i] = c.describe(nil)
		if c.record != nil {
			sessions = c.record.Sessions
		}
		for _, session := range sessions {
			if counted[session] {
				continue
			}
			counted[session] = true
			err := r.store.List(ctx, c.id.medium.sessionPrefix(session), "", func(o objstore.Object) bool {
				copies[i].Sent += o.Size
				return true
			})
			if err != nil {
				return nil, fmt.Errorf("list unfinished copies: %w", err)
			}
		}
	}
	return copies, nil
}

// Abandon gives up an unfinished copy; Prune frees its space. If it is still running, it fails with
// ErrConflict. One that has begun to commit is not affected, and expires after DefaultGrace.
func (r *Remote) Abandon(ctx context.Context, id string) error {
	parsed, err := parseCopyID(id)
	if err != nil {
		return err
	}
	return r.store.Delete(ctx, parsed.name(stageBegun))
}
