package fs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/atollstore/atoll/internal/base/host"
)

// seg is a run of pages of a file that are not in the volume yet. What lies
// beyond the file's end in its last page may be anything.
type seg struct {
	page, pages int64
	fresh       int64 // pages that have no place in the volume
	buf         *host.Buffer
	taken       bool // being written
	flying      bool // and not changed since: the buffer must not
}

// segPages is the most that a seg has; it lies within a region.
const segPages = 256

func (s *seg) end() int64 { return s.page + s.pages }

// from returns the seg's memory from a byte of the file on.
func (s *seg) from(off int64) []byte {
	return s.buf.Bytes()[off-s.page*pageSize : s.pages*pageSize]
}

// own makes the memory of a seg one that may change.
func (s *seg) own() {
	if !s.flying {
		return
	}
	b := host.Alloc(s.buf.Cap())
	b.SetLen(int(s.pages * pageSize))
	copy(b.Bytes(), s.buf.Bytes())
	s.buf.Release()
	s.buf = b
	s.flying = false
}

// seg returns the index of the first seg that ends after page.
func (in *inode) seg(page int64) int {
	if n := len(in.segs); n > 0 && in.segs[n-1].end() <= page {
		return n // appending
	}
	return sort.Search(len(in.segs), func(i int) bool { return in.segs[i].end() > page })
}

// covers reports whether a page is in memory.
func (in *inode) covers(page int64) bool {
	i := in.seg(page)
	return i < len(in.segs) && in.segs[i].page <= page
}

// readAt fills p from off and returns how many bytes the file has there. It may
// use the rest of p up to the next page. quiet leaves no trace.
func (f *FS) readAt(ctx context.Context, in *inode, p []byte, off int64, quiet bool) (int, error) {
	epoch := f.epochs.enter()
	defer f.epochs.exit(epoch)
	type part struct {
		p  []byte
		at int64
	}
	var few [8]part
	parts := few[:0]
	in.mu.Lock()
	n := int(min(int64(len(p)), in.size-off))
	if err := f.index.confirm(nil); n <= 0 || err != nil {
		in.mu.Unlock()
		return 0, err
	}
	if !quiet {
		f.accessed(in)
	}
	whole := min(len(p), (n+pageSize-1)/pageSize*pageSize)
	for q := p[:whole]; len(q) > 0; {
		page := off / pageSize
		i := in.seg(page)
		if i < len(in.segs) && in.segs[i].page <= page {
			k := copy(q, in.segs[i].from(off))
			q, off = q[k:], off+int64(k)
			continue
		}
		if in.inline != nil {
			k := min(len(q), pageSize-int(off%pageSize))
			clear(q[:k])
			if off < int64(len(in.inline)) {
				copy(q[:k], in.inline[off:])
			}
			q, off = q[k:], off+int64(k)
			continue
		}
		most := (off%pageSize + int64(len(q)) + pageSize - 1) / pageSize
		if i < len(in.segs) {
			most = min(most, in.segs[i].page-page)
		}
		at, pages, err := f.where(in, page, most)
		if err != nil {
			in.mu.Unlock()
			return 0, err
		}
		mem, pages := in.piggybacked.find(at, pages)
		k := int(min(int64(len(q)), pages*pageSize-off%pageSize))
		if at < 0 {
			clear(q[:k])
		} else if mem != nil {
			copy(q[:k], mem[off%pageSize:])
		} else {
			parts = append(parts, part{q[:k], at*pageSize + off%pageSize})
		}
		q, off = q[k:], off+int64(k)
	}
	in.mu.Unlock()
	for _, a := range parts {
		if err := f.vol.Read(ctx, a.p, a.at); err != nil {
			return 0, readError(err)
		}
	}
	return n, nil
}

// accessed sets the time of the last access, if it tells something: when it is not
// after the last change, or a day old. Without free space it does not, so reading needs none.
func (f *FS) accessed(in *inode) {
	r := &in.rec
	if f.opts.ReadOnly || in.gone() {
		return
	}
	if now := time.Now().UnixNano(); r.atime <= r.mtime || r.atime <= r.ctime || now-r.atime > int64(24*time.Hour) {
		if !f.vol.HasSpace(recordSize) {
			return
		}
		r.atime = now
		in.attrs = true
		f.dirty.add(in)
	}
}

// where tells where a page lies and for how many, at most n, that goes on; at is
// -1 in a hole. It does not look beyond the page's region. in is locked.
func (f *FS) where(in *inode, page, n int64) (at, pages int64, err error) {
	no := page / regionPages
	if in.rec.pages == 0 {
		return -1, min(n, (no+1)*regionPages-page), nil
	}
	r, err := f.region(in, no)
	if err != nil {
		return 0, 0, err
	}
	at, pages = r.run(page, min(n, (no+1)*regionPages-page))
	return at, pages, nil
}

// holes counts the pages of [page, page+n), in one region, that have no place.
func (f *FS) holes(in *inode, page, n int64) (fresh int64, err error) {
	for end := page + n; page < end; {
		at, n, err := f.where(in, page, end-page)
		if err != nil {
			return 0, err
		}
		if at < 0 {
			fresh += n
		}
		page += n
	}
	return fresh, nil
}

// loadPage fills b, a page, with what the file has there, and zeros beyond its
// end. in is locked, and the page is not in memory.
func (f *FS) loadPage(ctx context.Context, in *inode, page int64, b []byte) error {
	left := in.size - page*pageSize
	if left <= 0 {
		clear(b)
		return nil
	}
	if in.inline != nil {
		clear(b)
		if page == 0 {
			copy(b, in.inline)
		}
		return nil
	}
	at, _, err := f.where(in, page, 1)
	if err != nil {
		return err
	}
	if at < 0 {
		clear(b)
		return nil
	}
	if mem, _ := in.piggybacked.find(at, 1); mem != nil {
		copy(b, mem)
	} else if err := f.vol.Read(ctx, b, at*pageSize); err != nil {
		return readError(err)
	}
	if left < pageSize {
		clear(b[left:])
	}
	return nil
}

// writeAt puts p into memory at off and returns how much of it, which is less only with an
// error. in is locked.
func (f *FS) writeAt(ctx context.Context, in *inode, p []byte, off int64) (int, error) {
	if err := f.extend(ctx, in, off, off+int64(len(p))); err != nil {
		return 0, err
	}
	begun := off
	defer func() {
		if off > begun {
			in.size = max(in.size, off)
			in.touch(true, true)
			f.restamp(in)
			f.dirty.add(in)
		}
	}()
	for len(p) > 0 {
		page, skip := off/pageSize, off%pageSize
		i := in.seg(page)
		var s *seg
		if i < len(in.segs) && in.segs[i].page <= page {
			s = in.segs[i]
			s.own()
		} else {
			want := (skip + int64(len(p)) + pageSize - 1) / pageSize
			if i < len(in.segs) {
				want = min(want, in.segs[i].page-page)
			}
			var err error
			if s, err = f.addPages(ctx, in, i, page, want, skip != 0, off+int64(len(p))); err != nil {
				return int(off - begun), err
			}
		}
		n := copy(s.from(off), p)
		p, off = p[n:], off+int64(n)
	}
	return int(off - begun), nil
}

// addPages brings up to want pages from page on into memory, which are not there,
// before in.segs[i]. They are to be overwritten up to byte end of the file, but
// for the beginning of the first when head is set; what stays is loaded.
func (f *FS) addPages(ctx context.Context, in *inode, i int, page, want int64, head bool, end int64) (*seg, error) {
	want = min(want, segPages, (page/regionPages+1)*regionPages-page)
	fresh, err := f.holes(in, page, want)
	if err == nil && fresh > 0 {
		if refusal := cmp.Or(f.purse.pay(fresh*pageSize), in.full); !in.prepaid {
			err = refusal
		}
	}
	if err != nil {
		return nil, err
	}
	var s *seg
	if i > 0 {
		if last := in.segs[i-1]; last.end() == page && !last.flying && last.pages+want <= segPages && page%regionPages != 0 {
			s = last
		}
	}
	grown := s != nil
	var buf *host.Buffer
	if grown && s.buf.Cap() >= int((s.pages+want)*pageSize) {
		buf = s.buf
	} else if grown {
		buf = host.Alloc(int((s.pages + want) * pageSize))
	} else {
		buf = host.Alloc(int(want * pageSize))
		s = &seg{page: page}
	}
	mem := buf.Bytes()
	if grown {
		buf.SetLen(int((s.pages + want) * pageSize))
		mem = buf.Bytes()[s.pages*pageSize:]
	}
	if head {
		err = f.loadPage(ctx, in, page, mem[:pageSize])
	}
	if last := page + want - 1; err == nil && end < (last+1)*pageSize && !(head && last == page) {
		err = f.loadPage(ctx, in, last, mem[(want-1)*pageSize:])
	}
	if err != nil {
		if buf != s.buf {
			buf.Release()
		}
		return nil, err
	}
	if buf != s.buf {
		f.dirty.bytes.Add(int64(buf.Cap()))
		if s.buf != nil {
			copy(buf.Bytes(), s.buf.Bytes()[:s.pages*pageSize])
			f.dirty.bytes.Add(-int64(s.buf.Cap()))
			s.buf.Release()
		}
		s.buf = buf
	}
	s.pages += want
	s.fresh += fresh
	if !grown {
		in.segs = slices.Insert(in.segs, i, s)
	}
	return s, nil
}

// extend prepares a file for a write from off to end, or for getting that long: what
// is behind its present end in the last page becomes zeros, and inline bytes go
// where pages are.
func (f *FS) extend(ctx context.Context, in *inode, off, end int64) error {
	if in.inline != nil && !in.covers(0) {
		if _, err := f.addPages(ctx, in, 0, 0, 1, true, 0); err != nil {
			return err
		}
	}
	tail := in.size % pageSize
	if tail == 0 || end <= in.size {
		return nil
	}
	page := in.size / pageSize
	if i := in.seg(page); i < len(in.segs) && in.segs[i].page <= page {
		in.segs[i].own()
		clear(in.segs[i].from(in.size)[:pageSize-tail])
		return nil
	} else if off/pageSize > page { // else it is loaded with zeros
		at, _, err := f.where(in, page, 1)
		if err != nil || at < 0 {
			return err
		}
		_, err = f.addPages(ctx, in, i, page, 1, true, 0)
		return err
	}
	return nil
}

// resize makes a file longer or shorter. The caller holds the token and the lock.
func (f *FS) resize(ctx context.Context, in *inode, size int64) error {
	if size != in.size {
		f.restamp(in)
	}
	if size >= in.size {
		if size == in.size {
			return nil
		}
		if err := f.extend(ctx, in, MaxFileSize+pageSize, size); err != nil {
			return err
		}
		in.size = size
		f.dirty.add(in)
		return nil
	}
	b := f.index.batch()
	from := (size + pageSize - 1) / pageSize
	b.note(f.cut(in, from, MaxFileSize/pageSize-from, b))
	in.size = size
	in.rec.size = min(in.rec.size, size)
	if int64(len(in.inline)) > size {
		in.inline = in.inline[:size:size]
		if size == 0 {
			in.inline = nil
		}
	}
	in.put(b)
	return b.commit()
}

// cut makes pages holes, in memory and in the index. The caller holds the token,
// so none of them is being written, and the lock.
func (f *FS) cut(in *inode, page, n int64, b *batch) error {
	end := page + n
	if page == 0 {
		b.deleted += int64(len(in.inline))
		in.inline = nil
	}
	var keep []*seg
	for i := in.seg(page); i < len(in.segs) && in.segs[i].page < end; {
		s := in.segs[i]
		in.segs = append(in.segs[:i], in.segs[i+1:]...)
		for _, part := range [2][2]int64{{s.page, min(page, s.end())}, {max(end, s.page), s.end()}} {
			if part[0] >= part[1] {
				continue
			}
			t := &seg{page: part[0], pages: part[1] - part[0], buf: host.Alloc(int((part[1] - part[0]) * pageSize))}
			copy(t.buf.Bytes(), s.from(part[0]*pageSize))
			f.dirty.bytes.Add(int64(t.buf.Cap()))
			keep = append(keep, t)
		}
		f.dirty.bytes.Add(-int64(s.buf.Cap()))
		s.buf.Release()
	}
	if err := f.cutExtents(in, page, n, b); err != nil {
		return err
	}
	for _, t := range keep {
		var err error
		if t.fresh, err = f.holes(in, t.page, t.pages); err != nil {
			return err
		}
		i := in.seg(t.page)
		in.segs = slices.Insert(in.segs, i, t)
	}
	return nil
}

// cutExtents takes the places of pages away and frees them with the batch.
func (f *FS) cutExtents(in *inode, page, n int64, b *batch) error {
	if in.rec.pages == 0 {
		return nil
	}
	var bad error
	free := func(at, n int64) {
		in.rec.pages -= n
		bad = errors.Join(bad, f.letGo(b, in, run{at, n}))
	}
	end := page + n
	last := (end - 1) / regionPages
	for no := page / regionPages; no <= last && in.rec.pages > 0; no++ {
		if in.regions[no] == nil {
			next, err := f.nextRegion(in, no)
			if err != nil {
				return err
			}
			if next > last {
				break
			}
			no = next
		}
		r, err := f.region(in, no)
		if err != nil {
			return err
		}
		from := max(page, no*regionPages)
		r.cut(from, min(end, (no+1)*regionPages)-from, free)
	}
	return bad
}

// nextRegion returns the first region from no on that has extents; a large number
// if there is none.
func (f *FS) nextRegion(in *inode, no int64) (int64, error) {
	next := int64(MaxFileSize)
	for k, r := range in.regions {
		if k >= no && len(r.ext) > 0 {
			next = min(next, k)
		}
	}
	from, to := key2(keyExtents, in.ino, uint64(no)), key1(keyExtents, in.ino+1)
	err := f.index.scan(from.two(), to.one(), func(k, _ []byte) (bool, error) {
		next = min(next, int64(beUint64(k[9:])))
		return false, nil
	})
	return next, err
}

// token waits until no data of an inode are being written, and keeps that so.
func (in *inode) token(ctx context.Context) error {
	select {
	case in.flushing <- struct{}{}:
		return nil
	default:
	}
	select {
	case in.flushing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
