package fs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/atoll"
)

// Check reads the whole index, as it is at one moment, and compares it with itself:
// names with inodes, counts with what they count, and every page of the volume with
// who has it. What it finds wrong is ErrCorrupt. Others go on meanwhile.
func (f *FS) Check(ctx context.Context) error {
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	if err := f.index.Check(); err != nil {
		return err
	}
	snap := f.index.NewSnapshot()
	defer snap.Close()
	c := &checker{
		f: f, ctx: ctx, snap: snap,
		inodes: map[uint64]*checked{}, orphans: map[uint64]bool{}, sums: map[uint64]Usage{},
	}
	for _, step := range []func() error{c.readOrphans, c.readInodes, c.readEntries, c.readExtents, c.readAttrs, c.readNames, c.compare, c.readTotals, c.readRoom} {
		if err := step(); err != nil {
			return fmt.Errorf("check file system: %w", err)
		}
	}
	if len(c.bad) > 0 {
		return fmt.Errorf("check file system: %s: %w", strings.Join(c.bad, "; "), atoll.ErrCorrupt)
	}
	return nil
}

// checked is what Check counts of an inode.
type checked struct {
	kind            uint8
	flags           uint8
	nlink           uint32
	parent          uint64
	size, pages     int64
	entries         int64
	names, subdirs  uint32
	found, children int64 // pages and entries
	in              uint64
	where           map[uint64]int64 // its names in directories, if it has or had several
}

type checker struct {
	f       *FS
	ctx     context.Context
	snap    *pebble.Snapshot
	next    uint64
	inodes  map[uint64]*checked
	orphans map[uint64]bool
	sums    map[uint64]Usage // what directories must have
	runs    []run
	bad     []string
}

// most is how many findings are told.
const most = 10

func (c *checker) wrong(format string, args ...any) {
	if len(c.bad) < most {
		c.bad = append(c.bad, fmt.Sprintf(format, args...))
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
		if err := fn(it.Key(), it.Value()); err != nil {
			return err
		}
		if n++; n%4096 == 0 && c.ctx.Err() != nil {
			return c.ctx.Err()
		}
	}
	return it.Error()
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
		in := &checked{
			kind: uint8(r.mode >> 12), flags: r.flags, nlink: r.nlink, parent: r.parent,
			size: r.size, pages: r.pages, entries: r.entries,
		}
		c.inodes[ino] = in
		one := inode{ino: ino, rec: r}
		if r.flags&flagInline != 0 {
			one.inline = r.tail
		}
		if n := one.counts(); !c.orphans[ino] && n.dir != 0 {
			sum := c.sums[n.dir]
			sum.add(n.Usage, 1)
			c.sums[n.dir] = sum
			sum = c.sums[OfUser(n.uid)]
			sum.add(n.Usage, 1)
			c.sums[OfUser(n.uid)] = sum
		}
		if r.flags&flagExtents != 0 {
			c.extents(ino, in, r.tail, 0)
		}
		return nil
	})
}

func (c *checker) readEntries() error {
	return c.each(keyEntry, func(k, v []byte) error {
		dir, cookie := beUint64(k[1:]), beUint64(k[9:])
		e, err := decodeEntry(v)
		if err != nil {
			c.wrong("directory %d: %v", dir, err)
			return nil
		}
		d, in := c.inodes[dir], c.inodes[e.ino]
		switch {
		case d == nil || d.kind != modeDir>>12:
			c.wrong("%q is in %d, which is no directory", e.name, dir)
			return nil
		case in == nil:
			c.wrong("%q in directory %d means inode %d, which is not there", e.name, dir, e.ino)
			return nil
		case in.kind != e.kind:
			c.wrong("%q in directory %d has type %o, its inode %o", e.name, dir, e.kind, in.kind)
		case cookie>>slotBits != c.f.cookie(e.name)>>slotBits:
			c.wrong("%q in directory %d is not where it is looked for", e.name, dir)
		}
		d.children++
		in.names++
		in.in = dir
		if in.flags&flagLinked != 0 && in.kind != modeDir>>12 {
			if in.where == nil {
				in.where = map[uint64]int64{}
			}
			in.where[dir]++
		}
		if in.kind == modeDir>>12 {
			d.subdirs++
		}
		return nil
	})
}

func (c *checker) readExtents() error {
	return c.each(keyExtents, func(k, v []byte) error {
		ino, no := beUint64(k[1:]), int64(beUint64(k[9:]))
		in := c.inodes[ino]
		if in == nil {
			c.wrong("extents of inode %d, which is not there", ino)
			return nil
		}
		c.extents(ino, in, v, no*regionPages)
		return nil
	})
}

func (c *checker) extents(ino uint64, in *checked, v []byte, base int64) {
	list, err := decodeExtents(v, base)
	if err != nil {
		c.wrong("inode %d: %v", ino, err)
		return
	}
	for _, e := range list {
		in.found += e.n
		c.runs = append(c.runs, run{e.at, e.n})
		if e.end() > (in.size+pageSize-1)/pageSize {
			c.wrong("inode %d has pages behind its end", ino)
		}
	}
}

func (c *checker) readAttrs() error {
	return c.each(keyAttr, func(k, _ []byte) error {
		if in := c.inodes[beUint64(k[1:])]; in == nil || in.flags&flagXattrs == 0 {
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
		ino, dir := beUint64(k[1:]), beUint64(k[9:])
		n, err := decodeCount(v)
		if in := c.inodes[ino]; in == nil || in.where[dir] != n || n == 0 {
			c.wrong("inode %d says that it has %d names in directory %d", ino, n, dir)
		} else {
			delete(in.where, dir)
		}
		return err
	})
	for ino, in := range c.inodes {
		for dir, n := range in.where {
			c.wrong("inode %d has %d names in directory %d and does not know", ino, n, dir)
		}
	}
	return err
}

// compare looks at what was counted.
func (c *checker) compare() error {
	for ino, in := range c.inodes {
		if in.found != in.pages {
			c.wrong("inode %d says %d pages and has %d", ino, in.pages, in.found)
		}
		if in.kind == modeDir>>12 {
			c.compareDir(ino, in)
		} else if in.names != in.nlink && !c.orphans[ino] {
			c.wrong("inode %d says %d names and has %d", ino, in.nlink, in.names)
		}
		if c.orphans[ino] && in.names > 0 {
			c.wrong("inode %d has a name and is to be deleted", ino)
		}
	}
	if c.inodes[Root] == nil {
		c.wrong("there is no root directory")
	}
	return nil
}

func (c *checker) compareDir(ino uint64, in *checked) {
	if in.entries != in.children {
		c.wrong("directory %d says %d entries and has %d", ino, in.entries, in.children)
	}
	switch {
	case c.orphans[ino]:
		return
	case in.nlink != in.subdirs+2:
		c.wrong("directory %d says %d links and has %d", ino, in.nlink, in.subdirs+2)
	case ino == Root:
		return
	case in.names != 1 || in.in != in.parent:
		c.wrong("directory %d has %d names and is in %d, not %d", ino, in.names, in.in, in.parent)
		return
	}
	for at, n := ino, 0; at != Root; n++ {
		d := c.inodes[at]
		if d == nil || n > len(c.inodes) {
			c.wrong("directory %d cannot be reached", ino)
			return
		}
		at = d.parent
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
		at := h.at
		for len(used) > 0 && used[0].at < h.end() {
			all = append(all, run{at, used[0].at - at})
			at = used[0].end()
			used = used[1:]
		}
		all = append(all, run{at, h.end() - at})
	}
	if len(used) > 0 {
		c.wrong("page %d was given out by nobody", used[0].at)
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
		c.wrong("room is known up to page %d of %d", at, end)
	}
	return nil
}

// users returns the pages that files have, each once, and compares how many have them
// with what the index says.
func (c *checker) users() (runs []run, err error) {
	type edge struct{ at, by int64 }
	edges := make([]edge, 0, 2*len(c.runs))
	for _, r := range c.runs {
		edges = append(edges, edge{r.at, 1}, edge{r.end(), -1})
	}
	slices.SortFunc(edges, func(a, b edge) int { return cmp.Compare(a.at, b.at) })
	var found, known []shared
	join := func(list []shared, s shared) []shared {
		if n := len(list); n > 0 && list[n-1].end() == s.at && list[n-1].users == s.users {
			list[n-1].n += s.n
			return list
		}
		return append(list, s)
	}
	at, users := int64(0), int64(0)
	for _, e := range edges {
		if e.at > at && users > 0 {
			runs = append(runs, run{at, e.at - at})
			if users > 1 {
				found = join(found, shared{run{at, e.at - at}, users})
			}
		}
		at, users = e.at, users+e.by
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
	all := map[uint64]Usage{}
	err := c.each(keyTally, func(k, v []byte) error {
		t, err := decodeTally(v)
		if err != nil || len(k) == 1 {
			return err
		}
		dir := beUint64(k[1:])
		all[dir] = t.all
		if dir&userBit != 0 {
			return nil
		}
		if in := c.inodes[dir]; in == nil || in.kind != modeDir>>12 {
			c.wrong("inode %d has totals and is no directory", dir)
		} else if dir != Root {
			sum := c.sums[in.parent]
			sum.add(t.told, 1)
			c.sums[in.parent] = sum
		}
		return nil
	})
	for dir, want := range c.sums {
		if all[dir] != want {
			c.wrong("directory %d says that it has %+v below it, there are %+v", dir, all[dir], want)
		}
	}
	return err
}
