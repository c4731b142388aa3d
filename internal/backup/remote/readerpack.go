package remote

import (
	"context"
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

type frameKey struct {
	generation string
	number     int
}

// readExtent fills dst from any generation of a pack that has the pages. It starts with the one
// that worked last, and follows a prune that replaces it.
func (r *Reader) readExtent(ctx context.Context, e extent, dst []byte) error {
	m, id := r.from.id.medium, e.pack.packID
	name, err := cached(ctx, r.cache, id, func() (string, int, error) { return m.packName(id), 0, nil })
	var problem error
	tries := map[string]int{}
	for err == nil && name != "" {
		if err = r.readGeneration(ctx, name, e, dst); err == nil && problem != nil {
			r.cache.put(id, name, 0)
		}
		if !isDamage(err) {
			return err
		}
		if problem == nil || errors.Is(err, atoll.ErrCorrupt) {
			problem = err
		}
		tries[name]++
		name, err = (&packReader{remote: r.remote, medium: m}).nextGeneration(ctx, id, tries)
	}
	if err != nil {
		return err
	}
	return asDamage(problem, m.packDamage(id))
}

func (r *Reader) readGeneration(ctx context.Context, name string, e extent, dst []byte) error {
	p, err := cached(ctx, r.cache, name, func() (*openPack, int, error) {
		p, err := r.remote.openPack(ctx, r.from.id.medium, e.pack.packID, name)
		if err != nil {
			return nil, 0, err
		}
		return p, cap(p.extents) * extentBytes, nil
	})
	if err != nil {
		return err
	}
	position, found := p.positionOf(e)
	if !found {
		return fmt.Errorf("read %s: pages are missing: %w", name, atoll.ErrCorrupt)
	}
	for len(dst) > 0 {
		pages, err := r.frame(ctx, p, position/framePages)
		if err != nil {
			return err
		}
		n := copy(dst, pages[position%framePages*PageSize:])
		dst, position = dst[n:], position+n/PageSize
	}
	return nil
}

// positionOf returns how many pages of a generation precede an extent, if it has all of the extent.
func (p *openPack) positionOf(want extent) (position int, found bool) {
	for _, e := range p.extents {
		if e.hole() {
			continue
		}
		if e.page <= want.page && want.end() <= e.end() {
			return position + int(want.page-e.page), e.slot+want.page-e.page == want.slot
		}
		position += int(e.count)
	}
	return 0, false
}

// frame returns the checked and decoded pages of a frame.
func (r *Reader) frame(ctx context.Context, p *openPack, number int) ([]byte, error) {
	return cached(ctx, r.cache, frameKey{p.name, number}, func() ([]byte, int, error) {
		stored := make([]byte, p.frames[number].length)
		n, _, err := r.remote.store.Get(ctx, p.name, int64(p.start+p.frames[number].offset), stored)
		if err != nil {
			return nil, 0, err
		}
		pages, err := (&packReader{remote: r.remote}).decode(p, number, stored[:n])
		if err != nil {
			return nil, 0, fmt.Errorf("read %s: frame %d: %v: %w", p.name, number, err, atoll.ErrCorrupt)
		}
		return pages, cap(pages), nil
	})
}
