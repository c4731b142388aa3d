package fs

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/atollstore/atoll/internal/base/budget"
)

// A removed name leaves a tombstone in the index, and every listing steps over it until Pebble compacts it. A directory
// that serves as a queue would get slower with every job. So once the listings of a directory have wasted enough steps,
// a range of its keys is kept in memory and listed from there (F17).

const (
	// minWastedSteps is how many steps the listings of a directory waste before its names are cached.
	minWastedSteps = 4096
	// harmlessSteps is how many wasted steps of one listing are not counted.
	harmlessSteps = 32
	// maxCachedNames bounds the range of one directory. The index has the names beyond it.
	maxCachedNames = 2048
	// maxNameCacheBytes bounds the ranges of one file system.
	maxNameCacheBytes = 16 << 20
	// nameBytes and rangeBytes are about what a name and a range take beside their keys and values.
	nameBytes, rangeBytes = 64, 256
	// namesPerCopy is how many names a listing takes from the cache at once.
	namesPerCopy = 64
)

// nameCache holds ranges of the keys of directories.
type nameCache struct {
	memory *budget.Part // The cache counts in the memory of the inodes.
	used   atomic.Int64

	mu     sync.Mutex
	ranges map[dirKey]*nameRange
}

// dirKey is the prefix of a directory's keys, in the order of cookies or of bytes.
type dirKey [9]byte

// nameRange has all records from one key up to another, in order. A range that only counts steps is empty.
type nameRange struct {
	from, to string
	records  []nameRecord
	bytes    int64
	wasted   int // It starts below zero after a load, so that loads never cost more than the listings have wasted.
}

// nameRecord is never changed. In a batch, a nil value stands for a deletion.
type nameRecord struct{ key, value []byte }

func (r nameRecord) size() int64 { return int64(len(r.key) + len(r.value) + nameBytes) }

func newNameRecord(k, v []byte) nameRecord { return nameRecord{bytes.Clone(k), bytes.Clone(v)} }

func (r *nameRange) covers(k []byte) bool { return r != nil && r.from <= string(k) && string(k) < r.to }

func (r *nameRange) search(k []byte) (int, bool) {
	return slices.BinarySearchFunc(r.records, k, func(r nameRecord, k []byte) int { return bytes.Compare(r.key, k) })
}

// scanNames is index.scan for the keys of a directory from one on. The caller has not locked the directory.
func (f *FS) scanNames(from []byte, fn func(k, v []byte) (bool, error)) error {
	c, end := &f.index.names, key1(from[0], beUint64(from[1:])+1)
	at := from
	for c.used.Load() > 0 {
		var buf [namesPerCopy]nameRecord
		records, next := c.copy(buf[:0], at)
		if next == nil {
			break
		}
		if err := f.index.confirm(nil); err != nil {
			return err
		}
		for _, r := range records {
			if more, err := fn(r.key, r.value); !more || err != nil {
				return err
			}
		}
		if at = next; bytes.Equal(at, end.one()) {
			return nil
		}
	}
	wasted, err := f.index.scanCounting(at, end.one(), fn)
	if err == nil && wasted > harmlessSteps && c.noteWaste(dirKey(from), wasted) {
		f.loadNames(from, end.one())
	}
	return err
}

// copy appends the next cached records from a key on, and returns the key after them. That is nil if none are cached.
func (c *nameCache) copy(buf []nameRecord, from []byte) (_ []nameRecord, next []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.ranges[dirKey(from)]
	if !r.covers(from) {
		return nil, nil
	}
	i, _ := r.search(from)
	if rest := r.records[i:]; len(rest) > namesPerCopy {
		return append(buf, rest[:namesPerCopy]...), rest[namesPerCopy].key
	}
	return append(buf, r.records[i:]...), []byte(r.to)
}

// noteWaste counts the steps that a listing has wasted, and reports whether the directory's names are due to be loaded.
func (c *nameCache) noteWaste(dir dirKey, steps int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.ranges[dir]
	if r == nil {
		r = &nameRange{bytes: rangeBytes}
		c.put(dir, r)
	}
	if r.wasted += steps; r.wasted < minWastedSteps {
		return false
	}
	r.wasted = 0
	return true
}

// loadNames caches a directory's records from a key on. It extends a range that has this key, and replaces any other.
// If it fails, listings go on without the cache.
func (f *FS) loadNames(from, end []byte) {
	dir, err := f.dir(beUint64(from[1:])) // No batch changes the names of a locked directory.
	if err != nil {
		return
	}
	defer f.release(dir)
	c, r := &f.index.names, nameRange{from: string(from), to: string(from), bytes: rangeBytes}
	c.mu.Lock()
	if old := c.ranges[dirKey(from)]; old.covers(from) {
		r, r.records = *old, slices.Clone(old.records)
	}
	c.mu.Unlock()
	if len(r.records) == maxCachedNames {
		return
	}
	start := []byte(r.to)
	r.to = string(end)
	wasted, err := f.index.scanCounting(start, end, func(k, v []byte) (bool, error) {
		if len(r.records) == maxCachedNames {
			r.to = string(k)
			return false, nil
		}
		record := newNameRecord(k, v)
		r.records, r.bytes = append(r.records, record), r.bytes+record.size()
		return true, nil
	})
	if err != nil {
		return
	}
	r.wasted = -wasted
	c.mu.Lock()
	defer c.mu.Unlock()
	c.put(dirKey(from), &r)
}

// put gives a directory a range, or none. The caller holds c.mu.
func (c *nameCache) put(dir dirKey, r *nameRange) {
	if old := c.ranges[dir]; old != nil {
		delete(c.ranges, dir)
		c.count(-old.bytes)
	}
	if r == nil {
		return
	}
	if c.ranges == nil {
		c.ranges = map[dirKey]*nameRange{}
	}
	c.shrink(r.bytes)
	c.ranges[dir] = r
	c.count(r.bytes)
}

func (c *nameCache) count(bytes int64) {
	c.used.Add(bytes)
	c.memory.Add(bytes)
}

// shrink drops ranges until so many more bytes fit. The caller holds c.mu.
func (c *nameCache) shrink(bytes int64) {
	limit := min(c.memory.Limit()/2, maxNameCacheBytes)
	for dir := range c.ranges {
		if c.used.Load()+bytes <= limit {
			return
		}
		c.put(dir, nil)
	}
}

// trim drops what exceeds the cache's limit.
func (c *nameCache) trim() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shrink(0)
}

// noteName remembers a change of a locked directory's key for the cache. A nil value deletes it.
func (b *batch) noteName(k, v []byte) {
	if (k[0] == keyEntry || k[0] == keySorted) && b.ix.names.used.Load() > 0 {
		b.names = append(b.names, newNameRecord(k, v))
	}
}

// apply makes the changes of a committed batch, all at once.
func (c *nameCache) apply(changes []nameRecord) {
	if len(changes) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, change := range changes {
		if r := c.ranges[dirKey(change.key)]; r.covers(change.key) {
			before := r.bytes
			r.apply(change)
			c.count(r.bytes - before)
		}
	}
}

func (r *nameRange) apply(change nameRecord) {
	i, found := r.search(change.key)
	if found {
		r.remove(i)
	}
	if change.value != nil {
		r.records, r.bytes = slices.Insert(r.records, i, change), r.bytes+change.size()
	}
	if len(r.records) > maxCachedNames {
		r.to = string(r.records[maxCachedNames].key)
		r.remove(maxCachedNames)
	}
}

func (r *nameRange) remove(i int) {
	r.bytes -= r.records[i].size()
	r.records = slices.Delete(r.records, i, i+1)
}
