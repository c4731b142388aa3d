package volume

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/medium"
)

// compress encodes those of a list that nobody else compacts. Unlike move, it never falls back to replicas, which
// would gain nothing. A damaged segment does not hold up the others.
func (v *Volume) compress(ctx context.Context, m onMedium, list []medium.Victim) (did bool, err error) {
	if v.reclaim.encrypting.Load() > 0 { // Encrypt is about to replace all of it.
		return false, nil
	}
	from, done := v.reclaim.claim(list)
	defer done()
	if len(from) == 0 {
		return false, nil
	}
	return true, v.compressSound(ctx, m, from)
}

func (v *Volume) compressSound(ctx context.Context, m onMedium, from []atoll.Ordinal) error {
	_, err := v.compactWith(ctx, from, func(ctx context.Context, cargo []medium.Cargo) error {
		_, err := m.Encode(ctx, cargo)
		return err
	})
	if !medium.Damaged(err) {
		return err
	}
	if half := len(from) / 2; half > 0 {
		return errors.Join(v.compressSound(ctx, m, from[:half]), v.compressSound(ctx, m, from[half:]))
	}
	if _, stored := m.Length(from[0]); !stored {
		return nil
	}
	m.SkipCompression(from[0])
	return err
}

// moveOrCompress is move for one segment of a volume that compresses. The first Encode may only find that the data
// is not worth it.
func (v *Volume) moveOrCompress(ctx context.Context, c medium.Cargo) error {
	for try := 0; try < 2 && v.encodes(c.Ordinal); try++ {
		n, err := v.store.Encode(ctx, []medium.Cargo{c})
		if errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrNoSpace) {
			break
		}
		if n > 0 || err != nil {
			return err
		}
	}
	return v.store.Move(ctx, c.Ordinal, c.Live)
}

// An estimate reads about estimatePages pages, from estimateLeaves leaves of estimateNodes nodes of the map.
const (
	estimatePages  = 1024
	estimateLeaves = 512
	estimateNodes  = 1024
	estimateReads  = 8
)

// Estimate is what compression would make of a volume's current state, in bytes of one replica.
type Estimate struct {
	Plain, Stored int64
	Sampled       int64 // So much was read.
}

// EstimateCompression compresses a sample of the current state, and stores nothing.
func (v *Volume) EstimateCompression(ctx context.Context) (Estimate, error) {
	if err := v.check("sample", 0, 0, false); err != nil {
		return Estimate{}, err
	}
	m, ok := v.store.(onMedium)
	if !ok {
		return Estimate{}, fmt.Errorf("sample volume %v: it is not a current state: %w", v.id, atoll.ErrUnsupported)
	}
	s := &sampler{v: v, m: m.Medium}
	if err := s.run(ctx); err != nil {
		return Estimate{}, fmt.Errorf("sample volume %v: %w", v.id, notEra(err))
	}
	e := Estimate{Plain: v.mappedPages() * atoll.BlockSize, Sampled: s.sampled}
	e.Stored = e.Plain
	if s.stored < s.plain && float64(s.plain-s.stored) >= medium.MinSaving*float64(s.own) {
		e.Stored = int64(float64(e.Plain) * float64(s.stored) / float64(s.plain))
	}
	return e, nil
}

// sampler weighs the pages that it reads by the number of pages that their leaves map.
type sampler struct {
	v *Volume
	m *medium.Medium

	mu                     sync.Mutex
	plain, stored, sampled int64
	own                    int64 // Compression would look at this part of plain.
}

func (s *sampler) run(ctx context.Context) error {
	if err := s.v.checkpoint(ctx); err != nil { // Until then the map counts overwritten pages twice.
		return err
	}
	leaves, err := s.leaves(ctx)
	if err != nil {
		return err
	}
	picks := medium.SpreadSample(len(leaves), estimateLeaves)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(estimateReads)
	for _, i := range picks {
		group.Go(func() error { return s.leaf(ctx, pageNo(leaves[i])<<leafBits, estimatePages/len(picks)) })
	}
	return group.Wait()
}

// leaves returns the leaves in use of a sample of the map's nodes.
func (s *sampler) leaves(ctx context.Context) (leaves []uint32, err error) {
	pages := s.v.pages
	var nodes []uint32
	pages.mu.Lock()
	for ni, top := range pages.t.top {
		if top.loc != 0 || top.node != nil {
			nodes = append(nodes, uint32(ni))
		}
	}
	pages.mu.Unlock()
	for _, i := range medium.SpreadSample(len(nodes), estimateNodes) {
		err := pages.withNode(ctx, nodes[i], func(nd *node) {
			for k := uint32(0); nd != nil && k < fan; k++ {
				if nd.locs[k] != 0 || nd.kids[k] != nil {
					leaves = append(leaves, nodes[i]<<leafBits+k)
				}
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return leaves, nil
}

// leaf samples up to n pages of the leaf that begins at first.
func (s *sampler) leaf(ctx context.Context, first pageNo, n int) error {
	end := pageNo(s.v.Size() / atoll.BlockSize)
	locs := make([]atoll.Location, min(fan, end-min(first, end)))
	if err := s.v.pages.lookup(ctx, first, locs); err != nil {
		return err
	}
	var mapped []pageNo
	inherited := int64(0) // A clone's setting does not change what its ancestors store.
	for i, loc := range locs {
		if loc != 0 && loc.Ordinal() < s.v.base {
			inherited += atoll.BlockSize
		} else if loc != 0 {
			mapped = append(mapped, first+pageNo(i))
		}
	}
	if uint64(first) < s.v.indexPages() { // A file system's index stays as it is.
		n = 0
	}
	buf := host.Alloc(atoll.BlockSize)
	defer buf.Release()
	picks, size := medium.SpreadSample(len(mapped), n), 0
	for _, i := range picks {
		if err := s.v.Read(ctx, buf.Bytes(), int64(mapped[i])*atoll.BlockSize); err != nil {
			return err
		}
		size += s.m.CompressedSize(buf.Bytes())
	}
	plain := int64(len(mapped)) * atoll.BlockSize
	stored := plain
	if len(picks) > 0 {
		stored = int64(size) * int64(len(mapped)) / int64(len(picks))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(picks) > 0 {
		s.own += plain
	}
	s.plain, s.stored, s.sampled = s.plain+plain+inherited, s.stored+stored+inherited, s.sampled+int64(len(picks))*atoll.BlockSize
	return nil
}
