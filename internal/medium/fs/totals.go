package fs

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Each directory knows what is below it. Whoever changes a file adds the difference to
// its directory, in the same batch and without reading: the index adds up. From there
// fold takes the differences up to the root, once a second. What a directory has told the
// one above it goes with it when it moves.

// Usage is what files and directories take together.
type Usage struct {
	Size  int64 // bytes in regular files
	Bytes int64 // that they take in the volume, shared pages each time
	Files int64 // everything that is no directory
	Dirs  int64
}

func (u *Usage) add(v Usage, sign int64) {
	u.Size += sign * v.Size
	u.Bytes += sign * v.Bytes
	u.Files += sign * v.Files
	u.Dirs += sign * v.Dirs
}

// tally is what a directory has below it, and what of that the one above knows; and the
// last era in which something changed there, with the same of that.
type tally struct {
	all, told        Usage
	changed, toldEra uint64
}

func (t *tally) add(v tally) {
	t.all.add(v.all, 1)
	t.told.add(v.told, 1)
	t.changed, t.toldEra = max(t.changed, v.changed), max(t.toldEra, v.toldEra)
}

func (t *tally) fields() [8]*int64 {
	a, b := &t.all, &t.told
	return [8]*int64{&a.Size, &a.Bytes, &a.Files, &a.Dirs, &b.Size, &b.Bytes, &b.Files, &b.Dirs}
}

func (t tally) append(b []byte) []byte {
	for _, p := range t.fields() {
		b = binary.AppendVarint(b, *p)
	}
	if t.changed|t.toldEra != 0 {
		b = binary.AppendUvarint(binary.AppendUvarint(b, t.changed), t.toldEra)
	}
	return b
}

func decodeTally(b []byte) (t tally, err error) {
	for _, p := range t.fields() {
		v, n := binary.Varint(b)
		if n <= 0 {
			return t, fmt.Errorf("totals of a directory: %w", atoll.ErrCorrupt)
		}
		*p, b = v, b[n:]
	}
	if len(b) == 0 {
		return t, nil
	}
	var n, m int
	t.changed, n = binary.Uvarint(b)
	t.toldEra, m = binary.Uvarint(b[max(n, 0):])
	if n <= 0 || m <= 0 || n+m != len(b) || t.changed|t.toldEra == 0 {
		return t, fmt.Errorf("totals of a directory: %w", atoll.ErrCorrupt)
	}
	return t, nil
}

// merger has the index add tallies up; nothing else is merged. It is called like the one
// that indexes of before had, for its name is in their tables; what keeps programs out
// that know only that one is the format of the table of files (pebblefs.FS.Raise).
func merger(summed func(id uint64, operands int)) *pebble.Merger {
	return &pebble.Merger{Name: pebble.DefaultMerger.Name, Merge: func(key, value []byte) (pebble.ValueMerger, error) {
		t, err := decodeTally(value)
		if err == nil && len(key) != 9 {
			err = fmt.Errorf("totals under a key of %d bytes: %w", len(key), atoll.ErrCorrupt)
		}
		if err != nil {
			return nil, err
		}
		return &summer{tally: t, id: beUint64(key[1:]), summed: summed}, nil
	}}
}

// summer implements pebble.ValueMerger.
type summer struct {
	tally
	id       uint64
	operands int
	summed   func(id uint64, operands int)
}

// MergeNewer implements pebble.ValueMerger.
func (s *summer) MergeNewer(value []byte) error {
	t, err := decodeTally(value)
	s.add(t)
	s.operands++
	return err
}

// MergeOlder implements pebble.ValueMerger.
func (s *summer) MergeOlder(value []byte) error { return s.MergeNewer(value) }

// Finish implements pebble.ValueMerger.
func (s *summer) Finish(bool) ([]byte, io.Closer, error) {
	s.summed(s.id, s.operands)
	return s.append(nil), nil, nil
}

// totals knows the directories that have something to tell.
type totals struct {
	on      bool          // file systems made before there were any have none, until they are upgraded
	era     atomic.Uint64 // see changes.go
	unsaved atomic.Bool   // the index does not have the era yet
	saving  sync.Mutex    // held while it gets it
	rounds  epochs        // of batches: what one round counted is folded when all its batches are in
	mu      sync.Mutex
	dirs    [2]map[uint64]bool // of this round and of the one that is folded
	fold    chan struct{}      // holds a token while somebody folds, which includes waits

	// undropped is the first round whose keys are left in the index. The token guards it.
	undropped uint64

	inodes atomic.Int64 // that have a name; in memory, so that statfs is exact and waits for nothing
}

// counted is how an inode counts in the index, and where.
type counted struct {
	dir uint64 // 0: it does not
	uid uint32
	Usage
}

// counts returns how an inode counts with its record as it is. A file with several names
// belongs to no directory but the root; so does one that had them in format 1, until it is moved.
func (in *inode) counts() counted {
	r := &in.rec
	switch {
	case r.nlink == 0 || in.ino == Root:
		return counted{}
	case in.isDir():
		return counted{r.parent, r.uid, Usage{Dirs: 1}}
	}
	c := counted{r.parent, r.uid, Usage{Files: 1, Bytes: r.pages * pageSize}}
	if in.isReg() {
		c.Size = r.size
		c.Bytes += (int64(len(in.inline)) + 511) / 512 * 512
	}
	if r.flags&flagLinked != 0 {
		c.dir = Root
	}
	return c
}

// count adds to a batch what changed since the inode was counted last. in is locked.
func (in *inode) count(b *batch) {
	if !b.ix.totals.on {
		return
	}
	now, was := in.counts(), in.told
	if in.marked != b.ix.totals.era.Load() {
		at := now.dir
		if at != was.dir || now.Usage != was.Usage {
			at = 0
		}
		in.mark(b, at)
	}
	if now == was {
		return
	}
	in.told = now
	b.ix.totals.inodes.Add(now.Files + now.Dirs - was.Files - was.Dirs)
	less := Usage{}
	less.add(was.Usage, -1)
	if now.uid == was.uid {
		less.add(now.Usage, 1)
	} else {
		b.own(now.uid, now.Usage)
	}
	b.own(was.uid, less)
	if now.dir == was.dir {
		now.add(was.Usage, -1)
		if now.Usage != (Usage{}) {
			b.tally(now.dir, now.Usage)
		}
		return
	}
	if in.isDir() && was.dir != 0 { // what it has told goes with it
		k := key1(keyTally, in.ino)
		t, err := b.ix.tally(in.ino)
		b.note(err)
		was.add(t.told, 1)
		if now.dir != 0 {
			now.add(t.told, 1)
		} else {
			b.delete(k.one())
		}
	}
	if was.dir != 0 {
		less = Usage{}
		less.add(was.Usage, -1)
		b.tally(was.dir, less)
	}
	if now.dir != 0 {
		b.tally(now.dir, now.Usage)
	}
}

// tally reads the totals of a directory.
func (ix *index) tally(dir uint64) (t tally, err error) {
	k := key1(keyTally, dir)
	err = ix.view(k.one(), func(v []byte) (err error) {
		t, err = decodeTally(v)
		return err
	})
	if err == ErrNotExist {
		err = nil
	}
	return t, err
}

// own adds to what a user has.
func (b *batch) own(uid uint32, u Usage) {
	if u != (Usage{}) {
		k := key1(keyTally, OfUser(uid))
		b.note(b.b.Merge(k.one(), tally{all: u}.append(nil), nil))
	}
}

// tally adds to what a directory has, and notes that it has something to tell.
func (b *batch) tally(dir uint64, u Usage) {
	t := &b.ix.totals
	if !b.counting {
		b.counting = true
		b.round = t.rounds.enter()
	}
	k := key1(keyTally, dir)
	b.note(b.b.Merge(k.one(), tally{all: u, changed: t.era.Load()}.append(nil), nil))
	t.mu.Lock()
	set := t.dirs[b.round&1]
	there := set[dir]
	set[dir] = true
	t.mu.Unlock()
	if !there {
		p := key2(keyTell, b.round, dir)
		b.set(p.two(), nil)
	}
}

// fold takes what directories have to tell up to the root.
func (f *FS) fold(ctx context.Context) error {
	t := &f.index.totals
	if !t.on || f.opts.ReadOnly {
		return nil
	}
	t.fold <- struct{}{}
	defer func() { <-t.fold }()
	round := t.rounds.now.Load()
	t.mu.Lock()
	n := len(t.dirs[round&1])
	t.mu.Unlock()
	if n == 0 {
		return nil
	}
	if err := t.rounds.wait(context.WithoutCancel(ctx)); err != nil { // the round has ended in any case
		return err
	}
	t.mu.Lock()
	dirs := t.dirs[round&1]
	t.dirs[round&1] = map[uint64]bool{}
	t.mu.Unlock()
	if err := f.foldAll(round, dirs); err != nil {
		t.mu.Lock()
		maps.Copy(t.dirs[(round+1)&1], dirs)
		t.mu.Unlock()
		return err
	}
	b := f.index.batch()
	from, to := key1(keyTell, t.undropped), key1(keyTell, round+1) // also of rounds that failed
	b.deleteEach(from.one(), to.one())
	if err := b.commit(); err != nil {
		return err
	}
	t.undropped = round + 1
	return f.index.storeSums()
}

// foldAll folds directories, those first that were made last: they are mostly below. After an
// error, dirs has those that are left.
func (f *FS) foldAll(round uint64, dirs map[uint64]bool) error {
	for len(dirs) > 0 {
		for _, dir := range slices.SortedFunc(maps.Keys(dirs), func(a, b uint64) int { return cmp.Compare(b, a) }) {
			up, err := f.foldOne(round, dir)
			if err != nil {
				return err
			}
			delete(dirs, dir)
			if up != 0 {
				dirs[up] = true
			}
		}
	}
	return nil
}

// foldOne has a directory tell the one above what that does not know, and returns which
// this is, 0 if there was nothing to tell.
func (f *FS) foldOne(round, dir uint64) (up uint64, err error) {
	if dir == Root {
		return 0, nil
	}
	in, err := f.get(dir)
	if err == ErrStale {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	in.mu.Lock()
	defer f.release(in)
	t, err := f.index.tally(dir)
	if err != nil || in.gone() || t.all == t.told && t.changed == t.toldEra {
		return 0, err
	}
	more := t.all
	more.add(t.told, -1)
	b := f.index.batch()
	k, above, p := key1(keyTally, dir), key1(keyTally, in.rec.parent), key2(keyTell, round, in.rec.parent)
	b.note(b.b.Merge(k.one(), tally{told: more, toldEra: t.changed}.append(nil), nil))
	b.note(b.b.Merge(above.one(), tally{all: more, changed: t.changed}.append(nil), nil))
	b.set(p.two(), nil) // for a crash
	return in.rec.parent, b.commit()
}

// loadTotals is recoverTotals, and counts the inodes.
func (f *FS) loadTotals() error {
	if err := f.recoverTotals(); err != nil || !f.index.totals.on {
		return err
	}
	t, err := f.index.tally(Root)
	f.index.totals.inodes.Store(1 + t.all.Files + t.all.Dirs)
	return err
}

// recoverTotals finds out whether there are totals, and folds what a crash left.
func (f *FS) recoverTotals() error {
	t := &f.index.totals
	t.dirs = [2]map[uint64]bool{{}, {}}
	_, err := f.index.get([]byte{keyTally})
	if err == ErrNotExist {
		return nil
	}
	if err == nil {
		t.on = true
		err = f.index.view([]byte{keyEra}, func(v []byte) error {
			era, err := decodeCount(v)
			t.era.Store(uint64(era))
			return err
		})
	}
	if err == ErrNotExist {
		err = nil
	}
	if err != nil || f.opts.ReadOnly {
		return err
	}
	f.newEra()
	dirs, last := map[uint64]bool{}, uint64(0)
	err = f.index.scan([]byte{keyTell}, []byte{keyTell + 1}, func(k, _ []byte) (bool, error) {
		last = beUint64(k[1:])
		dirs[beUint64(k[9:])] = true
		return true, nil
	})
	if err != nil || len(dirs) == 0 {
		return err
	}
	if err := f.foldAll(last, dirs); err != nil {
		return err
	}
	b := f.index.batch()
	b.drop([]byte{keyTell}, []byte{keyTell + 1})
	return b.commit()
}

// Usage returns what is below a directory, without looking at it: files with several names
// count in the root only. ErrUnsupported if the file system keeps no totals.
func (c *Client) Usage(ctx context.Context, dir uint64) (Usage, error) {
	f := c.f
	if err := f.enter(); err != nil {
		return Usage{}, err
	}
	defer f.exit()
	if !f.index.totals.on {
		return Usage{}, ErrUnsupported
	}
	if a, err := c.Attr(dir); err != nil || !a.IsDir() {
		return Usage{}, cmp.Or(err, ErrNotDir)
	}
	return f.total(ctx, dir)
}

// total returns what a directory has below it or a user owns.
func (f *FS) total(ctx context.Context, id uint64) (Usage, error) {
	var err error
	if f.opts.ReadOnly { // a version that was made at rest has told all
		err = f.index.scan([]byte{keyTell}, []byte{keyTell + 1}, func(_, _ []byte) (bool, error) { return false, ErrUnsupported })
	} else {
		err = errors.Join(f.writeAll(ctx), f.fold(ctx))
	}
	if err != nil {
		return Usage{}, err
	}
	t, err := f.index.tally(id)
	return t.all, err
}
