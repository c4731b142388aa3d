package fs

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"
)

// These values select a version in place of its sequence number.
const (
	LatestVersion = 0
	// NullVersion is the file at the key's path if S3 has not versioned it, or else the last version that was such a
	// file or was put while versioning was suspended.
	NullVersion = 1
)

// keyView has the inodes of one key. Its user holds history.mu, so only files that are no versions can change meanwhile.
type keyView struct {
	f         *FS
	key, name string
	isDir     bool
	rec       keyRecord
	renamed   int64 // A directory above the key was last renamed then.

	dir, at *inode // These are the key's directory and what has its name there. Either may be nil.
	entry   entry
	current *inode // This is at, if that is the key's object. lock sets it.
	pinned  []*inode
	locked  bool
}

// viewKey finds a key. With fix, it keeps the directories above from being renamed. The caller closes the view, also after an error.
func (f *FS) viewKey(key string, fix bool) (*keyView, error) {
	path, isDir := strings.CutSuffix(key, "/")
	names := strings.Split(path, "/")
	k := &keyView{f: f, key: key, name: names[len(names)-1], isDir: isDir}
	if slices.ContainsFunc(names, func(name string) bool { return checkName(name) != nil }) {
		return k, ErrInvalid
	}
	err := f.index.view(recordKey(key), func(v []byte) (err error) {
		k.rec, err = decodeKeyRecord(v)
		return err
	})
	if err != nil && err != ErrNotExist {
		return k, err
	}
	ino, renamed, err := f.descend(names[:len(names)-1], fix)
	if k.renamed = renamed; err == nil {
		k.dir, err = k.pin(ino)
	}
	if err == nil {
		k.dir.mu.Lock()
		if k.entry, err = f.find(k.dir, k.name); err == nil {
			k.at, err = k.pin(k.entry.ino)
		}
		k.dir.mu.Unlock()
	}
	if err == ErrNotExist || err == ErrNotDir || err == ErrStale {
		err = nil
	}
	return k, err
}

// descend returns the directory of a path, and the last rename on the way. Each directory is fixed while it is
// known to be in a fixed one.
func (f *FS) descend(names []string, fix bool) (ino uint64, renamed int64, err error) {
	ino = Root
	for _, name := range names {
		dir, in, _, err := f.lockEntry(ino, name)
		if err != nil {
			return 0, 0, err
		}
		renamed = max(renamed, int64(in.rec.stamp))
		switch ino = in.ino; {
		case !in.isDir():
			err = ErrNotDir
		case fix && !dir.keepsPath():
			err = errKeyChanged
		case fix && !in.rec.fixed:
			in.rec.fixed = true
			b := f.index.batch()
			in.put(b)
			err = b.commit()
		}
		f.release(in)
		f.release(dir)
		if err != nil {
			return 0, 0, err
		}
	}
	return ino, renamed, nil
}

func (in *inode) keepsPath() bool { return in.ino == Root || in.rec.fixed }

func (k *keyView) pin(ino uint64) (*inode, error) {
	in, err := k.f.get(ino)
	if err == nil {
		k.pinned = append(k.pinned, in)
	}
	return in, err
}

// noncurrent pins up to limit versions that are not at the path, the newest first, from a sequence number down.
func (k *keyView) noncurrent(from uint64, limit int) (list []*inode, err error) {
	if k.rec.count == 0 || limit == 0 {
		return nil, nil
	}
	err = k.f.index.scan(historyKey(k.key, from), historyKey(k.key, 0), func(name, v []byte) (bool, error) {
		_, _, ino, err := decodeHistory(name, v)
		var in *inode
		if err == nil {
			in, err = k.pin(ino)
		}
		list = append(list, in)
		return len(list) < limit, storageError(err)
	})
	return list, err
}

// load pins the noncurrent version that a selector may mean, or returns nil.
func (k *keyView) load(selector uint64) (*inode, error) {
	if selector == LatestVersion {
		list, err := k.noncurrent(math.MaxUint64, 1)
		if err != nil || list == nil {
			return nil, err
		}
		return list[0], nil
	}
	if selector == NullVersion {
		selector = k.rec.null
	}
	v, err := k.f.index.get(historyKey(k.key, selector))
	if err == ErrNotExist {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	ino, err := decodeCount(v)
	if err != nil {
		return nil, err
	}
	in, err := k.pin(uint64(ino))
	return in, storageError(err)
}

// lock locks all pinned inodes. It returns errKeyChanged if a mount has changed what is at the path.
func (k *keyView) lock() error {
	slices.SortFunc(k.pinned, func(a, b *inode) int { return cmp.Compare(a.ino, b.ino) })
	k.eachOnce(func(in *inode) { in.mu.Lock() })
	k.locked = true
	if k.dir == nil {
		return nil
	}
	e, err := k.f.find(k.dir, k.name)
	switch {
	case err != nil && err != ErrNotExist:
		return err
	case k.dir.gone() || e.ino != k.entry.ino || e.cookie != k.entry.cookie:
		return errKeyChanged
	}
	if in := k.at; in != nil && in.isDir() == k.isDir {
		if o := in.object(); o.IsKey() {
			k.current = in
		}
	}
	return nil
}

func (k *keyView) eachOnce(fn func(*inode)) {
	for i, in := range k.pinned {
		if i == 0 || in != k.pinned[i-1] {
			fn(in)
		}
	}
}

func (k *keyView) close() {
	if k.locked {
		k.eachOnce(func(in *inode) { in.mu.Unlock() })
	}
	for _, in := range k.pinned {
		k.f.put(in)
	}
}

// hasPlain reports whether the key's object is one that S3 has not versioned.
func (k *keyView) hasPlain() bool { return k.current != nil && k.current.rec.Sequence == 0 }

func (k *keyView) isNull(in *inode) bool {
	return in.rec.Sequence == 0 || in.rec.Sequence == k.rec.null && !k.hasPlain()
}

// choose returns the version that a selector means, or nil. loaded is what load has returned for it.
func (k *keyView) choose(selector uint64, loaded *inode) *inode {
	if in := k.current; in != nil && (selector == LatestVersion || selector == in.rec.Sequence || selector == NullVersion && k.isNull(in)) {
		return in
	}
	return loaded
}

// describe returns a locked version. newest is what load has returned for LatestVersion.
func (k *keyView) describe(in, newest *inode) Object {
	o := in.object()
	o.Null, o.Latest = k.isNull(in), in == cmp.Or(k.current, newest)
	o.Sole = o.Latest && k.rec.count == min(o.Sequence, 1)
	if k.isDir && !o.Marker {
		o.Mode = o.Mode&^typeMask | modeDir
	}
	o.DateAsVersion(k.renamed)
	return o
}

// readKey calls read with a view of a key, again if a mount changes the key meanwhile.
func (c *Client) readKey(key string, read func(*keyView) error) (err error) {
	f := c.f
	if err := c.awaitWritesToKey(key); err != nil {
		return err
	}
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	f.history.mu.RLock()
	defer f.history.mu.RUnlock()
	for range maxKeyRaces {
		var k *keyView
		if k, err = f.viewKey(key, false); err == nil {
			err = read(k)
		}
		k.close()
		if err != errKeyChanged {
			break
		}
	}
	return cmp.Or(err, f.index.confirm(nil))
}

// awaitWritesToKey is awaitWritesTo for a key.
func (c *Client) awaitWritesToKey(key string) error {
	if !c.f.leases.used.Load() {
		return nil
	}
	dir, name, err := c.f.parentOf(key)
	if err != nil || dir == 0 {
		return err
	}
	return c.awaitWritesTo(dir, name)
}

// parentOf returns the directory of a key, or 0 if there is none, and the key's name there.
func (f *FS) parentOf(key string) (dir uint64, name string, err error) {
	if err := f.enter(); err != nil {
		return 0, "", err
	}
	defer f.exit()
	names := strings.Split(strings.TrimSuffix(key, "/"), "/")
	dir, _, err = f.descend(names[:len(names)-1], false)
	return dir, names[len(names)-1], failure(err)
}

// FindVersion is FindObject for a version of a key, which may be a delete marker. It returns ErrNotExist if there is none.
func (c *Client) FindVersion(key string, selector uint64) (o Object, err error) {
	defer c.f.did(opLookup, time.Now())
	durable := false
	err = c.readKey(key, func(k *keyView) error {
		var loaded *inode
		var err error
		if !k.atPath(selector) {
			loaded, err = k.load(selector)
		}
		if err := cmp.Or(err, k.lock()); err != nil {
			return err
		}
		in := k.choose(selector, loaded)
		if in == nil {
			return ErrNotExist
		}
		if in.published == 0 {
			in.published = c.f.index.done.Load()
		}
		o, durable = k.describe(in, nil), c.f.index.synced.Load() >= in.published
		o.Latest = o.Latest || selector == LatestVersion
		c.Hold(in.ino)
		return nil
	})
	if err == nil && !durable {
		err = c.SyncObjects()
	}
	if err != nil && o.Ino != 0 {
		c.Forget(o.Ino, 1)
	}
	return o, err
}

// atPath reports whether a selector certainly means the file at the path, so that the history need not be read.
func (k *keyView) atPath(selector uint64) bool {
	return selector == LatestVersion && !k.isDir && k.at != nil && k.entry.kind == modeReg>>12
}

// Versions returns up to limit versions of a key as they are at one moment, the newest first. Unless after is
// LatestVersion, they are older than that version, which need not exist any more.
func (c *Client) Versions(key string, after uint64, limit int) (list []Object, err error) {
	err = c.readKey(key, func(k *keyView) error {
		from := after - 1
		if after == NullVersion { // Without the null version, repeating some is better than skipping any.
			from = k.rec.null - 1
			if k.at != nil && k.isPlainAtPath() {
				from = math.MaxUint64
			}
		}
		newest, errNewest := k.load(LatestVersion)
		older, err := k.noncurrent(from, limit)
		if err := cmp.Or(errNewest, err, k.lock()); err != nil {
			return err
		}
		if in := k.current; in != nil && (after == LatestVersion || in.rec.Sequence != 0 && in.rec.Sequence <= from) {
			older = slices.Insert(older, 0, in)
		}
		for _, in := range older[:min(len(older), limit)] {
			list = append(list, k.describe(in, newest))
		}
		return nil
	})
	return list, err
}

// isPlainAtPath is hasPlain before the view is locked.
func (k *keyView) isPlainAtPath() bool {
	k.at.mu.Lock()
	defer k.at.mu.Unlock()
	o := k.at.object()
	return o.IsKey() && o.IsDir() == k.isDir && o.Sequence == 0
}

// VersionedKeys returns the first limit keys, from one on, that have a version with a sequence number.
func (c *Client) VersionedKeys(from string, limit int) (keys []string, err error) {
	if err := c.f.enter(); err != nil {
		return nil, err
	}
	defer c.f.exit()
	err = c.f.index.scanRewritten(recordKey(from), []byte{keyObject + 1}, func(k, _ []byte) (bool, error) {
		keys = append(keys, string(k[1:]))
		return len(keys) < limit, nil
	})
	return keys, err
}
