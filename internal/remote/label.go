package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/atoll"
)

func (m mediumDir) labelName() string { return m.under(labelsPrefix) + "label" }

// SetLabel replaces a medium's label, in which the caller keeps what changes between copies. Prune
// deletes the label of a medium without references.
func (r *Remote) SetLabel(ctx context.Context, medium string, label []byte) error {
	if len(label) > MaxMetadata {
		return fmt.Errorf("a label has %d bytes, and the limit is %d: %w", len(label), MaxMetadata, atoll.ErrTooLarge)
	}
	return r.put(ctx, kindLabel, r.sealer.mediumDir(medium).labelName(), label)
}

// Labels returns the label of each medium. A missing one is nil, and a damaged one is empty but not nil.
func (r *Remote) Labels(ctx context.Context, media []string) ([][]byte, error) {
	prefix := labelsPrefix
	if len(media) == 1 {
		prefix = r.scope(labelsPrefix, media[0])
	}
	listed, err := r.listMarkers(ctx, prefix)
	if err != nil {
		return nil, err
	}
	labels := make([][]byte, len(media))
	err = inParallel(ctx, smallRequests, len(media), func(ctx context.Context, _ *struct{}, i int) (err error) {
		if name := r.sealer.mediumDir(media[i]).labelName(); listed[name] {
			labels[i], err = r.get(ctx, kindLabel, name, 0)
		}
		if errors.Is(err, atoll.ErrCorrupt) {
			labels[i] = []byte{}
		}
		if isDamage(err) {
			return nil
		}
		return err
	})
	return labels, err
}

// LastStored returns the copy that was stored last of a medium, or of each for "". It reads no
// other references, and does not look for damage markers.
func (r *Remote) LastStored(ctx context.Context, medium string) ([]Copy, error) {
	refs, err := r.listCopies(ctx, r.scope(refsPrefix, medium))
	if err != nil {
		return nil, err
	}
	slices.Reverse(refs)
	stored, err := r.readCopies(ctx, slices.CompactFunc(refs, func(a, b ref) bool { return a.id.medium == b.id.medium }))
	if err != nil {
		return nil, err
	}
	copies := make([]Copy, len(stored))
	for i, c := range stored {
		copies[i] = c.describe(nil)
	}
	return copies, nil
}
