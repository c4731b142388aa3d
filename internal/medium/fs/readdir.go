package fs

import (
	"cmp"
	"time"
)

// Entry is a name in a directory.
type Entry struct {
	Name   string
	Ino    uint64
	Mode   uint32 // type bits only
	Cookie uint64 // ReadDir goes on behind the entry from here
}

// ReadDir calls fn with the entries of a directory that come after a cookie, 0 for
// all, until it returns false. "." and ".." come first. What is there all the time
// is seen exactly once, whatever else comes and goes.
func (c *Client) ReadDir(ino, cookie uint64, fn func(e *Entry) bool) error {
	defer c.f.did(opReadDir, time.Now())
	if err := c.f.enter(); err != nil {
		return err
	}
	defer c.f.exit()

	f := c.f
	dir, err := f.get(ino)
	if err != nil {
		return err
	}
	defer f.put(dir)
	if !dir.isDir() {
		return ErrNotDir
	}
	dir.mu.Lock()
	parent, gone := dir.rec.parent, dir.gone()
	dir.mu.Unlock()
	e := Entry{Name: ".", Ino: ino, Mode: modeDir, Cookie: 1}
	if cookie < 1 && !fn(&e) {
		return nil
	}
	e = Entry{Name: "..", Ino: parent, Mode: modeDir, Cookie: 2}
	if cookie < 2 && !fn(&e) || gone {
		return nil
	}
	from := key2(keyEntry, ino, max(cookie+1, firstCookie))
	return f.scanNames(from.two(), func(k, v []byte) (bool, error) {
		d, err := decodeEntry(v)
		e = Entry{Name: d.name, Ino: d.ino, Mode: uint32(d.kind) << 12, Cookie: beUint64(k[9:])}
		return err == nil && fn(&e), err
	})
}

// ReadDirAttr is ReadDir with the attributes of each entry, which the client then
// holds if fn returned true. "." and ".." have none. Attributes that cannot be read are an error.
func (c *Client) ReadDirAttr(ino, cookie uint64, fn func(e *Entry, a *Attr) bool) error {
	if err := c.awaitWritesIn(ino); err != nil {
		return err
	}
	var unread error
	err := c.ReadDir(ino, cookie, func(e *Entry) bool {
		if e.Cookie < firstCookie {
			return fn(e, nil)
		}
		c.hold(e.Ino)
		a, err := c.attr(e.Ino)
		if err != nil || a.Nlink == 0 {
			c.unhold(e.Ino)
			if err != ErrStale { // else it was removed meanwhile
				unread = err
			}
			return unread == nil
		}
		if !fn(e, &a) {
			c.unhold(e.Ino)
			return false
		}
		return true
	})
	return cmp.Or(err, unread)
}

const (
	// browsedEntries is up to how many entries a directory is taken to be read for their
	// attributes; browsedReads for how many reads that holds after a name was looked up.
	browsedEntries = 32 << 10
	browsedReads   = 64
)

// Browsed tells whether who reads a directory is likely to want all attributes, too. A
// very large one is often read for names alone, and attributes would fill memory.
func (c *Client) Browsed(ino uint64) bool {
	dir, err := c.f.enterInode(ino)
	if err != nil {
		return false
	}
	defer c.f.exitInode(dir)
	dir.browsed = max(dir.browsed-1, 0)
	return dir.rec.entries <= browsedEntries || dir.browsed > 0
}

func (c *Client) unhold(ino uint64) {
	if c.o.Hold {
		c.Forget(ino, 1)
	}
}
