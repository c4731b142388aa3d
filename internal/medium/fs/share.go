package fs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// Files share the pages of copies. How many users pages have is in the index when they
// are several; a file that shares has a flag, and only its pages are looked up. What it
// writes to a shared page goes elsewhere.

// shared is pages that several extents have.
type shared struct {
	run
	users int64
}

// sharedIn returns the shared runs that overlap a run.
func (ix *index) sharedIn(from pebble.Reader, r run) (list []shared, err error) {
	it, err := from.NewIter(&pebble.IterOptions{LowerBound: []byte{keyShared}, UpperBound: []byte{keyShared + 1}})
	if err != nil {
		return nil, readError(err)
	}
	k := key1(keyShared, uint64(r.at)+1)
	ok := it.SeekLT(k.one()) // it may begin before
	if !ok && it.Error() == nil {
		ok = it.First()
	}
	for ; ok && err == nil; ok = it.Next() {
		var s shared
		s, err = decodeShared(it.Key(), it.Value())
		if s.at >= r.end() {
			break
		}
		if s.end() > r.at {
			list = append(list, s)
		}
	}
	return list, cmp.Or(ix.closeIter(it), err)
}

func decodeShared(k, v []byte) (s shared, err error) {
	if len(k) != 9 || len(v) != 16 {
		return s, atoll.ErrCorrupt
	}
	s.at = int64(beUint64(k[1:]))
	if s.n, err = decodeCount(v[:8]); err == nil {
		s.users, err = decodeCount(v[8:])
	}
	return s, err
}

// alone tells for how many pages, at most n, a page of the volume has one user; at is -1
// if it has more, for as many.
func (f *FS) alone(at, n int64) (int64, int64, error) {
	list, err := f.index.sharedIn(f.index.DB, run{at, n})
	switch {
	case err != nil || len(list) == 0:
		return at, n, err
	case list[0].at > at:
		return at, list[0].at - at, nil
	}
	return -1, min(n, list[0].end()-at), nil
}

// users changes by one how many users pages have, and calls free with those that have
// none any more.
func (b *batch) users(r run, by int64, free func(run)) error {
	if b.counts == nil { // one batch at a time changes them
		b.ix.counts.Lock()
		b.counts = b.ix.NewIndexedBatch()
	}
	list, err := b.ix.sharedIn(b.counts, r)
	if err != nil {
		return err
	}
	var out []shared
	add := func(at, end, users int64) {
		if at >= end || users < 2 {
			return
		}
		if n := len(out); n > 0 && out[n-1].end() == at && out[n-1].users == users {
			out[n-1].n += end - at
			return
		}
		out = append(out, shared{run{at, end - at}, users})
	}
	at := r.at
	step := func(end, users int64) { // so many had the pages up to end
		if at >= end {
			return
		}
		if users+by == 0 {
			free(run{at, end - at})
		}
		add(at, end, users+by)
		at = end
	}
	for _, s := range list {
		k := key1(keyShared, uint64(s.at))
		b.note(b.counts.Delete(k.one(), nil))
		add(s.at, min(r.at, s.end()), s.users)
		step(s.at, 1)
		step(min(s.end(), r.end()), s.users)
		add(r.end(), s.end(), s.users)
	}
	step(r.end(), 1)
	for _, s := range out {
		k := key1(keyShared, uint64(s.at))
		b.note(b.counts.Set(k.one(), append(count(s.n), count(s.users)...), nil))
	}
	return nil
}

// letGo takes pages of the volume from a locked inode; they are free if nobody else has
// them.
func (f *FS) letGo(b *batch, in *inode, r run) error {
	if in.rec.flags&flagShared == 0 {
		f.room.free(b, r)
		return nil
	}
	return b.users(r, -1, func(r run) { f.room.free(b, r) })
}

const (
	// referPages is from how many whole pages on a copy shares them.
	referPages = 16
	// referPieces is how many extents are copied at one moment.
	referPieces = 4096
)

// Copy copies n bytes from one file to another, or within one if the ranges do not
// overlap, and returns how many there were to copy. Whole pages are shared and not
// copied, if the ranges lie alike in theirs.
func (c *Client) Copy(ctx context.Context, from uint64, off int64, to uint64, dst, n int64) (int64, error) {
	defer c.f.did(opCopy, time.Now())
	if off < 0 || dst < 0 || n < 0 || from == to && off < dst+n && dst < off+n {
		return 0, ErrInvalid
	}
	if dst > MaxFileSize-n {
		return 0, ErrTooBig
	}
	if err := c.awaitWrites(from); err != nil {
		return 0, err
	}
	a, err := c.attr(from)
	if err != nil {
		return 0, err
	}
	if a.Mode&typeMask == modeReg { // a copy within a file may make it longer
		n = max(min(n, a.Size-off), 0)
	}
	if err := c.noteCopy(from, to); err != nil {
		return 0, err
	}
	buf := host.Alloc(1 << 20)
	defer buf.Release()
	done := int64(0)
	for done < n {
		most := n - done // to be copied byte by byte
		if (off-dst)%pageSize == 0 {
			if head := -(off + done) & (pageSize - 1); head > 0 {
				most = min(most, head)
			} else if k, err := c.refer(ctx, from, off+done, to, dst+done, n-done); k > 0 || err != nil {
				if done += k; err != nil {
					return done, err
				}
				continue
			}
		}
		k, err := c.Read(ctx, from, buf.Bytes()[:min(most, int64(buf.Cap()))], off+done)
		if err != nil || k == 0 {
			return done, err
		}
		if err := c.Write(ctx, to, buf.Bytes()[:k], dst+done, false); err != nil {
			return done, err
		}
		done += int64(k)
	}
	return done, nil
}

// refer is Copy for whole pages that are in the volume, or become so; off and dst begin
// one. It returns 0 if that is not worth it.
func (c *Client) refer(ctx context.Context, from uint64, off int64, to uint64, dst, n int64) (int64, error) {
	defer c.settle()
	if n < referPages*pageSize {
		return 0, nil
	}
	f := c.f
	if err := f.admit(ctx, 2*pageSize); err != nil { // for its extents
		return 0, err
	}
	a, err := c.regular(from, to)
	if err != nil {
		return 0, err
	}
	defer c.end()
	defer f.put(a)
	b, err := f.get(to)
	if err != nil {
		return 0, err
	}
	defer f.put(b)
	if !b.isReg() {
		return 0, notRegular(b)
	}
	if err := f.affordIn(ctx, b, n); err != nil {
		return 0, err
	}
	// Nothing of either may be on its way: it would be written where it lies now.
	both := slices.CompactFunc(slices.SortedFunc(slices.Values([]*inode{a, b}), func(a, b *inode) int { return cmp.Compare(a.ino, b.ino) }),
		func(a, b *inode) bool { return a == b })
	for _, in := range both {
		if err := in.token(ctx); err != nil {
			return 0, err
		}
		defer func() { <-in.flushing }()
	}
	if err := f.writeOut(ctx, []*inode{a}); err != nil {
		return 0, err
	}
	lock2(a, b)
	defer unlock2(a, b)
	if a.dead || b.dead {
		return 0, ErrStale
	}
	if err := f.forbidIf(b, dst == b.size); err != nil {
		return 0, err
	}
	n = min(n, a.rec.size-off) // what came since is not in the volume
	if a.inline != nil || b.inline != nil && dst > 0 || n < referPages*pageSize {
		return 0, nil
	}
	pages := n / pageSize
	if off+n == a.rec.size && off+n == a.size && dst+n >= b.size { // no bytes of b behind it
		pages = (n + pageSize - 1) / pageSize
	}
	b.noteWriter(c)
	done, err := f.link(ctx, a, off/pageSize, b, dst/pageSize, pages, min(n, pages*pageSize))
	if done > 0 && err == nil {
		c.tell(Change{Ino: to, Data: true, Off: dst, Len: done})
	}
	return done, err
}

// link gives b the pages that a has, up to size bytes, and returns for how many bytes.
// The caller holds tokens and locks of both.
func (f *FS) link(ctx context.Context, a *inode, page int64, b *inode, dst, pages, size int64) (int64, error) {
	var list []extent
	end := page + pages
	at := page
	for at < end && len(list) < referPieces {
		to := dst + at - page
		from, n, err := f.where(a, at, min(end-at, regionPages-to%regionPages))
		if err != nil {
			return 0, err
		}
		if from >= 0 {
			list = append(list, extent{to, n, from})
		}
		at += n
	}
	if at < end {
		end, size = at, (at-page)*pageSize
	}
	if err := f.extend(ctx, b, dst*pageSize, dst*pageSize+size); err != nil {
		return 0, err
	}
	batch := f.index.batch()
	err := f.cut(b, dst, end-page, batch)
	for _, e := range list {
		var r *region
		if err == nil {
			r, err = f.region(b, e.page/regionPages)
		}
		if err == nil {
			err = batch.users(run{e.at, e.n}, 1, nil)
		}
		if err != nil {
			break
		}
		r.add(e.page, e.n, e.at)
		b.rec.pages += e.n
	}
	a.rec.flags |= flagShared
	b.rec.flags |= flagShared
	b.size = max(b.size, dst*pageSize+size)
	b.rec.size = max(b.rec.size, dst*pageSize+size)
	b.touch(true, true)
	f.restamp(b)
	if len(b.segs) > 0 {
		f.dirty.add(b)
	}
	b.put(batch)
	if a != b {
		a.put(batch)
	}
	batch.note(err)
	return size, batch.commit()
}
