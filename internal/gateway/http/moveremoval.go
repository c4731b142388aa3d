package http

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// maxMoveEntries bounds the memory of a moveRemoval, which keeps 8 bytes for each entry.
const maxMoveEntries = 1 << 20

var errSourceChanged = fmt.Errorf("changed during the move: %w", atoll.ErrConflict)

// moveRemoval removes the source of a move, and stops at the first entry that is not as it was copied.
type moveRemoval struct {
	q      request
	seed   maphash.Seed
	copied []uint64          // These are the hashes of the copied entries' entity tags.
	linked map[uint64]uint64 // Removing a hard link changes its inode, whose new hash is kept here.
}

func newMoveRemoval(q *request) *moveRemoval {
	m := &moveRemoval{q: *q, seed: maphash.MakeSeed(), linked: map[uint64]uint64{}}
	m.q.ctx = context.WithoutCancel(q.ctx)
	return m
}

func (m *moveRemoval) hash(a *fs.Attr) uint64 { return maphash.String(m.seed, etag(a)) }

// allow notes that an inode was copied in this state.
func (m *moveRemoval) allow(a *fs.Attr) { m.copied = append(m.copied, m.hash(a)) }

// run removes the tree at p, whose name the caller holds.
func (m *moveRemoval) run(p place) error {
	slices.Sort(m.copied)
	return m.remove(p)
}

func (m *moveRemoval) remove(p place) error {
	if err := m.q.refresh(&p); err != nil || !p.got {
		return err
	}
	ino, state := p.attr.Ino, m.hash(&p.attr)
	defer m.q.c.Forget(ino, 1)
	if _, copied := slices.BinarySearch(m.copied, state); !copied && m.linked[ino] != state {
		return errSourceChanged
	}
	if p.attr.IsDir() {
		return m.removeDir(p)
	}
	if err := m.q.c.UnlinkUnchanged(p.dir, p.name, &p.attr); errors.Is(err, fs.ErrStale) {
		return errSourceChanged // A mount has changed it while the removal waited for its lease.
	} else if err != nil || p.attr.Nlink <= 1 {
		return err
	}
	if after, err := m.q.c.Attr(ino); err == nil && after.Mtime == p.attr.Mtime && after.Size == p.attr.Size {
		m.linked[ino] = m.hash(&after)
	}
	return nil
}

func (m *moveRemoval) removeDir(p place) error {
	err := m.q.children(p.attr.Ino, func(ch child) error {
		entry := place{dir: p.attr.Ino, name: ch.name}
		return m.q.alone(func() error { return m.remove(entry) }, entry)
	})
	if err == nil {
		err = m.q.c.Rmdir(p.dir, p.name)
	}
	if errors.Is(err, fs.ErrNotEmpty) {
		return errSourceChanged
	}
	return err
}
