package fs

import (
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/atollstore/atoll/internal/base/retry"
)

// A bucket is a file system of format 3 or 4. It has every entry a second time, in byte order (F14), and
// gives a file a new stamp whenever its data change (F13). Other file systems pay for neither.

// sortBatch is how many existing entries get their second key at once.
const sortBatch = 1000

// bucketMode is the mode of a new bucket's root directory. Nobody chooses the mode of an object, so on a mount this
// is what keeps other users from reading it.
const bucketMode = 0o700

// bucket is what an index knows of being one.
type bucket struct {
	on       atomic.Bool   // on changes under FS.gate.
	sorted   atomic.Bool   // Every entry has its key in byte order.
	unsorted chan struct{} // unsorted wakes the sorter.
	claims   sync.Map      // claims maps the names that Claim has given out to channels that close on release.
}

func (f *FS) isBucket() bool { return f.index.bucket.on.Load() }

// loadBucket reads whether the file system is a bucket, and how far that has come.
func (f *FS) loadBucket(format byte) error {
	if format < format3 {
		return nil
	}
	if format >= format4 {
		if err := f.loadVersioning(); err != nil {
			return err
		}
	}
	if err := f.loadArrival(); err != nil {
		return err
	}
	k := &f.index.bucket
	k.on.Store(true)
	_, err := f.index.get([]byte{keyAllSorted})
	k.sorted.Store(err == nil)
	if err == ErrNotExist {
		k.unsorted <- struct{}{}
		return nil
	}
	return err
}

// BecomeBucket durably makes the file system a bucket, unless it is one. Releases that know no buckets
// cannot open it afterwards. Its existing names are sorted in the background.
func (f *FS) BecomeBucket() error {
	if f.isBucket() {
		return nil
	}
	if f.opts.ReadOnly {
		return ErrReadOnly
	}
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	if err := f.index.prepare(); err != nil {
		return err
	}
	if err := f.closeUnusedRoot(); err != nil {
		return err
	}
	f.gate.Lock()
	defer f.gate.Unlock()
	if f.isBucket() {
		return nil
	}
	b := f.index.batch()
	b.set([]byte{keySuper}, append([]byte(magic), format3))
	f.arrivals.whole.Store(time.Now().UnixNano())
	f.putArrival(b, f.vol.State().LastNumber)
	if err := errors.Join(b.commit(), f.index.sync()); err != nil {
		return err
	}
	f.index.bucket.on.Store(true)
	f.index.bucket.unsorted <- struct{}{}
	return nil
}

// closeUnusedRoot treats a file system that nobody has changed yet as a new bucket. Any other may have readers who rely on its mode.
func (f *FS) closeUnusedRoot() error {
	root, err := f.trash.c.Attr(Root)
	if err == nil && root.Ctime == root.Btime && root.Mode != modeDir|bucketMode {
		_, err = f.trash.c.SetAttr(f.open, Root, Set{Fields: SetMode, Mode: bucketMode})
	}
	return err
}

// newStamp draws a change stamp. A counter would not do: after a crash or a restore it would repeat
// its values for other contents.
func newStamp() uint64 { return rand.Uint64() | 1 }

// restamp notes that the data of a locked file change.
func (f *FS) restamp(in *inode) {
	if f.isBucket() {
		in.rec.stamp = newStamp()
	}
}

// sortedName returns the name by which an entry is ordered.
func (e entry) sortedName() string {
	if e.kind == modeDir>>12 {
		return e.name + "/"
	}
	return e.name
}

func sortedKey(dir uint64, name string) []byte {
	k := key1(keySorted, dir)
	return append(k[:9:9], name...)
}

// addSorted and dropSorted keep a bucket's second index in step with an entry of a locked directory.
func (b *batch) addSorted(dir uint64, e entry) {
	if b.ix.bucket.on.Load() {
		b.set(sortedKey(dir, e.sortedName()), count(int64(e.ino)))
	}
}

func (b *batch) dropSorted(dir uint64, e entry) {
	if b.ix.bucket.on.Load() {
		b.delete(sortedKey(dir, e.sortedName()))
		b.deleted += int64(17 + len(e.name))
	}
}

// sorter gives the entries that are older than the bucket their keys in byte order. After a
// crash it begins again.
func (f *FS) sorter() {
	select {
	case <-f.ctx.Done():
		return
	case <-f.index.bucket.unsorted:
	}
	for from := key2(keyEntry, 0, 0); !f.index.bucket.sorted.Load(); {
		next, err := f.sortSome(from)
		if err == nil {
			from = next
		} else if f.Err() != nil || retry.Sleep(f.ctx, f.opts.WriteDelay) != nil { // Space may become free.
			return
		}
	}
}

// sortSome sorts entries of the first directory that has any from a key on, and returns where to continue.
func (f *FS) sortSome(from key) (next key, err error) {
	found := false
	if err := f.enter(); err != nil {
		return next, err
	}
	defer f.exit()
	err = f.index.scan(from.two(), []byte{keyEntry + 1}, func(k, _ []byte) (bool, error) {
		copy(from[:], k)
		found = true
		return false, nil
	})
	if err == nil && found {
		err = f.admit(f.open, entryBytes)
	}
	if err == nil {
		err = f.begin()
	}
	if err != nil {
		return next, err
	}
	defer f.end()
	if !found {
		b := f.index.batch()
		b.set([]byte{keyAllSorted}, nil)
		err := b.commit()
		f.index.bucket.sorted.Store(err == nil)
		return next, err
	}
	ino := beUint64(from[1:])
	next = key2(keyEntry, ino+1, 0)
	dir, err := f.dir(ino)
	if err == ErrStale { // It was removed meanwhile.
		return next, nil
	}
	if err != nil {
		return next, err
	}
	defer f.release(dir)
	b, n, end := f.index.batch(), 0, next
	err = f.index.scan(from.two(), end.two(), func(k, v []byte) (bool, error) {
		n++
		if n > sortBatch {
			copy(next[:], k)
			return false, nil
		}
		e, err := decodeEntry(v)
		b.addSorted(ino, e)
		return err == nil, err
	})
	if err != nil {
		b.cancel()
		return next, err
	}
	return next, b.commit()
}

// SortedEntry is a name in a directory. A directory's name ends in a slash, so a walk that takes
// entries in byte order finds whole paths in byte order.
type SortedEntry struct {
	Name string
	Ino  uint64
}

// Sorted returns the first limit entries of a directory whose names are not below from, in byte
// order. Unless the file system is a bucket with all names sorted, it reads the whole directory.
func (c *Client) Sorted(ino uint64, from string, limit int) (list []SortedEntry, err error) {
	f := c.f
	if err := f.enter(); err != nil {
		return nil, err
	}
	defer f.exit()
	if f.index.bucket.sorted.Load() {
		err = f.scanNames(sortedKey(ino, from), func(k, v []byte) (bool, error) {
			child, err := decodeCount(v)
			list = append(list, SortedEntry{string(k[9:]), uint64(child)})
			return len(list) < limit, err
		})
	} else {
		list, err = f.sortInMemory(ino, from, limit)
	}
	if err != nil {
		return nil, err
	}
	dir, err := f.dir(ino) // The changes that were seen have counted their commits once the lock is free.
	if err == nil {
		f.release(dir)
	} else if err != ErrStale {
		return nil, err
	}
	return list, nil
}

func (f *FS) sortInMemory(ino uint64, from string, limit int) (list []SortedEntry, err error) {
	keepFirst := func() {
		slices.SortFunc(list, func(a, b SortedEntry) int { return strings.Compare(a.Name, b.Name) })
		list = list[:min(len(list), limit)]
	}
	start := key1(keyEntry, ino)
	err = f.scanNames(start.one(), func(_, v []byte) (bool, error) {
		e, err := decodeEntry(v)
		if name := e.sortedName(); name >= from {
			list = append(list, SortedEntry{name, e.ino})
			if len(list) > 2*limit {
				keepFirst()
			}
		}
		return true, err
	})
	keepFirst()
	return list, err
}

// readSorted compares a bucket's two indexes of names, by sums of hashes.
func (c *checker) readSorted() error {
	complete := false
	if err := c.each(keyAllSorted, func(_, _ []byte) error { complete = true; return nil }); err != nil || !complete {
		return err
	}
	var sum uint64
	err := c.each(keyEntry, func(k, v []byte) error {
		if e, err := decodeEntry(v); err == nil { // readEntries reports the others.
			sum += xxhash.Sum64(binary.LittleEndian.AppendUint64(sortedKey(beUint64(k[1:]), e.sortedName()), e.ino))
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = c.each(keySorted, func(k, v []byte) error {
		sum -= xxhash.Sum64(slices.Concat(k, v))
		return nil
	})
	if err == nil && sum != 0 {
		c.wrong("the names in byte order are not those of the directories")
	}
	return err
}
