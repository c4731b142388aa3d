package fs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
)

// upgradeBatch is how many keys are changed at once.
const upgradeBatch = 10_000

// upgrade brings a file system of format 1 to format 2: it counts what directories and
// users have, also where totals are, since an older program may have changed files without
// them. If it does not come to its end, the next open begins anew.
func (f *FS) upgrade(ctx context.Context) error {
	if err := f.index.Raise(ctx); err != nil { // before the first total: older programs would join them
		return err
	}
	u := upgrader{f: f, ctx: ctx, b: f.index.batch(), dirs: map[uint64]*upward{}, users: map[uint32]*Usage{}, linked: map[uint64]bool{}, era: nextEra(0)}
	for _, kind := range []byte{keyTally, keyTell, keyNames} {
		u.b.drop([]byte{kind}, []byte{kind + 1})
	}
	err := errors.Join(u.inodes(), u.names())
	u.totals()
	u.b.set([]byte{keyEra}, count(int64(u.era)))
	u.b.set([]byte{keyTally}, tally{}.append(nil))
	u.b.set([]byte{keySuper}, append([]byte(magic), format2))
	if err != nil || u.err != nil {
		u.b.cancel()
		return cmp.Or(err, u.err)
	}
	return u.b.commit()
}

// upgrader counts what is in a file system.
type upgrader struct {
	f      *FS
	ctx    context.Context
	b      *batch
	n      int // changes in the batch
	err    error
	era    uint64
	dirs   map[uint64]*upward
	users  map[uint32]*Usage
	linked map[uint64]bool // files with several names
}

// upward is a directory on the way to the root.
type upward struct {
	parent uint64
	waits  int // directories in it that are not counted yet
	Usage
}

func (u *upgrader) dir(ino uint64) *upward {
	d := u.dirs[ino]
	if d == nil {
		d = &upward{}
		u.dirs[ino] = d
	}
	return d
}

// set changes a key, and begins another batch when this one is long.
func (u *upgrader) set(k, v []byte) {
	u.b.set(k, v)
	if u.n++; u.n%upgradeBatch == 0 {
		u.err = cmp.Or(u.err, u.b.commit(), u.ctx.Err())
		u.b = u.f.index.batch()
	}
}

// inodes counts all.
func (u *upgrader) inodes() error {
	return u.f.index.scan([]byte{keyInode}, []byte{keyInode + 1}, func(k, v []byte) (bool, error) {
		r, err := decodeRecord(v)
		if err != nil {
			return false, err
		}
		in := inode{ino: beUint64(k[1:]), rec: r}
		if r.flags&flagInline != 0 {
			in.inline = r.tail
		}
		if !in.isDir() && (r.nlink > 1 || r.flags&flagLinked != 0) {
			u.linked[in.ino] = true
			if r.flags&flagLinked == 0 { // was not kept once
				in.rec.flags |= flagLinked
				u.set(bytes.Clone(k), in.rec.append(nil))
			}
		}
		if in.isDir() && r.nlink > 0 {
			d := u.dir(in.ino)
			if in.ino != Root {
				d.parent = r.parent
				u.dir(r.parent).waits++
			}
		}
		c := in.counts()
		if c.dir == 0 {
			return u.err == nil, nil
		}
		u.dir(c.dir).add(c.Usage, 1)
		if u.users[c.uid] == nil {
			u.users[c.uid] = &Usage{}
		}
		u.users[c.uid].add(c.Usage, 1)
		return u.err == nil, nil
	})
}

// names finds where files are that have several.
func (u *upgrader) names() error {
	if len(u.linked) == 0 {
		return nil
	}
	places := map[place]int64{}
	err := u.f.index.scan([]byte{keyEntry}, []byte{keyEntry + 1}, func(k, v []byte) (bool, error) {
		e, err := decodeEntry(v)
		if u.linked[e.ino] {
			places[place{e.ino, beUint64(k[1:])}]++
		}
		return u.ctx.Err() == nil, cmp.Or(err, u.ctx.Err())
	})
	for p, n := range places {
		k := key2(keyNames, p.ino, p.dir)
		u.set(k.two(), count(n))
	}
	return err
}

// totals enters what was counted, from the ends of the tree to the root.
func (u *upgrader) totals() {
	var ready []uint64
	for ino, d := range u.dirs {
		if d.waits == 0 {
			ready = append(ready, ino)
		}
	}
	for len(ready) > 0 {
		ino := ready[len(ready)-1]
		ready = ready[:len(ready)-1]
		d := u.dirs[ino]
		t := tally{all: d.Usage, changed: u.era}
		if ino != Root {
			t.told, t.toldEra = t.all, t.changed
			up := u.dirs[d.parent]
			up.add(d.Usage, 1)
			if up.waits--; up.waits == 0 {
				ready = append(ready, d.parent)
			}
		}
		k := key1(keyTally, ino)
		u.set(k.one(), t.append(nil))
	}
	for uid, n := range u.users {
		k := key1(keyTally, OfUser(uid))
		u.set(k.one(), tally{all: *n}.append(nil))
	}
}
