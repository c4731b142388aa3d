package medium

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/catalog"
)

// line is where a clone came from: its ancestors, whose segments it reads
// without owning them. Its durable pin keeps what it reads in place; compaction
// by their owners may move it.
type line struct {
	base atoll.Ordinal // first own ordinal
	list []catalog.Ancestor
	from []*foreign

	placed atomic.Pointer[inheritedPlacement]
}

// newLine returns the line of a medium, nil if it is no clone.
func newLine(opts Options, rec catalog.Medium) *line {
	if rec.Parent == nil || len(rec.Ancestors) == 0 {
		return nil
	}
	l := &line{base: rec.Base(), list: rec.Ancestors}
	for _, a := range rec.Ancestors {
		l.from = append(l.from, newForeign(opts, a.Medium))
	}
	return l
}

// find returns the ancestor that an ordinal belongs to, or -1.
func (l *line) find(o atoll.Ordinal) int {
	if l != nil && o > 0 {
		for i := range l.list {
			if o < l.list[i].Base {
				return i
			}
		}
	}
	return -1
}

func (l *line) owner(o atoll.Ordinal) (atoll.MediumID, bool) {
	if i := l.find(o); i >= 0 {
		return l.list[i].Medium, true
	}
	return 0, false
}

func (l *line) read(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo, dst []byte, sums []uint32) error {
	i := l.find(o)
	if i < 0 {
		return fmt.Errorf("read segment %d: it belongs to no ancestor: %w", o, atoll.ErrNotExist)
	}
	return l.from[i].read(ctx, o, block, dst, sums)
}

// root returns the kind's root of a version of the parent.
func (l *line) root(ctx context.Context, version uint64) ([]byte, error) {
	if l == nil {
		return nil, fmt.Errorf("read root of version %d of the parent: no ancestors: %w", version, atoll.ErrCorrupt)
	}
	return l.from[len(l.from)-1].root(ctx, version)
}

// foreign reads the log of a medium that another process may own. What it knows
// is as of one manifest; when a read fails as if the bytes were gone it looks
// whether there is a newer one, and tries again.
type foreign struct {
	opts Options
	id   atoll.MediumID
	now  atomic.Pointer[known]
	key  atomic.Pointer[crypt.MediumKey] // nil until it is needed
	sem  chan struct{}                   // room for one: whoever loads

	readTimeout time.Duration // If set, it bounds the read of each record.
}

// known is a medium as one manifest and the head with it describe it. It does
// not change.
type known struct {
	rev  int64 // of the head
	ref  Ref   // of the manifest
	man  *manifest
	late map[atoll.Ordinal]entry // what the head says beyond that

	tentative []atoll.SegmentID // The head has these as unsealed and tentative.
}

func newForeign(opts Options, id atoll.MediumID) *foreign {
	return &foreign{opts: opts.withDefaults(), id: id, sem: make(chan struct{}, 1)}
}

// maxLoads bounds how often one call starts anew because the owner was faster.
const maxLoads = 16

// current returns what is known, loading it at the first call.
func (f *foreign) current(ctx context.Context) (*known, error) {
	if k := f.now.Load(); k != nil {
		return k, nil
	}
	return f.reload(ctx, nil)
}

// reload replaces what is known if it still is old. It returns old itself when
// there is nothing newer.
func (f *foreign) reload(ctx context.Context, old *known) (*known, error) {
	if err := acquire(ctx, f.sem); err != nil {
		return nil, fmt.Errorf("load medium %v: %w", f.id, err)
	}
	defer func() { <-f.sem }()
	if k := f.now.Load(); k != old {
		return k, nil
	}
	rev := int64(0)
	if old != nil {
		rev = old.rev
	}
	var last error
	for range maxLoads {
		h, err := f.opts.Catalog.Head(ctx, f.id)
		if err != nil {
			return nil, fmt.Errorf("load medium %v: %w", f.id, err)
		}
		if h.Rev == rev { // nothing newer than what just failed
			if last != nil {
				return nil, fmt.Errorf("load medium %v: %w", f.id, last)
			}
			return old, nil
		}
		rev = h.Rev
		k, err := f.load(ctx, h)
		if err == nil {
			f.now.Store(k)
			return k, nil
		}
		if last = err; !moved(err) {
			break
		}
	}
	return nil, fmt.Errorf("load medium %v: %w", f.id, last)
}

// attempt calls fn with what is known, and with each newer manifest while fn fails as if something had moved.
func (f *foreign) attempt(ctx context.Context, fn func(*known) error) error {
	k, err := f.current(ctx)
	for err == nil {
		bad := fn(k)
		if bad == nil || !moved(bad) {
			return bad
		}
		var newer *known
		if newer, err = f.reload(ctx, k); newer == k {
			return bad
		}
		k = newer
	}
	return err
}

func (f *foreign) blocks(ctx context.Context) blockReader {
	return func(r Ref) ([]byte, error) {
		if f.readTimeout == 0 {
			return readBlocks(ctx, f.opts.Nodes, f.id, r)
		}
		ctx, cancel := context.WithTimeout(ctx, f.readTimeout)
		defer cancel()
		return readBlocks(ctx, f.opts.Nodes, f.id, r)
	}
}

func (f *foreign) fetch(ctx context.Context) func(Ref) ([]byte, error) {
	return func(r Ref) ([]byte, error) {
		p, err := f.blocks(ctx)(r)
		if err != nil {
			return nil, err
		}
		return p, r.verify(p)
	}
}

// load reads the manifest that a head points at, without its table.
func (f *foreign) load(ctx context.Context, h catalog.Head) (*known, error) {
	k := &known{rev: h.Rev, man: &manifest{Medium: f.id}, late: map[atoll.Ordinal]entry{}}
	if h.Manifest != nil {
		var err error
		k.ref = fromBlockRef(h.Manifest)
		k.man, err = cached(f.opts.Cache, f.id, k.ref, func() (*manifest, error) { return loadRoot(f.id, k.ref, f.fetch(ctx)) })
		if err != nil {
			return nil, err
		}
	}
	for _, s := range h.Sealed {
		k.late[s.Seg.Ordinal] = entry{State: stateLive, Copyset: s.Seg.Copyset, Length: s.Length, Unverified: s.Unverified, Salt: s.Salt}
	}
	for _, u := range h.Unsealed {
		k.late[u.Seg.Ordinal] = entry{State: stateOpen, Copyset: u.Seg.Copyset, Salt: u.Salt}
		if u.Tentative {
			k.tentative = append(k.tentative, u.Seg)
		}
	}
	return k, nil
}

// read fills dst from a segment, wherever its blocks are by now, and sums, if not
// nil, with their checksums.
func (f *foreign) read(ctx context.Context, o atoll.Ordinal, block atoll.BlockNo, dst []byte, sums []uint32) error {
	var e entry
	err := f.attempt(ctx, func(k *known) (err error) {
		if e, err = f.entry(ctx, k, o); err != nil {
			return err
		}
		return f.readAs(ctx, k, o, e, block, dst, sums)
	})
	if err == nil && e.Salt != 0 {
		return f.decrypt(ctx, e.Salt, o, block, dst, sums)
	}
	return err
}

// readAs reads where k says that the blocks are.
func (f *foreign) readAs(ctx context.Context, k *known, o atoll.Ordinal, e entry, block atoll.BlockNo, dst []byte, sums []uint32) error {
	if e.State != stateOpen && e.State != stateLive && e.State != stateVirtual {
		return fmt.Errorf("read segment %d of medium %v: %w", o, f.id, atoll.ErrNotExist)
	}
	if e.Remap.IsZero() {
		return f.opts.Nodes.ReadSums(ctx, atoll.SegmentID{Medium: f.id, Ordinal: o, Copyset: e.Copyset}, block, dst, sums)
	}
	r, err := f.remap(ctx, o, e.Remap)
	if err != nil {
		return err
	}
	for len(dst) > 0 {
		to, at, run, ok := r.find(block)
		n := min(len(dst), int(run)*atoll.BlockSize)
		if !ok {
			return fmt.Errorf("read block %d of compacted segment %d of medium %v: %w", block, o, f.id, atoll.ErrNotExist)
		}
		holder, err := f.entry(ctx, k, to)
		if err != nil {
			return err
		}
		from, err := f.bodyOf(ctx, to, &holder)
		w := wanted{at: at, first: origin{block: block}, dst: dst[:n], sums: firstSums(&sums, n)}
		if err == nil && from.compressed != nil && e.Salt != 0 {
			w.first.cipher, err = f.cipher(ctx, e.Salt, o)
		}
		if err != nil {
			return err
		}
		if err := from.readMoved(ctx, f.opts.Nodes, w); err != nil {
			return err
		}
		dst, block = dst[n:], block+atoll.BlockNo(n/atoll.BlockSize)
	}
	return nil
}

// firstSums takes the checksums of n bytes off a list, if there is one.
func firstSums(sums *[]uint32, n int) []uint32 {
	if *sums == nil {
		return nil
	}
	some := (*sums)[:n/atoll.BlockSize]
	*sums = (*sums)[len(some):]
	return some
}

// remap returns where the blocks of a compacted segment went.
func (f *foreign) remap(ctx context.Context, o atoll.Ordinal, ref Ref) (*remap, error) {
	return cached(f.opts.Cache, f.id, ref, func() (*remap, error) { return readRemap(f.id, o, ref, f.fetch(ctx)) })
}

// root reads the kind's root of a version.
func (f *foreign) root(ctx context.Context, number uint64) (p []byte, err error) {
	err = f.attempt(ctx, func(k *known) (err error) {
		s := k.man.state()
		v := s.Find(number)
		if v == nil {
			return fmt.Errorf("read root of version %d of medium %v: %w", number, f.id, atoll.ErrNotExist)
		}
		if _, err := f.entry(ctx, k, v.At.Ordinal()); err != nil { // A version is of no use without the table.
			return err
		}
		p, err = readVersionRoot(ctx, f.opts.Nodes, f.id, v)
		return err
	})
	return p, err
}
