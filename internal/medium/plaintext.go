package medium

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/storage/segment"
	"github.com/atollstore/atoll/internal/storage/stream"
)

// A medium that was made without a key is encrypted in steps, which its kind (package volume) drives:
//
//  1. StartEncrypting gives it a key, and seals the segments without a salt.
//  2. The kind writes again what it has in those (Plaintext), and they are dropped.
//  3. Compaction may have copied plaintext into other segments, where it is dead now. The kind
//     compacts these (CompactionTargets).
//  4. FinishEncrypting waits until the nodes have removed all that, and records it.

// StartEncrypting gives the medium a key if it has none. All that is appended after it has returned is
// encrypted. It may be repeated. It returns crypt.ErrKey if this process has no cluster key.
func (m *Medium) StartEncrypting(ctx context.Context) error {
	if err := m.startEncrypting(ctx); err != nil {
		return fmt.Errorf("start to encrypt medium %v: %w", m.id, err)
	}
	return nil
}

func (m *Medium) startEncrypting(ctx context.Context) error {
	if m.key.Load() == nil {
		if m.opts.Keys == nil {
			return fmt.Errorf("this server has no --key-file or --key-command: %w", crypt.ErrKey)
		}
		err := m.opts.withNewKey(ctx, m.id, func(key crypt.Wrapped) error { return m.opts.Catalog.AddMediumKey(ctx, m.id, key) })
		if err != nil {
			return err
		}
		if err := m.Update(ctx, func(*catalog.Medium) {}); err != nil { // The empty update loads the key that was recorded.
			return err
		}
		// A backup of the catalog lacks the key, so the log has it before it is used.
		if err := m.writeManifest(ctx, nil); err != nil {
			return err
		}
		if err := m.loadKey(); err != nil {
			return err
		}
	}
	// A registration that is under way has ended after this, and later ones have a salt.
	if err := m.own.change(ctx, func(h catalog.Head) (catalog.Head, error) { return h, nil }); err != nil {
		return err
	}
	return m.sealAll(ctx, func(u catalog.Unsealed) bool { return u.Salt == 0 })
}

// sealAll seals the segments of both lanes that match, also those that a writer keeps ready.
func (m *Medium) sealAll(ctx context.Context, match func(catalog.Unsealed) bool) error {
	for range 4 * atoll.MaxUnsealed {
		unsealed := m.own.head().Unsealed
		i := slices.IndexFunc(unsealed, func(u catalog.Unsealed) bool { return u.Lane != catalog.Shards && match(u) })
		if i < 0 {
			return nil
		}
		var e stream.Entry
		e.Add(segment.Record{Kind: kindMark, Key: uint64(m.epoch)}, nil, nil)
		if err := m.Append(ctx, unsealed[i].Lane, &e); err != nil { // The append counts, so the next mark lies after it.
			return err
		}
		if err := m.Roll(ctx, unsealed[i].Lane); err != nil {
			return err
		}
	}
	return fmt.Errorf("seal the open segments: %w", atoll.ErrBusy)
}

// Plaintext describes the medium's own segments that were written without a key.
type Plaintext struct {
	Below  atoll.Ordinal // All own segments from this one on are encrypted.
	Live   int64         // Live counts the plaintext blocks that are still referenced.
	Kept   int           // Kept counts the plaintext segments that are not dropped yet.
	Stored []Victim      // Stored lists those of them that are sealed and still on nodes.
}

// Plaintext scans the segment table for unencrypted segments.
func (m *Medium) Plaintext() Plaintext {
	p := Plaintext{Below: m.base()}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.table.each(func(o atoll.Ordinal, s *slot) {
		st, lane, _ := s.get()
		if s.getSalt() != 0 || lane == catalog.Shards || st == stateDropped || st == stateGone {
			return
		}
		p.Below, p.Live, p.Kept = o+1, p.Live+int64(s.live.Load()), p.Kept+1
		if st == stateLive {
			p.Stored = append(p.Stored, Victim{Ordinal: o, Lane: lane, Blocks: s.length})
		}
	})
	return p
}

// CompactionTargets waits for the compactions that run, seals the open segments, and returns
// those that compaction may have copied anything into. They can be compacted after the next
// checkpoint.
func (m *Medium) CompactionTargets(ctx context.Context) (list []Victim, err error) {
	for _, places := range []chan struct{}{m.copies, m.encodes} {
		if err := drain(ctx, places); err != nil {
			return nil, fmt.Errorf("wait for compactions of medium %v: %w", m.id, err)
		}
	}
	next := m.own.head().Next
	if err := m.sealAll(ctx, func(u catalog.Unsealed) bool { return u.Lane == catalog.Bulk && u.Seg.Ordinal < next }); err != nil {
		return nil, fmt.Errorf("medium %v: %w", m.id, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.table.each(func(o atoll.Ordinal, s *slot) {
		if st, lane, _ := s.get(); o < next && st == stateLive && lane != catalog.Hot {
			list = append(list, Victim{Ordinal: o, Lane: lane, Blocks: s.length})
		}
	})
	return list, nil
}

// drain waits until all current holders of a semaphore have released it.
func drain(ctx context.Context, places chan struct{}) error {
	for range cap(places) {
		if err := acquire(ctx, places); err != nil {
			return err
		}
		defer func() { <-places }()
	}
	return nil
}

// removalWait bounds how long FinishEncrypting waits for nodes.
const removalWait = time.Minute

// FinishEncrypting records that the medium has no plaintext any more, once the nodes have removed the
// segments that were dropped or compacted. The caller has compacted the CompactionTargets after Plaintext
// showed none Kept. It returns ErrUnavailable while a node does not answer.
func (m *Medium) FinishEncrypting(ctx context.Context) error {
	if m.key.Load() == nil || m.Plaintext().Kept > 0 || m.Info().Parent != nil {
		return fmt.Errorf("medium %v still has plaintext: %w", m.id, atoll.ErrBusy)
	}
	if err := m.writeManifest(ctx, nil); err != nil { // This schedules the removal of the head's dropped segments.
		return err
	}
	next := m.own.head().Next
	for limit := time.Now().Add(removalWait); m.awaitsRemoval(next); {
		if time.Now().After(limit) {
			return fmt.Errorf("remove the old segments of medium %v: a node does not answer: %w", m.id, atoll.ErrUnavailable)
		}
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("remove the old segments of medium %v: %w", m.id, err)
		}
	}
	return m.Update(ctx, func(rec *catalog.Medium) { rec.Plaintext = false })
}

// awaitsRemoval reports whether nodes are yet to remove a segment below an ordinal.
func (m *Medium) awaitsRemoval(below atoll.Ordinal) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(m.mu.doomed, func(d doomed) bool { return d.ordinal < below })
}
