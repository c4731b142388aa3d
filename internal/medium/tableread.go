package medium

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// This file reads the whole segment table of a manifest.

const (
	spanGap   = 64 // A read passes over this many blocks between two records, which on a hard disk is quicker than a seek.
	spanReads = 6  // So many reads of up to 2 MiB are in flight.
)

// blockReader returns the blocks at a reference, without comparing its checksum. Calls may be concurrent.
type blockReader func(Ref) ([]byte, error)

// partRef says where a chunk or delta is, and which ordinals it may have.
type partRef struct {
	Ref         Ref
	First, Last atoll.Ordinal
	Serial      uint64 // The root knows it only for a delta.
}

// chunk returns where the chunk of an ordinal is. Its Ref is zero if there is none.
func (m *manifest) chunk(o atoll.Ordinal) partRef {
	i := chunkIndex(o) - m.First
	if o == 0 || i < 0 || i >= len(m.Chunks) {
		return partRef{}
	}
	first := firstOrdinal(m.First + i)
	return partRef{Ref: m.Chunks[i], First: first, Last: first + chunkEntries - 1}
}

// parse decodes the record that r points at.
func (r partRef) parse(id atoll.MediumID, p []byte) (*tablePart, error) {
	if err := r.Ref.verify(p); err != nil {
		return nil, err
	}
	t, err := parseTablePart(p)
	if err != nil {
		return nil, err
	}
	inRange := len(t.rows) == 0 || t.rows[0].ordinal >= r.First && t.rows[len(t.rows)-1].ordinal <= r.Last
	if t.medium != id || !inRange || t.serial != cmp.Or(r.Serial, t.serial) {
		return nil, fmt.Errorf("it is another part, of medium %v: %w", t.medium, atoll.ErrCorrupt)
	}
	return t, nil
}

func (r partRef) read(id atoll.MediumID, read blockReader) (t *tablePart, err error) {
	p, err := read(r.Ref)
	if err == nil {
		t, err = r.parse(id, p)
	}
	if err != nil {
		return nil, fmt.Errorf("load entries %d to %d of the segment table: %w", r.First, r.Last, err)
	}
	return t, nil
}

// readTable calls fn for each chunk, and then for each delta, without the rows that a chunk has superseded.
// The last row of an ordinal counts. The calls do not overlap.
func (m *manifest) readTable(read blockReader, fn func(partRef, *tablePart)) error {
	var chunks []partRef
	for i, ref := range m.Chunks {
		if !ref.IsZero() {
			chunks = append(chunks, m.chunk(firstOrdinal(m.First+i)))
		}
	}
	serials := map[int]uint64{}
	err := readParts(m.Medium, chunks, read, func(at partRef, t *tablePart) {
		serials[chunkIndex(at.First)] = t.serial
		fn(at, t)
	})
	for rest := m.Deltas; err == nil && len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Serial == rest[0].Serial {
			n++
		}
		err = readParts(m.Medium, rest[:n], read, func(at partRef, t *tablePart) {
			t.rows = slices.DeleteFunc(t.rows, func(r row) bool {
				serial, kept := serials[chunkIndex(r.ordinal)]
				return !kept || serial >= t.serial
			})
			fn(at, t)
		})
		rest = rest[n:]
	}
	return err
}

// entries returns the entries of the segments that keep accepts, without their targets.
func (m *manifest) entries(read blockReader, keep func(*entry) bool) (map[atoll.Ordinal]entry, error) {
	all := map[atoll.Ordinal]entry{}
	err := m.readTable(read, func(_ partRef, t *tablePart) {
		for i := range t.rows {
			r := &t.rows[i]
			r.Targets = nil
			if keep(&r.entry) {
				all[r.ordinal] = r.entry
			} else {
				delete(all, r.ordinal)
			}
		}
	})
	return all, err
}

func anyEntry(*entry) bool { return true }

// readParts calls fn for each part, one at a time and in any order. Parts that lie close together share a read.
func readParts(id atoll.MediumID, list []partRef, read blockReader, fn func(partRef, *tablePart)) error {
	list = slices.SortedFunc(slices.Values(list), func(a, b partRef) int {
		return cmp.Or(cmp.Compare(a.Ref.Ordinal, b.Ref.Ordinal), cmp.Compare(a.Ref.Block, b.Ref.Block))
	})
	var mu sync.Mutex
	g, failed := errgroup.WithContext(context.Background())
	g.SetLimit(spanReads)
	for len(list) > 0 && failed.Err() == nil {
		span, parts := nearbyParts(list)
		list = list[len(parts):]
		g.Go(func() error {
			fromSpan := read
			if len(parts) > 1 {
				fromSpan = read.within(span)
			}
			for _, at := range parts {
				t, err := at.read(id, fromSpan)
				if err != nil {
					return err
				}
				mu.Lock()
				fn(at, t)
				mu.Unlock()
			}
			return nil
		})
	}
	return g.Wait()
}

// nearbyParts returns the first parts of a sorted list that can share a read, and the blocks of that read.
func nearbyParts(list []partRef) (span Ref, parts []partRef) {
	span, n := list[0].Ref, 1
	for ; n < len(list); n++ {
		r := list[n].Ref
		gap := int64(r.Block) - int64(span.Block) - int64(span.Blocks)
		blocks := int64(span.Blocks) + gap + int64(r.Blocks)
		near := r.Ordinal == span.Ordinal && gap >= 0 && gap <= spanGap
		if !near || blocks > atoll.MaxBatchBlocks {
			break
		}
		span.Blocks = atoll.BlockNo(blocks)
	}
	return span, list[:n]
}

// within reads a span, and returns a reader of the records in it. If the span fails, they are read
// one by one, since the damage may lie between them.
func (read blockReader) within(span Ref) blockReader {
	p, err := read(span)
	if err != nil {
		return read
	}
	return func(r Ref) ([]byte, error) { return p[(r.Block - span.Block).Bytes():][:r.Blocks.Bytes()], nil }
}
