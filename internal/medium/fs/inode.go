package fs

import (
	"maps"
	"sort"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
)

// Type bits of a mode.
const (
	typeMask = syscall.S_IFMT
	modeDir  = syscall.S_IFDIR
	modeReg  = syscall.S_IFREG
	modeLink = syscall.S_IFLNK
)

const pageSize = atoll.BlockSize

// MaxFileSize is the largest size of a file in bytes (32 TiB).
const MaxFileSize = 32 << 40

// Attr is what stat tells of an inode. Times are nanoseconds since 1970.
type Attr struct {
	Ino                        uint64
	Mode                       uint32 // with the type
	Nlink, UID, GID, Rdev      uint32
	Size                       int64
	Blocks                     int64 // of 512 bytes
	Atime, Mtime, Ctime, Btime int64
}

// IsDir tells whether it is a directory.
func (a *Attr) IsDir() bool { return a.Mode&typeMask == modeDir }

// inode is an inode in memory. Its record in the index is behind it in what the
// data in segs will change when they are written: size, pages, extents.
type inode struct {
	ino  uint64
	pins atomic.Int32 // users, among them the dirty list; none may be dropped

	loaded atomic.Bool // what follows is there

	flushing chan struct{} // holds a token while data are written or cut; taken before mu

	mu      sync.Mutex // guards what follows
	rec     record     // rec.size is the size in the index
	size    int64      // of the file as its users see it
	inline  []byte     // a small file's bytes, or a symbolic link's target
	regions map[int64]*region
	segs    []*seg // not written yet, by page
	listed  bool   // in the dirty list
	synced  bool   // fsync was called for it
	attrs   bool   // times in memory are newer than the record
	dead    bool   // has no name and no record any more
	orphan  bool   // has no name, and a record
	temp    bool   // was made without a name
	told    counted
	marked  uint64 // the last era that it left (see changes.go)
	full    error  // why it may take no more room, during a write
	prepaid bool   // The running write has its space from a write lease.
	absent  entry  // a name that the directory has not got, and the cookie that it would have
	browsed int    // reads of the directory for which Browsed holds

	unfinished *unfinished // an append, or nil

	piggybacked piggybackedPages // The extents have these pages, but the volume may not yet (F18).

	writer uint64 // the client whose writes may not be durable; 0 or severalWriters
	writes uint64 // counts them

	published uint64 // The object is durable once the index has synced this many commits; 0 if unknown.

	flags    Flags // see flagsOf
	hasFlags bool  // they were read
}

// regionPages is how many pages of a file have their extents together (16 MiB).
const regionPages = 4096

// maxRegions is how many regions of a file are kept in memory, but for those that changed.
const maxRegions = 1024

// region is the extents of a part of a file.
type region struct {
	ext   []extent
	keyed bool // has a key of its own
	dirty bool
}

func (in *inode) isDir() bool { return in.rec.mode&typeMask == modeDir }
func (in *inode) isReg() bool { return in.rec.mode&typeMask == modeReg }

// attr returns what stat tells; in is locked.
func (in *inode) attr() Attr {
	r := &in.rec
	a := Attr{
		Ino: in.ino, Mode: r.mode, Nlink: r.nlink, UID: r.uid, GID: r.gid, Rdev: r.rdev,
		Size: in.size, Atime: r.atime, Mtime: r.mtime, Ctime: r.ctime, Btime: r.btime,
	}
	switch {
	case in.isDir():
		a.Size = pageSize
	case in.isReg():
		pages := r.pages
		for _, s := range in.segs {
			pages += s.fresh
		}
		a.Blocks = pages * (pageSize / 512)
		if a.Blocks == 0 && in.inline != nil {
			a.Blocks = pageSize / 512 // as before it was flushed: what is as it was looks so
		}
	}
	return a
}

// touch sets times of an inode that is locked.
func (in *inode) touch(m, c bool) int64 {
	now := time.Now().UnixNano()
	if m {
		in.rec.mtime = now
	}
	if c {
		in.rec.ctime = now
	}
	in.attrs = true
	return now
}

// put adds the inode's record, and the extents that changed, to a batch. in is
// locked, and stays so until the batch is committed.
func (in *inode) put(b *batch) {
	r := in.rec
	r.flags &^= flagInline | flagTarget | flagExtents
	if r.pages == 0 {
		r.flags &^= flagShared
	}
	if r.stamp != 0 && (len(in.segs) > 0 || in.size != r.size) { // The stamp in memory is that of data which the index lacks.
		r.stamp = newStamp()
	}
	switch {
	case in.rec.mode&typeMask == modeLink:
		r.flags |= flagTarget
		r.tail = in.inline
	case in.inline != nil:
		r.flags |= flagInline
		r.tail = in.inline
	}
	var buf [recordSize + 256]byte
	for no, reg := range in.regions {
		if no != 0 && !reg.dirty {
			continue
		}
		k := key2(keyExtents, in.ino, uint64(no))
		var room [128]byte
		v := appendExtents(room[:0], reg.ext, no*regionPages)
		own := len(v) > inlineExtents || no != 0
		if !own && len(v) > 0 {
			r.flags |= flagExtents
			r.tail = v
		}
		switch {
		case !reg.dirty:
		case own && len(v) > 0:
			b.set(k.two(), v)
			reg.keyed = true
		case reg.keyed:
			b.delete(k.two())
			reg.keyed = false
		}
		reg.dirty = false
	}
	k := key1(keyInode, in.ino)
	b.set(k.one(), r.append(buf[:0]))
	in.rec.flags = r.flags
	in.attrs = false
	in.count(b)
}

// inlineExtents is up to how many bytes the first extents lie in the record.
const inlineExtents = 96

// region returns the extents of a part of the file; in is locked.
func (f *FS) region(in *inode, no int64) (*region, error) {
	if r := in.regions[no]; r != nil {
		return r, nil
	}
	r := &region{}
	k := key2(keyExtents, in.ino, uint64(no))
	err := f.index.view(k.two(), func(v []byte) (err error) {
		r.ext, err = decodeExtents(v, no*regionPages)
		r.keyed = true
		return err
	})
	if err != nil && err != ErrNotExist {
		return nil, err
	}
	if in.regions == nil {
		in.regions = make(map[int64]*region, 1)
	}
	if len(in.regions) > maxRegions {
		maps.DeleteFunc(in.regions, func(no int64, r *region) bool { return no != 0 && !r.dirty })
	}
	in.regions[no] = r
	return r, nil
}

// find returns the index of the first extent that ends after page.
func (r *region) find(page int64) int {
	return sort.Search(len(r.ext), func(i int) bool { return r.ext[i].end() > page })
}

// run tells where page is, and for how many pages, at most n, that goes on. at is
// -1 in a hole.
func (r *region) run(page, n int64) (at, pages int64) {
	i := r.find(page)
	if i == len(r.ext) {
		return -1, n
	}
	e := r.ext[i]
	if e.page > page {
		return -1, min(n, e.page-page)
	}
	return e.at + page - e.page, min(n, e.end()-page)
}

// cut takes [page, page+n) out and calls free with what it lay on.
func (r *region) cut(page, n int64, free func(at, n int64)) {
	i, end := r.find(page), page+n
	j := i
	var keep [2]extent
	k := 0
	for ; j < len(r.ext) && r.ext[j].page < end; j++ {
		e := r.ext[j]
		from, to := max(e.page, page), min(e.end(), end)
		if e.page < from {
			keep[k] = extent{e.page, from - e.page, e.at}
			k++
		}
		if e.end() > to {
			keep[k] = extent{to, e.end() - to, e.at + to - e.page}
			k++
		}
		free(e.at+from-e.page, to-from)
	}
	if i == j {
		return
	}
	r.ext = splice(r.ext, i, j, keep[:k])
	r.dirty = true
}

// add maps [page, page+n), which is a hole, to at, and joins neighbours.
func (r *region) add(page, n, at int64) {
	i := r.find(page)
	r.assertHole(i, page, n)
	e := extent{page, n, at}
	from, to := i, i
	if i > 0 && r.ext[i-1].end() == page && r.ext[i-1].at+r.ext[i-1].n == at {
		from--
		e = extent{r.ext[from].page, r.ext[from].n + n, r.ext[from].at}
	}
	if i < len(r.ext) && r.ext[i].page == page+n && r.ext[i].at == at+n {
		e.n += r.ext[i].n
		to++
	}
	r.ext = splice(r.ext, from, to, []extent{e})
	r.dirty = true
}

// splice replaces list[i:j].
func splice(list []extent, i, j int, by []extent) []extent {
	if d := len(by) - (j - i); d > 0 {
		old := len(list)
		list = append(list, by[:d]...) // for the room
		copy(list[j+d:], list[j:old])
	} else if d < 0 {
		copy(list[j+d:], list[j:])
		list = list[:len(list)+d]
	}
	copy(list[i:], by)
	return list
}

// inodeCache holds the inodes in memory.
type inodeCache struct {
	shards [64]struct {
		sync.Mutex
		m map[uint64]*inode
	}
	held *budget.Part
}

func (c *inodeCache) init() {
	for i := range c.shards {
		c.shards[i].m = map[uint64]*inode{}
	}
}

// most returns how many a shard may have before unused ones are dropped.
func (c *inodeCache) most() int { return max(int(c.held.Limit()/inodeBytes)/len(c.shards), 16) }

// newInode returns an inode in memory, pinned and not known to anyone.
func newInode(ino uint64) *inode {
	in := &inode{ino: ino, flushing: make(chan struct{}, 1)}
	in.pins.Store(1)
	return in
}

// get returns an inode and pins it. ErrStale if there is none.
func (f *FS) get(ino uint64) (*inode, error) {
	s := &f.inodes.shards[ino%64]
	s.Lock()
	in := s.m[ino]
	if in != nil {
		in.pins.Add(1)
		s.Unlock()
		if in.loaded.Load() {
			return in, nil
		}
		in.mu.Lock() // who found it missing is reading it
		loaded := in.loaded.Load()
		in.mu.Unlock()
		if !loaded { // which need not mean that there is none
			in.pins.Add(-1)
			return f.get(ino)
		}
		return in, nil
	}
	in = newInode(ino)
	in.mu.Lock()
	defer in.mu.Unlock()
	f.inodes.enter(s.m, in)
	s.Unlock()
	err := f.read(in)
	if err == nil {
		in.loaded.Store(true)
		return in, nil
	}
	s.Lock()
	n := len(s.m)
	delete(s.m, ino)
	f.inodes.held.Add(int64(len(s.m)-n) * inodeBytes)
	s.Unlock()
	return nil, err
}

// put gives back what get returned.
func (f *FS) put(in *inode) { in.pins.Add(-1) }

// add puts a new inode into the cache.
func (c *inodeCache) add(in *inode) {
	in.loaded.Store(true)
	s := &c.shards[in.ino%64]
	s.Lock()
	c.enter(s.m, in)
	s.Unlock()
}

// enter puts an inode into its shard, which is locked, and makes room if that is full.
func (c *inodeCache) enter(m map[uint64]*inode, in *inode) {
	n := len(m)
	if n >= c.most() {
		evict(m, 8)
	}
	m[in.ino] = in
	c.held.Add(int64(len(m)-n) * inodeBytes)
}

// trim drops what is too much.
func (c *inodeCache) trim() {
	if c.held.Used() <= c.held.Limit() {
		return
	}
	for i := range c.shards {
		s := &c.shards[i]
		s.Lock()
		n := len(s.m)
		evict(s.m, n-c.most())
		c.held.Add(int64(len(s.m)-n) * inodeBytes)
		s.Unlock()
	}
}

// evict looks at n inodes of a shard, and drops those that nobody uses.
func evict(m map[uint64]*inode, n int) {
	for k, old := range m { // in no order: as good as any that costs nothing
		if n--; n < 0 {
			break
		}
		if old.pins.Load() == 0 {
			delete(m, k)
		}
	}
}

// drop forgets all, and gives back the memory of data that were not written.
func (c *inodeCache) drop() {
	for i := range c.shards {
		s := &c.shards[i]
		s.Lock()
		for _, in := range s.m {
			in.mu.Lock()
			for _, g := range in.segs {
				g.buf.Release()
			}
			in.segs = nil
			in.mu.Unlock()
		}
		clear(s.m)
		s.Unlock()
	}
}

// read loads an inode from the index.
func (f *FS) read(in *inode) error {
	k := key1(keyInode, in.ino)
	err := f.index.view(k.one(), func(v []byte) error {
		r, err := decodeRecord(v)
		if err != nil {
			return err
		}
		tail := r.tail
		r.tail = nil
		in.rec, in.size = r, r.size
		switch {
		case r.flags&(flagInline|flagTarget) != 0:
			in.inline = append(make([]byte, 0, len(tail)), tail...)
		case r.flags&flagExtents != 0:
			list, err := decodeExtents(tail, 0)
			in.regions = map[int64]*region{0: {ext: list}}
			return err
		}
		return nil
	})
	in.told = in.counts()
	if err == ErrNotExist {
		return ErrStale
	}
	return err
}

// lock2 locks two inodes in the order that all keep to. They may be the same.
func lock2(a, b *inode) {
	if a.ino > b.ino {
		a, b = b, a
	}
	a.mu.Lock()
	if a != b {
		b.mu.Lock()
	}
}

func unlock2(a, b *inode) {
	a.mu.Unlock()
	if a != b {
		b.mu.Unlock()
	}
}
