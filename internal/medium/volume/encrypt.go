package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium"
)

const (
	// dropRounds bounds the checkpoints that Encrypt writes to have unused segments dropped.
	dropRounds = 8
)

// Encrypt encrypts the volume on medium m, which was made without a key or cloned from plaintext: it writes
// the present state again, which also flattens a clone, and has the old segments removed. Reads and writes go
// on meanwhile. Versions keep their blocks, so while older ones exist the record goes on saying Plaintext;
// call it again when they are deleted. A repeated call resumes where the last one stopped. progress is as for
// Flatten.
func (v *Volume) Encrypt(ctx context.Context, m *medium.Medium, progress func(done, total int64)) error {
	return v.encrypt(ctx, m, func() error { return v.encryptPresent(ctx, m, progress) })
}

// EncryptEmptied rewrites what remains of a volume that was zeroed after EncryptNewWrites. Zeroing leaves the
// map's empty nodes in plaintext, and a clone tied to its parent.
func (v *Volume) EncryptEmptied(ctx context.Context, m *medium.Medium) error {
	if rec := m.Info(); !rec.Encrypted() || !rec.Plaintext {
		return nil
	}
	return notEra(v.encryptPresent(ctx, m, nil))
}

// EncryptNewWrites is Encrypt without writing the present state again. Call it a second time when
// all of that has been replaced: see EncryptEmptied.
func (v *Volume) EncryptNewWrites(ctx context.Context, m *medium.Medium) error {
	return v.encrypt(ctx, m, func() error { return m.StartEncrypting(ctx) })
}

func (v *Volume) encrypt(ctx context.Context, m *medium.Medium, start func() error) error {
	if err := v.check("encrypt", 0, 0, true); err != nil {
		return err
	}
	if rec := m.Info(); rec.Encrypted() && !rec.Plaintext {
		return nil
	}
	v.reclaim.encrypting.Add(1)
	defer v.reclaim.encrypting.Add(-1)
	err := start()
	if err == nil {
		err = v.removePlaintext(ctx, m)
	}
	if err != nil {
		return fmt.Errorf("encrypt volume %v: %w", v.id, notEra(err))
	}
	return v.serving(ctx, "encrypt")
}

func (v *Volume) encryptPresent(ctx context.Context, m *medium.Medium, progress func(done, total int64)) error {
	if err := m.StartEncrypting(ctx); err != nil {
		return err
	}
	// After this the map knows all that was written without the key.
	if err := v.checkpoint(ctx); err != nil {
		return err
	}
	err := errEra
	for try := 0; err == errEra && try <= readTries; try++ {
		err = v.flatten(ctx, m.Plaintext().Below, progress)
	}
	if err != nil {
		return err
	}
	return v.checkpoint(ctx)
}

// removePlaintext has the segments with plaintext removed, unless versions need them.
func (v *Volume) removePlaintext(ctx context.Context, m *medium.Medium) error {
	if err := v.awaitReaper(ctx); err != nil {
		return err
	}
	for round := 0; ; round++ {
		if err := v.checkpoint(ctx); err != nil {
			return err
		}
		left := m.Plaintext()
		if left.Live > 0 || m.Info().Parent != nil {
			return nil
		}
		if left.Kept == 0 {
			break
		}
		if round == dropRounds {
			return fmt.Errorf("%d segments with plaintext are still in use: %w", left.Kept, atoll.ErrBusy)
		}
		if round > 1 { // The remaining segments hold relocated blocks or manifest records.
			if err := v.compactEach(ctx, m, left.Stored); err != nil {
				return err
			}
		}
	}
	targets, err := m.CompactionTargets(ctx)
	if err == nil {
		err = v.checkpoint(ctx)
	}
	if err == nil {
		err = v.compactEach(ctx, m, targets)
	}
	if err != nil {
		return err
	}
	return m.FinishEncrypting(ctx)
}

// compactEach empties segments one after the other, unless the compactor does.
func (v *Volume) compactEach(ctx context.Context, m *medium.Medium, list []medium.Victim) error {
	stored := func(o atoll.Ordinal) bool {
		_, is := m.Length(o)
		return is
	}
	for i, victim := range list {
		for polls := 0; stored(victim.Ordinal); polls++ {
			did, err := v.recompact(ctx, list[i:i+1])
			switch {
			case !stored(victim.Ordinal):
				continue
			case err != nil && !errors.Is(err, atoll.ErrBusy):
				return err
			case polls == maxPolls:
				return fmt.Errorf("compact segment %d: %w", victim.Ordinal, atoll.ErrBusy)
			case did: // The replay mark has not passed the segment yet.
				err = v.checkpoint(ctx)
			}
			if err = cmp.Or(err, pollPause(ctx)); err != nil && !errors.Is(err, atoll.ErrBusy) {
				return err
			}
		}
	}
	return nil
}

// leafOrdinal returns the segment in which the leaf of a page was last stored, 0 for none. The
// leaf's node is loaded.
func (m *pageMap) leafOrdinal(p pageNo) atoll.Ordinal {
	m.mu.Lock()
	defer m.mu.Unlock()
	if nd := m.t.nodeAt(int(p >> nodeBits)); nd != nil {
		return nd.locs[p.leafIdx()&(fan-1)].Ordinal()
	}
	return 0
}
