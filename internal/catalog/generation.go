package catalog

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const keyGeneration = statePrefix + "generation"

// Generation tells the catalogs of one cluster apart: it is 0 for the original, and each
// restore makes a catalog with a higher one.
func Generation(ctx context.Context, store KV) (generation int64, err error) {
	_, err = (&client{kv: store}).readOptional(ctx, keyGeneration, &generation)
	if err != nil {
		return 0, fmt.Errorf("read the catalog's generation: %w", err)
	}
	return generation, nil
}

// Generation returns the catalog's generation at the time when the session was opened.
func (s *Session) Generation() int64 { return s.gen }

var errRestored = fmt.Errorf("the metadata was restored from a backup: %w", atoll.ErrFenced)

// Reconciled fails with ErrUnavailable while records and heads are still those of a backup.
func (s *State) Reconciled() error {
	if s.Restored != nil {
		return fmt.Errorf("the metadata was restored from a backup and is being reconciled with the nodes: %w", atoll.ErrUnavailable)
	}
	return nil
}

// awaitGeneration loads the state again until it has the stored generation. A watch that resumes in a
// restored catalog misses all that came before its revision.
func (c *client) awaitGeneration(ctx context.Context, stored KeyValue) error {
	if stored.Mod == 0 {
		return nil
	}
	var generation int64
	if err := decode(stored, &generation); err != nil {
		return err
	}
	for {
		changed := c.Changed()
		if c.State().Generation >= generation {
			return nil
		}
		if stop := c.unfollow.Load(); stop != nil {
			(*stop)()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("load the restored catalog: %w: %w", ctx.Err(), atoll.ErrTimeout)
		}
	}
}

// decodeHeadIn decodes a head and the generation that was read with it.
func decodeHeadIn(head, generation KeyValue) (Head, error) {
	h, err := decodeHead(head)
	if err == nil && generation.Mod != 0 {
		err = decode(generation, &h.Generation)
	}
	return h, err
}

// Continues returns nil if h was written by the primary that acquired ours, and else ErrFenced. A head in a
// restored catalog never counts: it can have that primary's epoch and lack its later segments.
func (h Head) Continues(ours Head) error {
	if h.Generation != ours.Generation {
		return errRestored
	}
	if h.Epoch != ours.Epoch {
		return fmt.Errorf("the current epoch is %v, ours is %v: %w", h.Epoch, ours.Epoch, atoll.ErrFenced)
	}
	return nil
}

// Precedes reports whether the backup was taken before a revision of a generation. Revisions
// begin again with each generation.
func (r *Restored) Precedes(generation, rev int64) bool {
	return generation > r.Generation || generation == r.Generation && rev > r.Rev
}

// generation returns the generation that b.Rev belongs to.
func (b *Backup) generation() (last int64, _ error) {
	for _, k := range b.Keys {
		if root+k.Key != keyGeneration {
			continue
		}
		if err := decode(KeyValue{Key: keyGeneration, Value: k.Value}, &last); err != nil {
			return 0, err
		}
	}
	return last, nil
}
