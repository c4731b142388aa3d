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
	// nameBytes and dirBytes are about what a name and a directory take beside keys and values.
	nameBytes, dirBytes = 80, 256
)

// nameCache holds ranges of the keys of directories.
type nameCache struct {
	memory *budget.Part
	used   atomic.Int64

	mu   sync.Mutex
	dirs map[dirKey]*cachedDir
}

// dirKey is the prefix of a directory's keys, in the order of cookies or of bytes.
type dirKey [9]byte

// cachedDir is a directory whose listings have wasted steps.
type cachedDir struct {
	names   nameRange // It is empty until the first load.
	wasted  int       // It starts below zero after a load, so that loads cost no more than listings have wasted.
	loading bool
	pending []*nameRecord // These changes were made during the load.
}

// nameRange has all records from one key up to another, in order. Its slice is replaced, never changed, so that a
// listing sees one state.
type nameRange struct {
	from, to string
	records  []*nameRecord
	bytes    int64
}

// nameRecord is never changed. Among changes, a nil value stands for a deletion.
type nameRecord struct{ key, value []byte }

func newNameRecord(k, v []byte) *nameRecord { return &nameRecord{bytes.Clone(k), bytes.Clone(v)} }

func (r *nameRecord) size() int64 { return int64(len(r.key) + len(r.value) + nameBytes) }

func (r *nameRange) covers(k []byte) bool { return r.from <= string(k) && string(k) < r.to }

func (r *nameRange) search(k []byte) (int, bool) {
	return slices.BinarySearchFunc(r.records, k, func(r *nameRecord, k []byte) int { return bytes.Compare(r.key, k) })
}

// apply makes a change if it is in the range.
func (r *nameRange) apply(change *nameRecord) {
	if !r.covers(change.key) {
		return
	}
	i, found := r.search(change.key)
	rest := r.records[i:]
	if found {
		rest, r.bytes = rest[1:], r.bytes-rest[0].size()
	}
	var added []*nameRecord
	if change.value != nil {
		added, r.bytes = []*nameRecord{change}, r.bytes+change.size()
	}
	r.records = slices.Concat(r.records[:i], added, rest)
	if len(r.records) > maxCachedNames {
		last := r.records[maxCachedNames]
		r.to, r.records, r.bytes = string(last.key), r.records[:maxCachedNames], r.bytes-last.size()
	}
}

// scanNames is index.scan for the keys of a directory from one on. The caller has not locked the directory.
func (f *FS) scanNames(from []byte, fn func(k, v []byte) (bool, error)) error {
	c, at, end := &f.index.names, from, key1(from[0], beUint64(from[1:])+1)
	if r := c.rangeOf(dirKey(from)); r.covers(from) {
		if err := f.index.confirm(nil); err != nil {
			return err
		}
		i, _ := r.search(from)
		for _, record := range r.records[i:] {
			if more, err := fn(record.key, record.value); !more || err != nil {
				return err
			}
		}
		if at = []byte(r.to); bytes.Equal(at, end.one()) {
			return nil
		}
	}
	wasted, err := f.index.scanCounting(at, end.one(), fn)
	if err == nil && wasted > harmlessSteps && c.noteWaste(dirKey(from), wasted) {
		f.loadNames(from, end.one())
	}
	return err
}

func (c *nameCache) rangeOf(dir dirKey) (r nameRange) {
	if c.used.Load() == 0 {
		return r
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.dirs[dir]; d != nil {
		r = d.names
	}
	return r
}

// noteWaste counts the steps that a listing has wasted, and reports whether the directory's names are due to be loaded.
func (c *nameCache) noteWaste(dir dirKey, steps int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.dirs[dir]
	if d == nil {
		if c.dirs == nil {
			c.dirs = map[dirKey]*cachedDir{}
		}
		c.shrink(dirBytes)
		d = &cachedDir{}
		c.dirs[dir] = d
		c.count(dirBytes)
	}
	d.wasted += steps
	return d.wasted >= minWastedSteps
}

// loadNames caches a directory's records from a key on. It extends a range that has this key, and replaces any other.
// If it fails, listings go on without the cache.
func (f *FS) loadNames(from, end []byte) {
	c := &f.index.names
	d, r := c.beginLoad(from)
	if d == nil {
		return
	}
	wasted, start := 0, []byte(r.to)
	r.to = string(end)
	dir, err := f.dir(beUint64(from[1:]))
	if err == nil {
		f.release(dir) // Batches that began while the cache was empty, and so do not tell it, have ended.
		wasted, err = f.index.scanCounting(start, end, func(k, v []byte) (bool, error) {
			if len(r.records) == maxCachedNames {
				r.to = string(k)
				return false, nil
			}
			record := newNameRecord(k, v)
			r.records, r.bytes = append(r.records, record), r.bytes+record.size()
			return true, nil
		})
	}
	c.endLoad(dirKey(from), d, r, wasted, err)
}

// endLoad gives a directory the range that was loaded, unless the load has failed or the directory was dropped meanwhile.
func (c *nameCache) endLoad(dir dirKey, d *cachedDir, r nameRange, wasted int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pending := d.pending
	d.loading, d.pending, d.wasted = false, nil, -wasted
	if err != nil || c.dirs[dir] != d {
		return
	}
	for _, change := range pending {
		r.apply(change)
	}
	c.count(r.bytes - d.names.bytes)
	d.names = r
	c.shrink(0)
}

// beginLoad returns the range that a load extends. The directory is nil if there is nothing to load.
func (c *nameCache) beginLoad(from []byte) (*cachedDir, nameRange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d, r := c.dirs[dirKey(from)], nameRange{from: string(from), to: string(from)}
	if d == nil || d.loading {
		return nil, r
	}
	if d.wasted = 0; d.names.covers(from) {
		if len(d.names.records) == maxCachedNames {
			return nil, r
		}
		r, r.records = d.names, slices.Clone(d.names.records)
	}
	d.loading = true
	return d, r
}

func (c *nameCache) count(bytes int64) {
	c.used.Add(bytes)
	c.memory.Add(bytes)
}

// shrink drops directories until so many more bytes fit. The caller holds c.mu.
func (c *nameCache) shrink(bytes int64) {
	limit := min(c.memory.Limit(), maxNameCacheBytes)
	for dir, d := range c.dirs {
		if c.used.Load()+bytes <= limit {
			return
		}
		delete(c.dirs, dir)
		c.count(-dirBytes - d.names.bytes)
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
	if (k[0] == keyEntry || k[0] == keySorted) && (len(b.names) > 0 || b.ix.names.used.Load() > 0) {
		b.names = append(b.names, newNameRecord(k, v))
	}
}

// apply makes the changes of a committed batch, all at once.
func (c *nameCache) apply(changes []*nameRecord) {
	if len(changes) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, change := range changes {
		if d := c.dirs[dirKey(change.key)]; d != nil {
			before := d.names.bytes
			d.names.apply(change)
			c.count(d.names.bytes - before)
			if d.loading {
				d.pending = append(d.pending, change)
			}
		}
	}
}
