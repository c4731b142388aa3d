package fs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/budget"
	"github.com/atollstore/atoll/internal/base/progress"
)

// Check reads the whole index, as it is at one moment, and compares it with itself:
// names with inodes, counts with what they count, and every page of the volume with
// who has it. What it finds wrong is ErrCorrupt. Free pages that still take space harm no
// file: it discards them and counts them in Leaked. Others go on meanwhile. It needs 16 bytes of
// memory for each inode and each extent, and about 150 for a directory.
func (f *FS) Check(ctx context.Context) error {
	inodes, meter := max(f.index.totals.inodes.Load(), 0), progress.From(ctx)
	claim, err := f.vol.ClaimForCheck(ctx, inodes*checkInodeBytes)
	if err != nil {
		return err
	}
	defer claim.Release()
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	if err := meter.Unmetered("checking the index", f.index.Check); err != nil { // Each of its reads has a timeout.
		return err
	}
	snap := f.index.NewSnapshot()
	defer snap.Close()
	c := &checker{
		f: f, ctx: ctx, snap: snap, memory: claim, inodes: make([]checked, 0, min(inodes, maxPresized)),
		orphans: map[uint64]bool{}, large: map[uint64]*paged{}, places: map[place]int64{}, sums: map[uint64]Usage{},
	}
	meter.Step("checking files", progress.Records, 0)
	for _, step := range []func() error{c.readOrphans, c.readInodes, c.readEntries, c.readVersions, c.readSorted, c.readExtents, c.readAttrs, c.readNames, c.compare, c.readTotals, c.readRoom} {
		if err := step(); err != nil {
			return fmt.Errorf("check file system: %w", err)
		}
	}
	if len(c.bad) > 0 {
		return fmt.Errorf("check file system: %s: %w", strings.Join(c.bad, "; "), atoll.ErrCorrupt)
	}
	if f.opts.ReadOnly {
		return nil
	}
	leaked, err := f.discardLeaked(ctx) // the free pages are known to be nobody's
	if leaked > 0 {
		f.leaked.Add(leaked * pageSize)
		f.log.Warn("free pages that took space discarded", "len", leaked*pageSize)
	}
	if err != nil {
		return fmt.Errorf("check file system: %w", err)
	}
	return nil
}

const (
	// checkInodeBytes is what Check claims for each inode before it begins. It claims the rest as it goes.
	checkInodeBytes = 32
	// maxPresized bounds what Check allocates on the word of a count that may be wrong.
	maxPresized = 1 << 24
)

// Leaked returns how many bytes Check has found that belonged to no file and took space, since
// the file system was opened.
func (f *FS) Leaked() int64 { return f.leaked.Load() }

// checked is what Check keeps of an inode.
type checked struct {
	ino         uint64
	names       int32 // that it says it has, less those that were found
	kind, flags uint8
}

func (in *checked) isDir() bool { return in.kind == modeDir>>12 }

// checkedDir is what it keeps of a directory besides. The counts are as names is.
type checkedDir struct {
	ino, parent    uint64
	entries, links int64
}

// paged is a file whose pages are counted.
type paged struct{ size, pages, found int64 }

// place is where a file has names.
type place struct{ ino, dir uint64 }

type checker struct {
	f            *FS
	ctx          context.Context
	snap         *pebble.Snapshot
	memory       *budget.Claim
	next         uint64
	versions     uint64    // inodes that are versions of objects
	inodes       []checked // by number
	dirs         []checkedDir
	orphans      map[uint64]bool
	large        map[uint64]*paged // files whose records do not have all their extents
	places       map[place]int64   // names of files that have or had several
	sums         map[uint64]Usage  // what directories and users must have
	starts, ends []int64           // of extents in the volume
	bad          []string
}

// inode and dir return nil if there is none.
func (c *checker) inode(ino uint64) *checked {
	if i, ok := slices.BinarySearchFunc(c.inodes, ino, func(in checked, ino uint64) int { return cmp.Compare(in.ino, ino) }); ok {
		return &c.inodes[i]
	}
	return nil
}

func (c *checker) dir(ino uint64) *checkedDir {
	if i, ok := slices.BinarySearchFunc(c.dirs, ino, func(d checkedDir, ino uint64) int { return cmp.Compare(d.ino, ino) }); ok {
		return &c.dirs[i]
	}
	return nil
}

func (c *checker) sum(id uint64, u Usage, sign int64) {
	sum := c.sums[id]
	sum.add(u, sign)
	c.sums[id] = sum
}

// most is how many findings are told.
const most = 10

func (c *checker) wrong(format string, args ...any) {
	if len(c.bad) < most {
		c.bad = append(c.bad, fmt.Sprintf(format, args...))
		progress.From(c.ctx).Found(c.bad[len(c.bad)-1])
	}
}

// each calls fn with all keys of a kind.
func (c *checker) each(kind byte, fn func(k, v []byte) error) error {
	it, err := c.snap.NewIter(&pebble.IterOptions{LowerBound: []byte{kind}, UpperBound: []byte{kind + 1}})
	if err != nil {
		return err
	}
	defer it.Close()
	n := 0
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return readError(err)
		}
		if err := fn(it.Key(), v); err != nil {
			return err
		}
		if n++; n%256 == 0 {
			if err := c.advance(256); err != nil {
				return err
			}
		}
	}
	return cmp.Or(c.f.index.confirm(it.Error()), c.advance(n%256))
}

// advance reports records that were read, and counts the checker's memory.
func (c *checker) advance(records int) error {
	progress.From(c.ctx).Add(progress.Records, int64(records))
	if c.memory == nil { // FilesAt uses the checker only to scan.
		return c.ctx.Err()
	}
	const mapEntryBytes = 96
	entries := len(c.orphans) + len(c.large) + len(c.places) + len(c.sums)
	c.memory.Set(max(c.memory.Held(), int64(16*cap(c.inodes)+32*cap(c.dirs)+16*cap(c.starts)+mapEntryBytes*entries)))
	return c.ctx.Err()
}

func (c *checker) readOrphans() error {
	return c.each(keyOrphan, func(k, _ []byte) error {
		c.orphans[beUint64(k[1:])] = true
		return nil
	})
}

func (c *checker) readInodes() error {
	err := c.each(keyNext, func(_, v []byte) error {
		n, err := decodeCount(v)
		c.next = uint64(n)
		return err
	})
	if err != nil {
		return err
	}
	return c.each(keyInode, func(k, v []byte) error {
		ino := beUint64(k[1:])
		r, err := decodeRecord(v)
		if err != nil {
			c.wrong("inode %d: %v", ino, err)
			return nil
		}
		if ino >= c.next {
			c.wrong("inode %d was not given out yet", ino)
		}
		c.readInode(ino, r)
		return nil
	})
}

func (c *checker) readInode(ino uint64, r record) {
	in := checked{ino: ino, names: int32(r.nlink), kind: uint8(r.mode >> 12), flags: r.flags}
	if in.isDir() {
		in.names = 1
		c.dirs = append(c.dirs, checkedDir{ino: ino, parent: r.parent, entries: r.entries, links: int64(r.nlink) - 2})
	}
	if ino == Root || c.orphans[ino] {
		in.names = 0
	}
	if r.Sequence != 0 && !c.orphans[ino] {
		c.versions++
	}
	c.inodes = append(c.inodes, in)
	one := inode{ino: ino, rec: r}
	if r.flags&flagInline != 0 {
		one.inline = r.tail
	}
	if n := one.counts(); !c.orphans[ino] && n.dir != 0 {
		c.sum(n.dir, n.Usage, 1)
		c.sum(OfUser(n.uid), n.Usage, 1)
	}
	file := &paged{size: r.size, pages: r.pages}
	if r.flags&flagExtents != 0 {
		c.extents(ino, file, r.tail, 0)
	}
	if file.found != file.pages {
		c.large[ino] = file
	}
}

func (c *checker) readEntries() error {
	return c.each(keyEntry, func(k, v []byte) error {
		dir, cookie := beUint64(k[1:]), beUint64(k[9:])
		e, err := decodeEntry(v)
		if err != nil {
			c.wrong("directory %d: %v", dir, err)
			return nil
		}
		d, in := c.dir(dir), c.inode(e.ino)
		switch {
		case d == nil:
			c.wrong("%q is in %d, which is not a directory", e.name, dir)
			return nil
		case in == nil:
			c.wrong("%q in directory %d refers to inode %d, which does not exist", e.name, dir, e.ino)
			return nil
		case in.kind != e.kind:
			c.wrong("%q in directory %d has type %o, its inode %o", e.name, dir, e.kind, in.kind)
		case cookie>>slotBits != c.f.cookie(e.name)>>slotBits:
			c.wrong("%q in directory %d is not where it is looked for", e.name, dir)
		}
		d.entries--
		in.names--
		if in.isDir() {
			d.links--
			if parent := c.dir(e.ino).parent; parent != dir {
				c.wrong("directory %d is in %d, not %d", e.ino, dir, parent)
			}
		} else if in.flags&flagLinked != 0 {
			c.places[place{e.ino, dir}]++
		}
		return nil
	})
}

func (c *checker) readExtents() error {
	return c.each(keyExtents, func(k, v []byte) error {
		ino, no := beUint64(k[1:]), int64(beUint64(k[9:]))
		if file := c.large[ino]; file != nil {
			c.extents(ino, file, v, no*regionPages)
		} else {
			c.wrong("extents of inode %d, which is not there or has all its pages", ino)
		}
		return nil
	})
}

func (c *checker) extents(ino uint64, file *paged, v []byte, base int64) {
	list, err := decodeExtents(v, base)
	if err != nil {
		c.wrong("inode %d: %v", ino, err)
		return
	}
	for _, e := range list {
		file.found += e.n
		if n := len(c.ends); n > 0 && c.ends[n-1] == e.at { // files that were written together
			c.ends[n-1] += e.n
		} else {
			c.starts, c.ends = append(c.starts, e.at), append(c.ends, e.at+e.n)
		}
		if e.end() > (file.size+pageSize-1)/pageSize {
			c.wrong("inode %d has pages behind its end", ino)
		}
	}
}

func (c *checker) readAttrs() error {
	return c.each(keyAttr, func(k, _ []byte) error {
		if in := c.inode(beUint64(k[1:])); in == nil || in.flags&flagXattrs == 0 {
			c.wrong("attribute %q of inode %d, which has none", k[9:], beUint64(k[1:]))
		}
		return nil
	})
}

// readNames compares where files with several names are with where they say.
func (c *checker) readNames() error {
	if c.f.index.totals.era.Load() == 0 {
		return nil
	}
	err := c.each(keyNames, func(k, v []byte) error {
		at := place{beUint64(k[1:]), beUint64(k[9:])}
		n, err := decodeCount(v)
		if c.places[at] != n || n == 0 {
			c.wrong("inode %d says that it has %d names in directory %d", at.ino, n, at.dir)
		} else {
			delete(c.places, at)
		}
		return err
	})
	for at, n := range c.places {
		c.wrong("inode %d has %d names in directory %d and does not know", at.ino, n, at.dir)
	}
	return err
}

// compare looks at what was counted.
func (c *checker) compare() error {
	for ino, file := range c.large {
		if file.found != file.pages {
			c.wrong("inode %d says %d pages and has %d", ino, file.pages, file.found)
		}
	}
	for _, in := range c.inodes {
		switch {
		case in.names == 0:
		case c.orphans[in.ino]:
			c.wrong("inode %d has a name and is to be deleted", in.ino)
		default:
			c.wrong("the names of inode %d are %+d from what it says", in.ino, -in.names)
		}
	}
	for _, d := range c.dirs {
		c.compareDir(d)
	}
	if c.dir(Root) == nil {
		c.wrong("there is no root directory")
	}
	c.inodes = nil // the rest has a use for the memory
	return nil
}

func (c *checker) compareDir(d checkedDir) {
	if d.entries != 0 {
		c.wrong("the entries of directory %d are %+d from what it says", d.ino, -d.entries)
	}
	if c.orphans[d.ino] {
		return
	}
	if d.links != 0 {
		c.wrong("the links of directory %d are %+d from what it says", d.ino, -d.links)
	}
	for at, n := d.ino, 0; at != Root && len(c.bad) < most; n++ {
		up := c.dir(at)
		if up == nil || n > len(c.dirs) {
			c.wrong("directory %d cannot be reached", d.ino)
			return
		}
		at = up.parent
	}
}

// readRoom compares extents and free room with the data area: together they must
// be all of it, without overlap.
func (c *checker) readRoom() error {
	read := func(kind byte) (list []run, err error) {
		err = c.each(kind, func(k, v []byte) error {
			n, err := decodeCount(v)
			list = append(list, run{int64(beUint64(k[1:])), n})
			return err
		})
		return list, err
	}
	runs, err := c.users()
	if err != nil {
		return err
	}
	var lists [4][]run
	for i, kind := range []byte{keyFree, keyFreed, keyHeld, keyUsed} {
		var err error
		if lists[i], err = read(kind); err != nil {
			return err
		}
	}
	all := slices.Concat(runs, lists[0], lists[1])
	used := lists[3]
	for _, h := range lists[2] { // in hand but for what was given out
		if h.n == 0 { // see witnessKey
			continue
		}
		at := h.at
		for len(used) > 0 && used[0].at < h.end() {
			all = append(all, run{at, used[0].at - at})
			at = used[0].end()
			used = used[1:]
		}
		all = append(all, run{at, h.end() - at})
	}
	if len(used) > 0 {
		c.wrong("page %d was never allocated", used[0].at)
	}
	slices.SortFunc(all, func(a, b run) int { return int(a.at - b.at) })
	at := int64(dataStart)
	for _, r := range all {
		switch {
		case r.n == 0:
		case r.at < at:
			c.wrong("pages %d to %d have two users", r.at, min(at, r.end()))
		case r.at > at:
			c.wrong("pages %d to %d have no user and are not free", at, r.at)
		}
		at = max(at, r.end())
	}
	if end := c.f.vol.Size() / pageSize; at != end {
		c.wrong("free space is tracked up to page %d of %d", at, end)
	}
	return nil
}

// users returns the pages that files have, each once, and compares how many have them
// with what the index says.
func (c *checker) users() (runs []run, err error) {
	starts, ends := c.starts, c.ends
	slices.Sort(starts)
	slices.Sort(ends)
	var found, known []shared
	join := func(list []shared, s shared) []shared {
		if n := len(list); n > 0 && list[n-1].end() == s.at && list[n-1].users == s.users {
			list[n-1].n += s.n
			return list
		}
		return append(list, s)
	}
	for at, users := int64(0), int64(0); len(ends) > 0; {
		next, by := ends[0], int64(-1)
		if len(starts) > 0 && starts[0] <= next {
			next, by, starts = starts[0], 1, starts[1:]
		} else {
			ends = ends[1:]
		}
		if n := len(runs); users > 0 && n > 0 && runs[n-1].end() == at {
			runs[n-1].n += next - at
		} else if users > 0 {
			runs = append(runs, run{at, next - at})
		}
		if users > 1 && next > at {
			found = join(found, shared{run{at, next - at}, users})
		}
		at, users = next, users+by
	}
	err = c.each(keyShared, func(k, v []byte) error {
		s, err := decodeShared(k, v)
		known = join(known, s)
		return err
	})
	if !slices.Equal(found, known) {
		i := 0
		for i < min(len(found), len(known)) && found[i] == known[i] {
			i++
		}
		c.wrong("pages have several users: there are %+v, known are %+v", found[i:min(i+2, len(found))], known[i:min(i+2, len(known))])
	}
	return runs, err
}

// readTotals compares what directories say that they have with what is in them, and with
// what those in them have told.
func (c *checker) readTotals() error {
	if !c.f.index.totals.on {
		return nil
	}
	err := c.each(keyTally, func(k, v []byte) error {
		t, err := decodeTally(v)
		if err != nil || len(k) == 1 {
			return err
		}
		id := beUint64(k[1:])
		c.sum(id, t.all, -1)
		if id&userBit != 0 {
			return nil
		}
		if d := c.dir(id); d == nil {
			c.wrong("inode %d has totals but is not a directory", id)
		} else if id != Root {
			c.sum(d.parent, t.told, 1)
		}
		return nil
	})
	for id, more := range c.sums {
		switch {
		case more == Usage{}:
		case id&userBit != 0:
			c.wrong("user %d has %+v more than the totals say", id&^userBit, more)
		default:
			c.wrong("directory %d has %+v more below it than it says", id, more)
		}
	}
	return err
}
