package fs

import (
	"context"
	"errors"
	"math/rand/v2"
)

// Which parts of a tree have changed since a version is known without a look at them. Time
// is cut into eras: one ends when a version is made, and when the file system is opened.
// Whoever changes something in a directory leaves the era there, once in each, and with the
// totals it goes up to the root. An era has a number that rises, and one drawn by chance, so
// that it means the same change wherever it is found, also after a restore or in a clone.

// nextEra returns the one that follows.
func nextEra(era uint64) uint64 { return (era>>32+1)<<32 | uint64(rand.Uint32()) }

// newEra begins an era, if there are any. Nothing changes meanwhile. The index gets it before
// the next batch, so opening a file system to read it writes nothing.
func (f *FS) newEra() {
	t := &f.index.totals
	t.saving.Lock()
	defer t.saving.Unlock()
	if era := t.era.Load(); era != 0 {
		t.era.Store(nextEra(era))
		t.unsaved.Store(true)
	}
}

// saveEra commits the present era unless the index has it.
func (ix *index) saveEra() error {
	t := &ix.totals
	if !t.unsaved.Load() {
		return nil
	}
	t.saving.Lock()
	defer t.saving.Unlock()
	if !t.unsaved.Load() {
		return nil
	}
	b := ix.NewBatch()
	err := b.Set([]byte{keyEra}, count(int64(t.era.Load())), nil)
	if err == nil {
		err = ix.apply(b)
	}
	t.unsaved.Store(err != nil)
	return errors.Join(err, b.Close())
}

// mark leaves the era where an inode is: in its directory, 0 if it counts in none or if that
// gets the era anyway, or in those that have names of it; and in itself. It is locked.
func (in *inode) mark(b *batch, dir uint64) {
	era := b.ix.totals.era.Load()
	if in.marked == era {
		return
	}
	in.marked = era
	if in.isDir() && in.rec.nlink > 0 {
		b.tally(in.ino, Usage{})
	}
	if in.rec.flags&flagLinked == 0 {
		if dir != 0 {
			b.tally(dir, Usage{})
		}
		return
	}
	from, to := key1(keyNames, in.ino), key1(keyNames, in.ino+1)
	b.note(b.ix.scan(from.one(), to.one(), func(k, _ []byte) (bool, error) {
		b.tally(beUint64(k[9:]), Usage{})
		return true, nil
	}))
}

// names changes by how many names a file has in a directory, if it has or had several. Both
// are locked, and no other call in the batch is for the same two.
func (in *inode) names(b *batch, dir uint64, by int64) {
	if in.rec.flags&flagLinked == 0 || b.ix.totals.era.Load() == 0 {
		return
	}
	k := key2(keyNames, in.ino, dir)
	n := int64(0)
	err := b.ix.view(k.two(), func(v []byte) (err error) {
		n, err = decodeCount(v)
		return err
	})
	if err != ErrNotExist {
		b.note(err)
	}
	if n += by; n > 0 {
		b.set(k.two(), count(n))
	} else {
		b.delete(k.two())
	}
}

// another notes that a file gets another name. It and the directory are locked.
func (in *inode) another(b *batch, dir uint64) {
	if in.rec.flags&flagLinked != 0 || in.rec.nlink == 0 {
		in.names(b, dir, 1)
		return
	}
	in.rec.flags |= flagLinked // until now it had one name
	if b.ix.totals.era.Load() == 0 {
		return
	}
	had := map[uint64]int64{in.rec.parent: 1}
	had[dir]++
	for dir, n := range had {
		k := key2(keyNames, in.ino, dir)
		b.set(k.two(), count(n))
	}
}

// comeHome has a file belong to the directory of its only name again, now that the batch takes
// its other one from a directory. Without eras nobody knows where that is.
func (in *inode) comeHome(b *batch, left uint64) {
	if b.ix.totals.era.Load() == 0 {
		return
	}
	from, to := key1(keyNames, in.ino), key1(keyNames, in.ino+1)
	b.note(b.ix.scan(from.one(), to.one(), func(k, _ []byte) (bool, error) {
		in.rec.parent = beUint64(k[9:])
		return in.rec.parent == left, nil
	}))
	in.single(b)
}

// single takes the names of a file back that has only one again.
func (in *inode) single(b *batch) {
	if in.rec.flags&flagLinked == 0 {
		return
	}
	in.rec.flags &^= flagLinked
	from, to := key1(keyNames, in.ino), key1(keyNames, in.ino+1)
	b.note(b.ix.scan(from.one(), to.one(), func(k, _ []byte) (bool, error) {
		b.delete(k)
		return true, nil
	}))
}

// Comparison tells which directories need not be looked at to find what differs between
// two states of a file system.
type Comparison struct {
	a, b *FS
	eras [2]uint64 // in which each may have changed still; 0: nothing is known

	buffers [2][]byte // SameData reads into these.
}

// Compare prepares a Comparison of two states of one file system.
func Compare(ctx context.Context, a, b *Client) (*Comparison, error) {
	c := &Comparison{a: a.f, b: b.f}
	for i, f := range []*FS{a.f, b.f} {
		if err := f.enter(); err != nil {
			return nil, err
		}
		defer f.exit()
		if !f.index.totals.on || f.index.totals.era.Load() == 0 {
			return c, nil
		}
		if _, err := f.total(ctx, Root); err == ErrUnsupported {
			return c, nil
		} else if err != nil {
			return nil, err
		}
		c.eras[i] = f.index.totals.era.Load()
	}
	return c, nil
}

// Same tells that a directory and all below it are alike in both states. Of those that
// changed a moment ago it may not know.
func (c *Comparison) Same(dir uint64) (bool, error) {
	if c.eras[0] == 0 || c.eras[1] == 0 {
		return false, nil
	}
	var t [2]tally
	for i, f := range []*FS{c.a, c.b} {
		if err := f.enter(); err != nil {
			return false, err
		}
		var err error
		t[i], err = f.index.tally(dir)
		f.exit()
		if err != nil {
			return false, err
		}
	}
	era := t[0].changed
	return era != 0 && era == t[1].changed && era != c.eras[0] && era != c.eras[1], nil
}
