package medium

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// loadManifest fills the table from the manifest and the head.
func (m *Medium) loadManifest(ctx context.Context, h catalog.Head) error {
	info := m.Info()
	base := info.Base()
	man := &manifest{Medium: m.id, Mark: Mark{Ordinal: base, Seq: 1, Bulk: base}}
	if h.Manifest != nil {
		m.mu.ref = fromBlockRef(h.Manifest)
		var err error
		if man, err = loadRoot(m.id, m.mu.ref, func(r Ref) ([]byte, error) { return m.readOwn(ctx, r) }); err != nil {
			return fmt.Errorf("load manifest: %w", err)
		}
	}
	m.mu.man, m.mu.lastNumber = man, man.LastNumber
	chunks := make([]*chunk, max(man.First+len(man.Chunks), chunkIndex(base)))
	for i, r := range man.Chunks {
		if !r.IsZero() {
			chunks[man.First+i] = &chunk{firstOrd: firstOrdinal(man.First + i)}
		}
	}
	m.table.chunks.Store(&chunks)
	// The manifest's own records may lie in segments that only the head lists.
	if last := chunkIndex(h.Next - 1); h.Next > base && last >= len(chunks) {
		m.table.install(last, &chunk{firstOrd: firstOrdinal(last)})
	}
	if err := man.readTable(m.blocks(ctx), m.table.load); err != nil {
		return err
	}
	m.doomLoaded()
	m.mergeHead(h)
	m.countOwn()
	if err := m.loadRemaps(ctx); err != nil {
		return err
	}
	return m.loadKind(ctx)
}

// loadRoot reads a manifest and its versions.
func loadRoot(id atoll.MediumID, ref Ref, read func(Ref) ([]byte, error)) (*manifest, error) {
	p, err := read(ref)
	if err != nil {
		return nil, err
	}
	man, err := parseManifest(p)
	if err != nil {
		return nil, err
	}
	if man.Medium != id {
		return nil, fmt.Errorf("it is of medium %v: %w", man.Medium, atoll.ErrCorrupt)
	}
	return man, man.loadPages(read)
}

// doomLoaded schedules the removal of what the loaded manifest has dropped or compacted.
func (m *Medium) doomLoaded() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.eachStored(func(o atoll.Ordinal, s *slot) {
		if st, _, _ := s.get(); st == stateDropped || st == stateVirtual {
			m.mu.doomed = append(m.mu.doomed, doomed{ordinal: o, due: time.Now().Add(m.opts.Grace)})
		}
	})
}

// readRemap reads the remap of a segment.
func readRemap(id atoll.MediumID, o atoll.Ordinal, r Ref, read func(Ref) ([]byte, error)) (*remap, error) {
	p, err := read(r)
	if err != nil {
		return nil, fmt.Errorf("load remap of segment %d: %w", o, err)
	}
	rm, err := parseRemap(p)
	if err != nil {
		return nil, err
	}
	if rm.Medium != id || rm.Ordinal != o {
		return nil, fmt.Errorf("load remap of segment %d: it is of %v-%d: %w", o, rm.Medium, rm.Ordinal, atoll.ErrCorrupt)
	}
	return rm, nil
}

// loadRemaps reads the remaps whose targets the stored table does not list. A salvage reads all, to find the lost ones.
func (m *Medium) loadRemaps(ctx context.Context) error {
	var list []atoll.Ordinal
	m.table.each(func(o atoll.Ordinal, s *slot) {
		from, to := m.table.chunkOf(o).linksOf(slotOf(o))
		if !s.remapAt.IsZero() && (from == to || m.opts.Salvage != 0) {
			list = append(list, o)
		}
	})
	return eachInParallel(list, func(o atoll.Ordinal) error {
		ref := m.table.at(o).remapAt
		r, err := m.readRemap(ctx, o, ref)
		if err != nil {
			return m.salvageRemap(o, err)
		}
		m.opts.Cache.put(m.id, ref, r)
		m.mu.Lock()
		defer m.mu.Unlock()
		m.table.setRemap(o, ref, r.targets)
		return nil
	})
}

// mergeHead adds to the table what the head says.
func (m *Medium) mergeHead(h catalog.Head) {
	for _, s := range h.Sealed {
		m.settleLocked(s.Seg, entry{State: stateLive, Lane: s.Lane, Copyset: s.Seg.Copyset, Length: s.Length, Unverified: s.Unverified, Salt: s.Salt})
	}
	m.table.mergeRanges(h.Abandoned)
	for _, d := range h.Dropped {
		m.settleLocked(d, entry{State: stateDropped, Copyset: d.Copyset})
	}
	for _, u := range h.Unsealed {
		m.settleLocked(u.Seg, entry{State: stateOpen, Lane: u.Lane, Copyset: u.Seg.Copyset, Size: u.Size, Salt: u.Salt})
	}
}

// countOwn counts the records of the manifest that was loaded.
func (m *Medium) countOwn() {
	m.table.own(m.mu.ref, +1)
	m.table.own(m.mu.man.RootRef, +1)
	m.table.ownVersions(m.mu.man, +1)
}

// loadKind reads the kind's root if it is not inline. A clone that has none yet
// begins with that of its parent's version, even if it has a manifest.
func (m *Medium) loadKind(ctx context.Context) error {
	man := m.mu.man
	m.root = man.Root
	if parent := m.Info().Parent; man.RootLen == 0 && parent != nil {
		root, err := m.line.Load().root(ctx, parent.Version)
		if err != nil {
			return fmt.Errorf("load the parent's root: %w", err)
		}
		m.root = root
	}
	if man.RootRef.IsZero() {
		return nil
	}
	p, err := m.readOwn(ctx, man.RootRef)
	if err != nil {
		return fmt.Errorf("load root: %w", err)
	}
	if man.RootLen > len(p) {
		return fmt.Errorf("load root: %d bytes of %d: %w", len(p), man.RootLen, atoll.ErrCorrupt)
	}
	m.root = p[:man.RootLen]
	return nil
}
