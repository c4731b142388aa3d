package medium

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// The table knows where each remap is stored, and how many blocks it has in which segments. That
// suffices to decide what to keep and to compact. The remap itself is read when a block is needed.

// link is a target of the remap of one of a chunk's slots.
type link struct {
	slot int32
	target
}

// linksOf returns the range of a slot in c.links.
func (c *chunk) linksOf(i int) (from, to int) {
	from = sort.Search(len(c.links), func(k int) bool { return int(c.links[k].slot) >= i })
	to = from
	for to < len(c.links) && int(c.links[to].slot) == i {
		to++
	}
	return from, to
}

// targets returns the targets of a segment's remap.
func (t *table) targets(o atoll.Ordinal) (list []target) {
	c := t.chunkOf(o)
	from, to := c.linksOf(slotOf(o))
	for _, l := range c.links[from:to] {
		list = append(list, l.target)
	}
	return list
}

// sources lists compacted segments under another segment.
type sources map[atoll.Ordinal][]atoll.Ordinal

func (s sources) add(under, o atoll.Ordinal) { s[under] = append(s[under], o) }

func (s sources) remove(under, o atoll.Ordinal) {
	s[under] = slices.DeleteFunc(s[under], func(q atoll.Ordinal) bool { return q == o })
	if len(s[under]) == 0 {
		delete(s, under)
	}
}

// setRemap records that a segment's remap lies at ref. The zero ref takes it away.
func (t *table) setRemap(o atoll.Ordinal, ref Ref, targets []target) {
	c, i := t.chunkOf(o), slotOf(o)
	s := &c.slots[i]
	from, to := c.linksOf(i)
	if !s.remapAt.IsZero() {
		for _, l := range c.links[from:to] {
			t.moved.remove(l.ordinal, o)
			t.watch(l.ordinal)
		}
		t.remapsIn.remove(s.remapAt.Ordinal, o)
		t.countRemap(o, -1)
		for _, l := range c.links[from:to] {
			if r := (route{o, l.ordinal}); t.knownLive[r] > 0 && !slices.Contains(targets, l.target) {
				delete(t.knownLive, r)
			}
		}
	}
	c.remapMu.Lock()
	s.remapAt = ref
	c.remapMu.Unlock()
	c.links = slices.Delete(c.links, from, to)
	if ref.IsZero() {
		return
	}
	for k, p := range targets {
		c.links = slices.Insert(c.links, from+k, link{int32(i), p})
		t.moved.add(p.ordinal, o)
	}
	t.remapsIn.add(ref.Ordinal, o)
	t.countRemap(o, +1)
}

// countRemap adds a segment's remap to the totals, and to the counts of the segments that hold it and its blocks, or subtracts it.
func (t *table) countRemap(o atoll.Ordinal, sign int32) {
	ref := t.at(o).remapAt
	t.remaps += int(sign)
	t.remapBlocks += int64(sign) * int64(ref.Blocks)
	t.own(ref, sign)
	t.countMoved(o, sign)
}

// countMoved adds the saved count of a compacted segment to those that hold its blocks, or subtracts it.
// Beyond what is known to be live, it assumes that as large a part of the moved blocks has died in each.
func (t *table) countMoved(o atoll.Ordinal, sign int32) {
	c, i := t.chunkOf(o), slotOf(o)
	from, to := c.linksOf(i)
	total, rest := int64(0), int64(c.slots[i].saved)
	for _, l := range c.links[from:to] {
		known := int64(t.knownLive[route{o, l.ordinal}])
		total, rest = total+int64(l.blocks)-known, max(rest-known, 0)
	}
	for _, l := range c.links[from:to] {
		if holder := t.chunkOf(l.ordinal); holder != nil {
			known := int64(t.knownLive[route{o, l.ordinal}])
			share := known + max(rest*(int64(l.blocks)-known)+total-1, 0)/max(total, 1)
			holder.slots[slotOf(l.ordinal)].movedIn += sign * min(l.blocks, int32(share))
			holder.counted = false
		}
	}
}

// route names a compacted segment and one of its targets.
type route struct{ source, target atoll.Ordinal }

// noteAllLive records that compaction has just written a segment, so that none of it is dead. Compression separates data from
// index pages, which die sooner. Otherwise their death would count against the data, however often that is compacted.
func (t *table) noteAllLive(seg atoll.Ordinal) {
	for _, o := range t.moved[seg] {
		targets := t.targets(o)
		for _, p := range targets {
			if live := min(p.blocks, t.at(o).saved); p.ordinal == seg && live > 0 && len(targets) > 1 {
				t.countMoved(o, -1)
				t.knownLive[route{o, seg}] = live
				t.countMoved(o, +1)
			}
		}
	}
}

// lowerKnownLive allows for the death of n blocks of a compacted segment, which may have been in any of its targets.
func (t *table) lowerKnownLive(o atoll.Ordinal, n int32) {
	if n <= 0 || len(t.knownLive) == 0 {
		return
	}
	for _, p := range t.targets(o) {
		if r := (route{o, p.ordinal}); t.knownLive[r] > n {
			t.knownLive[r] -= n
		} else {
			delete(t.knownLive, r)
		}
	}
}

// remapRef returns where the remap of a segment is, or zero unless it is compacted. It does not need the medium's mutex.
func (t *table) remapRef(o atoll.Ordinal) Ref {
	c := t.chunkOf(o)
	if c == nil {
		return Ref{}
	}
	s := &c.slots[slotOf(o)]
	if st, _, _ := s.get(); st != stateVirtual {
		return Ref{}
	}
	c.remapMu.Lock()
	defer c.remapMu.Unlock()
	return s.remapAt
}

// remapOf returns the remap of a segment, or nil unless it is compacted.
func (m *Medium) remapOf(ctx context.Context, o atoll.Ordinal) (*remap, error) {
	for {
		ref := m.table.remapRef(o)
		if ref.IsZero() {
			return nil, nil
		}
		r, err := cached(m.opts.Cache, m.id, ref, func() (*remap, error) { return m.readRemap(ctx, o, ref) })
		if err == nil || m.table.remapRef(o) == ref {
			return r, err
		}
	}
}

// readRemap reads a remap from the nodes. One that they lack is ErrCorrupt, since ErrNotExist would mean that the blocks are dead.
func (m *Medium) readRemap(ctx context.Context, o atoll.Ordinal, ref Ref) (*remap, error) {
	r, err := readRemap(m.id, o, ref, func(r Ref) ([]byte, error) { return m.readOwn(ctx, r) })
	if Damaged(err) {
		return nil, fmt.Errorf("%v: %w", err, atoll.ErrCorrupt)
	}
	return r, err
}

// remapReads is how many remaps one caller reads at a time.
const remapReads = 16

// eachInParallel calls fn for some segments, remapReads at a time, until it fails.
func eachInParallel(list []atoll.Ordinal, fn func(atoll.Ordinal) error) error {
	g, failed := errgroup.WithContext(context.Background())
	g.SetLimit(remapReads)
	for _, o := range list {
		if failed.Err() == nil {
			g.Go(func() error { return fn(o) })
		}
	}
	return g.Wait()
}

// remapsOf returns the remaps of those segments that have one. After an error it returns some.
func (m *Medium) remapsOf(ctx context.Context, list []atoll.Ordinal) (map[atoll.Ordinal]*remap, error) {
	var mu sync.Mutex
	found := map[atoll.Ordinal]*remap{}
	err := eachInParallel(list, func(o atoll.Ordinal) error {
		r, err := m.remapOf(ctx, o)
		if r != nil {
			mu.Lock()
			found[o] = r
			mu.Unlock()
		}
		return err
	})
	return found, err
}

// remapsInto returns the remaps that lead into some segments.
func (m *Medium) remapsInto(ctx context.Context, targets ...atoll.Ordinal) (map[atoll.Ordinal]*remap, error) {
	var list []atoll.Ordinal
	m.mu.Lock()
	for _, o := range targets {
		list = append(list, m.table.moved[o]...)
	}
	m.mu.Unlock()
	slices.Sort(list)
	return m.remapsOf(ctx, slices.Compact(list))
}

// prefetchRemapsIn reads the remaps that are stored in a segment, so that the manifest which empties it need not
// hold up others for them.
func (m *Medium) prefetchRemapsIn(ctx context.Context, o atoll.Ordinal) error {
	m.mu.Lock()
	list := slices.Clone(m.table.remapsIn[o])
	m.mu.Unlock()
	_, err := m.remapsOf(ctx, list)
	return err
}

// readAllRemaps reads every remap from the nodes, and calls fn with it or its damage while holding m.mu. It
// ends at the first that the nodes cannot be asked for.
func (m *Medium) readAllRemaps(ctx context.Context, fn func(o atoll.Ordinal, r *remap, damage error)) error {
	var list []atoll.Ordinal
	m.mu.Lock()
	for _, some := range m.table.remapsIn {
		list = append(list, some...)
	}
	m.mu.Unlock()
	return eachInParallel(list, func(o atoll.Ordinal) error {
		ref := m.table.remapRef(o)
		if ref.IsZero() {
			return nil
		}
		r, err := m.readRemap(ctx, o, ref)
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.table.remapRef(o) != ref { // A manifest has replaced it meanwhile.
			return nil
		}
		if err != nil && !Damaged(err) {
			return err
		}
		fn(o, r, err)
		return nil
	})
}
