package fs

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Modes of Allocate.
const (
	KeepSize  = unix.FALLOC_FL_KEEP_SIZE
	PunchHole = unix.FALLOC_FL_PUNCH_HOLE // with KeepSize
	ZeroRange = unix.FALLOC_FL_ZERO_RANGE
)

// Allocate makes a range of a file part of it, or a hole, or zeros. Room is taken
// when data are written, not before; only more than there is at all is refused.
func (c *Client) Allocate(ctx context.Context, ino uint64, mode uint32, off, n int64) error {
	defer c.settle()
	f := c.f
	switch {
	case off < 0 || n <= 0:
		return ErrInvalid
	case off > MaxFileSize-n:
		return ErrTooBig
	case mode != 0 && mode != KeepSize && mode != PunchHole|KeepSize && mode&^KeepSize != ZeroRange:
		return ErrUnsupported
	}
	if mode&PunchHole == 0 {
		if err := f.admit(ctx, 2*pageSize); err != nil { // for the pages at its edges
			return err
		}
	}
	in, err := c.regular(ino, ino)
	if err != nil {
		return err
	}
	defer c.end()
	defer f.put(in)
	if err := in.token(ctx); err != nil {
		return err
	}
	defer func() { <-in.flushing }()
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.dead {
		return ErrStale
	}
	in.noteWriter(c)
	if err := f.forbidIf(in, mode&^KeepSize == 0); err != nil {
		return err
	}
	if mode&PunchHole == 0 && n > f.space().Free+in.rec.pages*pageSize {
		return ErrNoSpace // it could never be filled
	}
	old := in.size
	if mode&(PunchHole|ZeroRange) != 0 {
		if err := f.zero(ctx, in, off, min(n, in.size-off)); err != nil {
			return err
		}
	}
	if mode&KeepSize == 0 && off+n > in.size {
		if err := f.resize(ctx, in, off+n); err != nil {
			return err
		}
	}
	if in.size != old || mode&(PunchHole|ZeroRange) != 0 {
		in.touch(true, true)
		f.dirty.add(in)
	}
	c.tell(Change{Ino: ino, Data: true, Off: off, Len: n})
	return nil
}

// zero makes a range within a file read as zeros: pages that are wholly in it
// become holes. The caller holds the token and the lock.
func (f *FS) zero(ctx context.Context, in *inode, off, n int64) error {
	if n <= 0 {
		return nil
	}
	f.restamp(in)
	end := off + n
	if end == in.size {
		end = (end + pageSize - 1) / pageSize * pageSize
	}
	from, to := (off+pageSize-1)/pageSize, end/pageSize
	if from > to { // within a page
		return f.zeroPart(ctx, in, off, min(end, in.size)-off)
	}
	if err := f.zeroPart(ctx, in, off, min(from*pageSize, in.size)-off); err != nil {
		return err
	}
	if err := f.zeroPart(ctx, in, to*pageSize, end-to*pageSize); err != nil {
		return err
	}
	if from == to {
		return nil
	}
	b := f.index.batch()
	b.note(f.cut(in, from, to-from, b))
	in.put(b)
	return b.commit()
}

// zeroPart writes zeros into one page, unless it is a hole.
func (f *FS) zeroPart(ctx context.Context, in *inode, off, n int64) error {
	if n <= 0 {
		return nil
	}
	page := off / pageSize
	if !in.covers(page) && (in.inline == nil || page > 0) {
		if at, _, err := f.where(in, page, 1); err != nil || at < 0 {
			return err
		}
	}
	var zeros [pageSize]byte
	_, err := f.writeAt(ctx, in, zeros[:n], off)
	return err
}

// Seek returns where the next data (or, with hole, the next hole) of a file begin
// at or after off. ErrNoData beyond the end, and if there are no more data.
func (c *Client) Seek(ino uint64, off int64, hole bool) (int64, error) {
	if err := c.awaitWrites(ino); err != nil {
		return 0, err
	}
	f := c.f
	in, err := f.enterInode(ino)
	if err != nil {
		return 0, err
	}
	defer f.exitInode(in)
	if !in.isReg() {
		return 0, notRegular(in)
	}
	if err := f.index.confirm(nil); err != nil {
		return 0, err
	}
	if off < 0 || off >= in.size {
		return 0, ErrNoData
	}
	for pos := off; pos < in.size; {
		next, data, err := f.stretch(in, pos/pageSize)
		if err != nil {
			return 0, err
		}
		if data != hole {
			return pos, nil
		}
		pos = next * pageSize
	}
	if hole {
		return in.size, nil
	}
	return 0, ErrNoData
}

// stretch tells whether a page has data, and a later page up to which that is so.
func (f *FS) stretch(in *inode, page int64) (next int64, data bool, err error) {
	last := (in.size + pageSize - 1) / pageSize
	i := in.seg(page)
	if i < len(in.segs) && in.segs[i].page <= page {
		return in.segs[i].end(), true, nil
	}
	if i < len(in.segs) {
		last = min(last, in.segs[i].page)
	}
	if in.inline != nil {
		return page + 1, page == 0, nil
	}
	at, n, err := f.where(in, page, last-page)
	return page + n, at >= 0, err
}

// Space is what there is in a file system.
type Space struct {
	Total, Free   int64 // bytes
	Files, FreeNo int64 // inodes
}

// StatFS returns how much room there is where an inode is: no more than the quotas of the
// directories above leave, by totals that may be some seconds old.
func (c *Client) StatFS(ino uint64) (Space, error) {
	f := c.f
	s := f.space()
	if !f.quotas.any.Load() {
		return s, nil
	}
	if err := f.enter(); err != nil {
		return s, err
	}
	defer f.exit()
	in, err := f.get(ino)
	if err == ErrStale { // a directory that is mounted may be removed
		return s, nil
	}
	if err != nil {
		return s, err
	}
	in.mu.Lock()
	dir := max(in.told.dir, Root)
	if in.isDir() && !in.gone() {
		dir = ino
	}
	f.release(in)
	list, err := f.limits(dir, 0)
	for _, l := range list {
		if l.id&userBit != 0 {
			continue
		}
		t, err := f.index.tally(l.id)
		if err != nil {
			return s, err
		}
		if l.Bytes > 0 {
			s.Total, s.Free = min(s.Total, l.Bytes), min(s.Free, max(l.Bytes-t.all.Bytes, 0))
		}
		if l.Files > 0 {
			s.Files, s.FreeNo = min(s.Files, l.Files), min(s.FreeNo, max(l.Files-t.all.Files-t.all.Dirs, 0))
		}
	}
	return s, err
}

// space returns how much room the whole file system has.
func (f *FS) space() Space {
	s := Space{Total: f.vol.Size() - dataStart*pageSize, FreeNo: 1 << 40, Files: 1 << 40}
	s.Free = s.Total
	s.FreeNo -= f.index.totals.inodes.Load()
	if !f.vol.ReadOnly() {
		if total, free := f.vol.Space(); total > 0 {
			s.Total, s.Free = min(s.Total, total), min(s.Free, free)
		}
	}
	if f.opts.Space != nil {
		total, free := f.purse.look()
		s.Total, s.Free = min(s.Total, total), min(s.Free, free)
	}
	return s
}

// purse is what Options.Space leaves for new data. So a program hears that it is used up when
// it writes, though the data go to the volume later. A part is kept for the index.
type purse struct {
	space func() (total, free int64) // nil: there is enough
	next  atomic.Int64               // when to ask it again
	left  atomic.Int64
	stale atomic.Bool // pages were discarded that space may still count

	leased atomic.Int64 // Write leases have set so many bytes aside.
}

// purseAge is how long what space said counts.
const purseAge = time.Second

// look returns how much room there is for data.
func (p *purse) look() (total, free int64) {
	total, free = p.space()
	kept := min(total/50, 1<<30)
	return total - kept, max(free-kept, 0)
}

// has reports whether n more bytes fitted when space was asked last.
func (p *purse) has(n int64) bool { return p.space == nil || p.next.Load() == 0 || p.left.Load() >= n }

// pay takes room for n more bytes; ErrNoSpace if there is none.
func (p *purse) pay(n int64) error {
	if p.space == nil || n == 0 {
		return nil
	}
	now, next := time.Now().UnixNano(), p.next.Load()
	if now >= next && p.next.CompareAndSwap(next, now+int64(purseAge)) {
		_, free := p.look()
		p.left.Store(free)
	}
	if p.left.Add(-n) < p.leased.Load() {
		return ErrNoSpace
	}
	return nil
}
