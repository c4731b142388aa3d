package fs

import (
	"cmp"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// MaxName is the longest name in bytes.
	MaxName = 255
	// MaxTarget is the longest target of a symbolic link in bytes.
	MaxTarget = 4095
	// maxLinks is how many names an inode may have.
	maxLinks = 1 << 20
)

// checkName tells whether an entry may be called so.
func checkName(name string) error {
	switch {
	case len(name) > MaxName:
		return ErrNameTooLong
	case name == "":
		return ErrNotExist
	case name == "." || name == "..":
		return ErrExist
	case strings.IndexByte(name, '/') >= 0 || strings.IndexByte(name, 0) >= 0:
		return ErrInvalid
	}
	return nil
}

// dir returns a directory, pinned and locked.
func (f *FS) dir(ino uint64) (*inode, error) {
	in, err := f.get(ino)
	if err != nil {
		return nil, err
	}
	if !in.isDir() {
		f.put(in)
		return nil, ErrNotDir
	}
	in.mu.Lock()
	return in, nil
}

func (f *FS) release(in *inode) {
	in.mu.Unlock()
	f.put(in)
}

// enterInode begins a call that reads one inode, and returns the inode pinned and locked.
// Unless it fails, exitInode ends the call.
func (f *FS) enterInode(ino uint64) (*inode, error) {
	if err := f.enter(); err != nil {
		return nil, err
	}
	in, err := f.get(ino)
	if err != nil {
		f.exit()
		return nil, err
	}
	in.mu.Lock()
	return in, nil
}

func (f *FS) exitInode(in *inode) {
	f.release(in)
	f.exit()
}

// find returns the entry of a name in a locked directory. With ErrNotExist the
// cookie is what a new entry of that name would get.
func (f *FS) find(dir *inode, name string) (e entry, err error) {
	if dir.absent.name == name && name != "" { // who makes a file has just looked it up
		return dir.absent, ErrNotExist
	}
	if e, err = f.seek(dir, name); err == ErrNotExist {
		dir.absent = entry{name: name, cookie: e.cookie}
	}
	return e, err
}

// seek is find in the index.
func (f *FS) seek(dir *inode, name string) (e entry, err error) {
	first := f.cookie(name)
	k := key2(keyEntry, dir.ino, first)
	if dir.rec.flags&flagCollided == 0 && f.index.removed.has(k) {
		return entry{cookie: first}, cmp.Or(f.index.confirm(nil), ErrNotExist)
	}
	err = f.index.view(k.two(), func(v []byte) (err error) {
		e, err = decodeEntry(v)
		return err
	})
	e.cookie = first
	if err == nil && e.name == name || err == ErrNotExist && dir.rec.flags&flagCollided == 0 {
		return e, err
	}
	if err != nil && err != ErrNotExist {
		return e, err
	}
	return f.findSlot(dir, name, first)
}

// cookie returns the first cookie that an entry of this name may have.
func (f *FS) cookie(name string) uint64 {
	c := cookieOf(name)
	if f.opts.fewHashes {
		c = (c>>slotBits&1 + 1) << slotBits
	}
	return c
}

// findSlot is find among names of equal hash.
func (f *FS) findSlot(dir *inode, name string, first uint64) (found entry, err error) {
	from, to := key2(keyEntry, dir.ino, first), key2(keyEntry, dir.ino, first+1<<slotBits)
	free, there := first, false
	err = f.index.scan(from.two(), to.two(), func(k, v []byte) (bool, error) {
		e, err := decodeEntry(v)
		e.cookie = beUint64(k[9:])
		if e.cookie == free {
			free++
		}
		if err == nil && e.name == name {
			found, there = e, true
		}
		return !there, err
	})
	switch {
	case err != nil || there:
		return found, err
	case free == first+1<<slotBits:
		return entry{}, ErrNoSpace
	}
	return entry{cookie: free}, ErrNotExist
}

// enterName adds an entry to a batch; cookie is what find said.
func (f *FS) enterName(b *batch, dir *inode, cookie uint64, name string, in *inode) {
	if cookie%(1<<slotBits) != 0 {
		dir.rec.flags |= flagCollided
	}
	dir.absent, in.published = entry{}, 0
	var room [9 + MaxName]byte
	k := key2(keyEntry, dir.ino, cookie)
	e := entry{ino: in.ino, kind: uint8(in.rec.mode >> 12), name: name}
	b.set(k.two(), appendEntry(room[:0], e))
	b.addSorted(dir.ino, e)
	f.index.removed.forget(k)
}

func (f *FS) dropName(b *batch, dir *inode, cookie uint64) {
	dir.absent = entry{}
	k := key2(keyEntry, dir.ino, cookie)
	b.delete(k.two())
	b.deleted += int64(2 * len(k))
	f.index.removed.add(k)
}

// Lookup returns what a name in a directory means.
func (c *Client) Lookup(parent uint64, name string) (Attr, error) {
	defer c.f.did(opLookup, time.Now())
	if err := c.f.enter(); err != nil {
		return Attr{}, err
	}
	defer c.f.exit()

	if len(name) > MaxName {
		return Attr{}, ErrNameTooLong
	}
	f := c.f
	if name == "." { // also of a file: who has its number asks so
		a, err := c.Attr(parent)
		if err == nil && a.Nlink == 0 {
			err = ErrStale // what is open its kernel finds by itself
		}
		if err == nil {
			c.hold(parent)
		}
		return a, err
	}
	dir, err := f.dir(parent)
	if err != nil {
		return Attr{}, err
	}
	var e entry
	if name == ".." {
		e.ino = dir.rec.parent
	} else {
		e, err = f.find(dir, name)
	}
	if err == nil {
		c.hold(e.ino) // so that it is there when the directory is unlocked
		dir.browsed = browsedReads
	}
	f.release(dir)
	if err != nil {
		return Attr{}, err
	}
	a, err := c.Attr(e.ino)
	if err != nil && c.o.Hold {
		c.Forget(e.ino, 1)
	}
	if err == ErrStale {
		err = ErrNotExist
	}
	return a, err
}

// Attr returns an inode's attributes.
func (c *Client) Attr(ino uint64) (Attr, error) {
	defer c.f.did(opAttr, time.Now())
	if err := c.awaitWrites(ino); err != nil {
		return Attr{}, err
	}
	return c.attr(ino)
}

func (c *Client) attr(ino uint64) (Attr, error) {
	if err := c.f.enter(); err != nil {
		return Attr{}, err
	}
	defer c.f.exit()

	in, err := c.f.get(ino)
	if err != nil {
		return Attr{}, err
	}
	in.mu.Lock()
	a := in.attr()
	c.f.release(in)
	return a, c.f.index.confirm(nil)
}

// Make says what a new inode is like.
type Make struct {
	Mode     uint32 // with the type
	Rdev     uint32
	UID, GID uint32
	Umask    uint32 // bits that Mode loses, unless the directory has a default ACL
	Target   string // of a symbolic link

	implicit bool // See MakeImplicit.
}

// Make makes a file, a directory, a symbolic link or a special file.
func (c *Client) Make(parent uint64, name string, m Make) (Attr, error) {
	defer c.f.did(opMake, time.Now())
	defer c.settle()
	f := c.f
	if ino, ok := c.madeBefore(); ok {
		return c.attr(ino)
	}
	if err := checkName(name); err != nil {
		return Attr{}, err
	}
	switch {
	case m.Mode&typeMask == modeLink && len(m.Target) > MaxTarget:
		return Attr{}, ErrNameTooLong
	case m.Mode&typeMask == modeLink && m.Target == "":
		return Attr{}, ErrNotExist
	case m.Mode&typeMask == 0:
		m.Mode |= modeReg
	}
	noSpace := c.admitName(len(m.Target))
	if err := c.revokeLeases(LeaseKey{Ino: parent}); err != nil {
		return Attr{}, err
	}
	if err := c.begin(); err != nil {
		return Attr{}, err
	}
	defer c.end()
	full := f.afford(f.ctx, parent, m.UID, 0, 1)
	dir, err := f.dir(parent)
	if err != nil {
		return Attr{}, err
	}
	defer f.release(dir)
	e, err := f.find(dir, name)
	if err == nil {
		return Attr{}, ErrExist
	}
	if err != ErrNotExist || dir.gone() {
		return Attr{}, err
	}
	if err := cmp.Or(f.forbid(dir, Immutable), f.forbidUnretained(dir, m.Mode), noSpace, full, f.purse.pay(1)); err != nil && c != f.trash.c { // else nothing could be removed
		return Attr{}, err
	}
	b := f.index.batch()
	in, err := c.born(b, dir, m)
	if err != nil {
		b.cancel()
		return Attr{}, err
	}
	f.enterName(b, dir, e.cookie, name, in)
	dir.rec.entries++
	if in.isDir() {
		dir.rec.nlink++
	}
	dir.touch(true, true)
	in.put(b)
	dir.put(b)
	if err := b.commit(); err != nil {
		return Attr{}, err
	}
	f.inodes.add(in)
	c.hold(in.ino)
	a := in.attr()
	f.put(in)
	c.tell(Change{Parent: parent, Name: name, Ino: parent})
	return a, nil
}

// born returns the inode that the client's call makes in a directory, which is locked.
func (c *Client) born(b *batch, dir *inode, m Make) (*inode, error) {
	ino, err := c.numberFor(b)
	if err != nil {
		return nil, err
	}
	c.mark(b, ino)
	in, err := c.f.born(b, dir, ino, m)
	in.noteWriter(c)
	return in, err
}

// born returns a new inode for a directory that is locked.
func (f *FS) born(b *batch, dir *inode, ino uint64, m Make) (*inode, error) {
	in := newInode(ino)
	now := time.Now().UnixNano()
	in.rec = record{
		mode: m.Mode, nlink: 1, uid: m.UID, gid: m.GID, rdev: m.Rdev, parent: dir.ino,
		atime: now, mtime: now, ctime: now, btime: now,
	}
	if dir.rec.mode&syscall.S_ISGID != 0 {
		in.rec.gid = dir.rec.gid
		if in.isDir() {
			in.rec.mode |= syscall.S_ISGID
		}
	}
	if in.isDir() {
		in.rec.nlink, in.rec.implicit = 2, m.implicit
	}
	if m.Mode&typeMask == modeLink {
		in.inline = []byte(m.Target)
		in.size = int64(len(m.Target))
		in.rec.size = in.size
	}
	has, err := f.inherit(b, dir, in)
	if !has {
		in.rec.mode &^= m.Umask & 0o777
	}
	return in, err
}

// Temp makes a file without a name. It goes when it is forgotten, unless Link has
// given it one. The client holds what it is returned.
func (c *Client) Temp(parent uint64, m Make) (Attr, error) {
	defer c.f.did(opMake, time.Now())
	f := c.f
	if ino, ok := c.madeBefore(); ok {
		return c.attr(ino)
	}
	if m.Mode&typeMask != 0 && m.Mode&typeMask != modeReg {
		return Attr{}, ErrInvalid
	}
	m.Mode |= modeReg
	if err := c.admitName(0); err != nil {
		return Attr{}, err
	}
	if err := c.begin(); err != nil {
		return Attr{}, err
	}
	defer c.end()
	dir, err := f.dir(parent)
	if err != nil {
		return Attr{}, err
	}
	defer f.release(dir)
	if err := f.forbid(dir, Immutable); err != nil {
		return Attr{}, err
	}
	b := f.index.batch()
	in, err := c.born(b, dir, m)
	if err != nil {
		b.cancel()
		return Attr{}, err
	}
	in.rec.nlink = 0
	in.temp = true
	in.bare(b)
	in.put(b)
	if err := b.commit(); err != nil {
		return Attr{}, err
	}
	f.inodes.add(in)
	c.Hold(in.ino)
	a := in.attr()
	f.put(in)
	return a, nil
}

// bare marks an inode that has no name and is in use still: it stays in memory.
func (in *inode) bare(b *batch) {
	in.orphan = true
	in.pins.Add(1)
	k := key1(keyOrphan, in.ino)
	b.set(k.one(), nil)
}

// named takes the mark away.
func (in *inode) named(b *batch) {
	in.orphan = false
	in.pins.Add(-1)
	k := key1(keyOrphan, in.ino)
	b.delete(k.one())
}

// gone tells that a directory was removed; it is locked.
func (in *inode) gone() bool { return in.dead || in.orphan }

// Readlink returns the target of a symbolic link.
func (c *Client) Readlink(ino uint64) (string, error) {
	in, err := c.f.enterInode(ino)
	if err != nil {
		return "", err
	}
	defer c.f.exitInode(in)
	if in.rec.mode&typeMask != modeLink {
		return "", ErrInvalid
	}
	return string(in.inline), nil
}

// Link gives a file one more name.
func (c *Client) Link(ino, parent uint64, name string) (Attr, error) {
	defer c.f.did(opMake, time.Now())
	defer c.settle()
	f := c.f
	if ino, ok := c.madeBefore(); ok {
		return c.attr(ino)
	}
	if err := checkName(name); err != nil {
		return Attr{}, err
	}
	noSpace := c.admitName(0)
	if err := c.revokeLeases(LeaseKey{Ino: parent}, LeaseKey{Ino: ino}); err != nil {
		return Attr{}, err
	}
	if err := c.begin(); err != nil {
		return Attr{}, err
	}
	defer c.end()
	in, err := f.get(ino)
	if err != nil {
		return Attr{}, err
	}
	defer f.put(in)
	dir, err := f.get(parent)
	if err != nil {
		return Attr{}, err
	}
	defer f.put(dir)
	if !dir.isDir() {
		return Attr{}, ErrNotDir
	}
	if in.isDir() {
		return Attr{}, ErrPerm
	}
	full := cmp.Or(noSpace, f.affordName(in, parent))
	lock2(in, dir)
	defer unlock2(in, dir)
	e, err := f.find(dir, name)
	switch {
	case err == nil:
		return Attr{}, ErrExist
	case err != ErrNotExist || dir.gone() || in.gone() && !in.temp:
		return Attr{}, err
	case in.rec.nlink >= maxLinks:
		return Attr{}, ErrTooManyLink
	case full != nil:
		return Attr{}, full
	}
	if err := cmp.Or(f.forbid(dir, Immutable), f.forbid(in, anyFlag), f.forbidUnretained(dir, in.rec.mode)); err != nil {
		return Attr{}, err
	}
	b := f.index.batch()
	if in.orphan {
		in.named(b)
	}
	c.mark(b, ino)
	in.another(b, dir.ino)
	f.enterName(b, dir, e.cookie, name, in)
	in.rec.parent = dir.ino
	in.rec.nlink++
	dir.rec.entries++
	in.touch(false, c != f.trash.c) // The removal that follows a link into the trash must find the file unchanged.
	dir.touch(true, true)
	in.put(b)
	dir.put(b)
	if err := b.commit(); err != nil {
		return Attr{}, err
	}
	c.hold(ino)
	c.tell(Change{Parent: parent, Name: name, Ino: parent, Child: ino})
	return in.attr(), nil
}

// lockEntry returns what a name means, with the directory, both pinned and locked.
func (f *FS) lockEntry(parent uint64, name string) (dir, in *inode, e entry, err error) {
	if dir, err = f.dir(parent); err != nil {
		return nil, nil, e, err
	}
	for {
		if e, err = f.find(dir, name); err == nil {
			in, err = f.get(e.ino)
		}
		if err != nil {
			f.release(dir)
			return nil, nil, e, err
		}
		if in.ino > dir.ino {
			in.mu.Lock()
			return dir, in, e, nil
		}
		if in.mu.TryLock() {
			return dir, in, e, nil
		}
		dir.mu.Unlock()
		lock2(in, dir)
		if now, err := f.find(dir, name); err == nil && now.ino == in.ino {
			return dir, in, now, nil
		}
		f.release(in)
	}
}

// Unlink takes a name from a file; without any it is deleted when nobody holds it, or kept
// in the trash.
func (c *Client) Unlink(parent uint64, name string) error {
	return c.UnlinkUnchanged(parent, name, nil)
}

// UnlinkUnchanged is Unlink, but returns ErrStale if the name has another inode, size or
// modification time than in seen, which may be nil.
func (c *Client) UnlinkUnchanged(parent uint64, name string, seen *Attr) error {
	if seen != nil && c.Trash() != 0 { // The trash must not take a file that then stays.
		if err := c.f.requireEntryUnchanged(parent, name, seen); err != nil {
			return err
		}
	}
	if err := c.bury(parent, name); err != nil {
		return err
	}
	return c.remove(parent, name, false, func(in *inode) error { return requireUnchanged(in, seen) })
}

// requireUnchanged returns ErrStale unless seen is nil, or describes the contents of a locked inode, which may be nil.
func requireUnchanged(in *inode, seen *Attr) error {
	if seen != nil && (in == nil || in.ino != seen.Ino || in.size != seen.Size || in.rec.mtime != seen.Mtime) {
		return ErrStale
	}
	return nil
}

// requireEntryUnchanged is requireUnchanged for what a name means now.
func (f *FS) requireEntryUnchanged(parent uint64, name string, seen *Attr) error {
	if err := f.enter(); err != nil {
		return err
	}
	defer f.exit()
	dir, in, _, err := f.lockEntry(parent, name)
	if err != nil {
		return err
	}
	defer f.release(dir)
	defer f.release(in)
	return requireUnchanged(in, seen)
}

// Rmdir removes an empty directory.
func (c *Client) Rmdir(parent uint64, name string) error {
	if name == "." {
		return ErrInvalid
	}
	if name == ".." {
		return ErrNotEmpty
	}
	if kept, err := c.buryDir(parent, name); kept || err != nil {
		return err
	}
	return c.remove(parent, name, true, nil)
}

// remove removes a name, unless allow, which may be nil, returns an error for its locked inode.
func (c *Client) remove(parent uint64, name string, wantDir bool, allow func(*inode) error) error {
	defer c.f.did(opRemove, time.Now())
	defer c.settle()
	f := c.f
	if len(name) > MaxName {
		return ErrNameTooLong
	}
	if err := c.revokeLeases(c.entryKeys(parent, name, true)...); err != nil {
		return err
	}
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	dir, in, e, err := f.lockEntry(parent, name)
	if err != nil {
		return err
	}
	b := f.index.batch()
	if err = cmp.Or(f.forbid(dir, anyFlag), f.forbid(in, anyFlag)); err == nil && allow != nil {
		err = allow(in)
	}
	if err == nil && in.isDir() && in.rec.entries == 0 {
		err = f.forbidKept(in)
	}
	switch {
	case err != nil:
	case wantDir && !in.isDir():
		err = ErrNotDir
	case !wantDir && in.isDir():
		err = ErrIsDir
	case wantDir && in.rec.entries > 0:
		err = ErrNotEmpty
	default:
		c.mark(b, 0)
		f.dropName(b, dir, e.cookie)
		b.dropSorted(dir.ino, e)
		dir.rec.entries--
		dir.touch(true, true)
		b.note(f.unname(in, dir, b))
		dir.put(b)
	}
	if err == nil {
		err = b.commit()
	} else {
		b.cancel()
	}
	if dir.rec.parent == f.trash.dir.Load() {
		f.trash.sweeper.due.Store(true)
	}
	ch := Change{Parent: parent, Name: name, Ino: parent, Child: in.ino}
	if in.gone() {
		ch.Gone = in.ino
	}
	f.release(in)
	f.release(dir)
	if err == nil {
		c.tell(ch)
	}
	return err
}

// unname takes one name from an inode. All are locked; dir is where the name was.
func (f *FS) unname(in, dir *inode, b *batch) error {
	in.touch(false, true)
	if in.isDir() {
		dir.rec.nlink--
		in.rec.nlink = 0
	} else {
		in.rec.nlink--
		in.names(b, dir.ino, -1)
	}
	if in.rec.nlink == 1 {
		in.comeHome(b, dir.ino)
	}
	if in.rec.nlink > 0 {
		in.put(b)
		return nil
	}
	in.count(b)
	if !f.held(in.ino) {
		return f.destroy(in, b)
	}
	in.bare(b)
	if in.rec.pages > 0 || len(in.segs) > 0 {
		f.reaper.unlinked.Store(time.Now().UnixNano())
	}
	return nil
}

// destroy deletes a locked inode that has no name.
func (f *FS) destroy(in *inode, b *batch) error {
	if err := f.cutExtents(in, 0, MaxFileSize/pageSize, b); err != nil {
		return err
	}
	for no, r := range in.regions {
		if r.keyed {
			k := key2(keyExtents, in.ino, uint64(no))
			b.delete(k.two())
		}
	}
	for _, s := range in.segs {
		f.dirty.bytes.Add(-int64(s.buf.Cap()))
		s.buf.Release()
	}
	in.segs, in.regions = nil, nil
	if in.rec.flags&flagXattrs != 0 {
		from, to := key1(keyAttr, in.ino), key1(keyAttr, in.ino+1)
		b.deleted += b.deleteEach(from.one(), to.one())
	}
	k := key1(keyInode, in.ino)
	b.delete(k.one())
	b.deleted += int64(recordSize + len(in.inline))
	if in.orphan {
		in.named(b)
	}
	in.dead = true
	in.rec.nlink = 0
	return nil
}

// Flags of Rename.
const (
	RenameNoReplace = unix.RENAME_NOREPLACE
	RenameExchange  = unix.RENAME_EXCHANGE
)

// Rename moves an entry, at one moment for everyone and for crashes.
func (c *Client) Rename(parent uint64, name string, newParent uint64, newName string, flags uint32) error {
	return c.renameLeaving(parent, name, newParent, newName, flags, move{})
}

// ReplaceUnchanged renames a file over another in its directory. It returns ErrStale if that one has changed, as UnlinkUnchanged does.
func (c *Client) ReplaceUnchanged(parent uint64, name, newName string, seen *Attr) error {
	return c.renameLeaving(parent, name, parent, newName, 0, move{seen: seen})
}

// RenameWhiteout is Rename that leaves a whiteout of overlayfs under the old name, at the same
// moment: a character device with the number 0, owned by uid and gid.
func (c *Client) RenameWhiteout(parent uint64, name string, newParent uint64, newName string, flags, uid, gid uint32) error {
	if flags&RenameExchange != 0 {
		return ErrInvalid
	}
	if err := c.admitName(0); err != nil {
		return err
	}
	return c.renameLeaving(parent, name, newParent, newName, flags, move{whiteout: &Make{Mode: syscall.S_IFCHR, UID: uid, GID: gid}})
}

func (c *Client) renameLeaving(parent uint64, name string, newParent uint64, newName string, flags uint32, m move) error {
	defer c.f.did(opRename, time.Now())
	f := c.f
	if flags&^uint32(RenameNoReplace|RenameExchange) != 0 || flags == RenameNoReplace|RenameExchange {
		return ErrInvalid
	}
	if err := checkName(newName); err != nil {
		return err
	}
	if flags != RenameNoReplace {
		if err := c.writeBeforeReplacing(parent, name, newParent, newName, flags == RenameExchange); err != nil {
			return err
		}
	}
	m.f, m.exchange, m.noReplace = f, flags&RenameExchange != 0, flags&RenameNoReplace != 0
	if flags == 0 && f.trash.keep.Load() != 0 {
		a, err := f.trash.c.Lookup(parent, name)
		if err == nil && !a.IsDir() && (parent != newParent || name != newName) {
			if err = m.rehearse(parent, name, newParent, newName); err == nil {
				err = c.bury(newParent, newName)
			}
		}
		if err != nil {
			return err
		}
	}
	return c.rename(parent, name, newParent, newName, m)
}

// rename is Rename with what else a move may be.
func (c *Client) rename(parent uint64, name string, newParent uint64, newName string, m move) error {
	defer c.settle()
	f := c.f
	if err := c.revokeForRename(LeaseKey{parent, name}, LeaseKey{newParent, newName}, &m); err != nil {
		return err
	}
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	if m.whiteout != nil {
		if err := cmp.Or(f.afford(f.ctx, parent, m.whiteout.UID, 0, 1), f.purse.pay(1)); err != nil {
			return err
		}
	}
	m.name, m.newName = name, newName
	if err := m.lock(parent, newParent); err != nil {
		return err
	}
	same := m.in == m.victim
	b := f.index.batch()
	err := m.refusal()
	if err == nil && !same {
		c.mark(b, 0)
		b.note(m.do(b))
	}
	if err == nil {
		err = b.commit()
	} else {
		b.cancel()
	}
	old := Change{Parent: parent, Name: name, Ino: parent, Child: m.in.ino}
	now := Change{Parent: newParent, Name: newName, Ino: newParent}
	if m.victim != nil {
		if now.Child = m.victim.ino; m.victim.gone() {
			now.Gone = now.Child
		}
	}
	m.unlock()
	if m.moving {
		f.quotas.forget()
	}
	if err == nil && !same {
		c.tell(old)
		c.tell(now)
	}
	return err
}

// move is a rename under way.
type move struct {
	f                   *FS
	name, newName       string
	exchange, noReplace bool
	empty               bool // it has to be an empty directory

	whiteout *Make // what is made under the old name, or nil
	seen     *Attr // what the new name must still mean, or nil

	from, to   *inode // directories
	in, victim *inode // victim is nil if the new name is free
	e, ve      entry
	locked     []*inode
	moving     bool // f.moves is held
}

// lock finds and locks all inodes of a rename.
func (m *move) lock(parent, newParent uint64) (err error) {
	f := m.f
	defer func() {
		if err != nil {
			m.unlock()
		}
	}()
	if m.from, err = f.get(parent); err != nil {
		return err
	}
	if m.to, err = f.get(newParent); err != nil {
		return err
	}
	if !m.from.isDir() || !m.to.isDir() {
		return ErrNotDir
	}
	for {
		lock2(m.from, m.to)
		e, ve, err := m.find()
		if err == nil { // while nobody can remove them
			m.in, err = f.get(e.ino)
		}
		if err == nil && ve.ino != 0 {
			m.victim, err = f.get(ve.ino)
		}
		unlock2(m.from, m.to)
		if err != nil {
			return err
		}
		if m.from != m.to && !m.moving && (m.in.isDir() || m.victim != nil && m.victim.isDir()) {
			f.moves.Lock()
			m.moving = true
		}
		if m.moving {
			if err := m.loops(); err != nil {
				return err
			}
		}
		m.lockAll()
		if m.e, m.ve, err = m.find(); err != nil {
			return err
		}
		if m.e.ino == e.ino && m.ve.ino == ve.ino {
			return nil
		}
		m.unlockAll()
		f.put(m.in)
		if m.victim != nil {
			f.put(m.victim)
		}
		m.in, m.victim = nil, nil
	}
}

// find looks both names up; the directories are locked.
func (m *move) find() (e, ve entry, err error) {
	if e, err = m.f.find(m.from, m.name); err != nil {
		return e, ve, err
	}
	ve, err = m.f.find(m.to, m.newName)
	if err == ErrNotExist {
		err = nil
		ve.ino = 0
	}
	return e, ve, err
}

// loops refuses to move a directory into itself. Nothing is locked, but no
// directory changes its parent.
func (m *move) loops() error {
	f := m.f
	up := func(at, in *inode) (bool, error) {
		if !in.isDir() {
			return false, nil
		}
		for ino := at.ino; ; {
			if ino == in.ino {
				return true, nil
			}
			if ino == Root {
				return false, nil
			}
			d, err := f.get(ino)
			if err != nil {
				return false, err
			}
			d.mu.Lock()
			ino = d.rec.parent
			f.release(d)
		}
	}
	if bad, err := up(m.to, m.in); bad || err != nil {
		if bad {
			err = ErrInvalid
		}
		return err
	}
	if m.victim == nil {
		return nil
	}
	bad, err := up(m.from, m.victim)
	if bad {
		err = ErrNotEmpty
		if m.exchange {
			err = ErrInvalid
		}
	}
	return err
}

func (m *move) lockAll() {
	m.locked = append(m.locked[:0], m.from, m.to, m.in)
	if m.victim != nil {
		m.locked = append(m.locked, m.victim)
	}
	slices.SortFunc(m.locked, func(a, b *inode) int { return int(int64(a.ino) - int64(b.ino)) })
	m.locked = slices.Compact(m.locked)
	for _, in := range m.locked {
		in.mu.Lock()
	}
}

func (m *move) unlockAll() {
	for _, in := range m.locked {
		in.mu.Unlock()
	}
	m.locked = m.locked[:0]
}

func (m *move) unlock() {
	m.unlockAll()
	for _, in := range []*inode{m.from, m.to, m.in, m.victim} {
		if in != nil {
			m.f.put(in)
		}
	}
	if m.moving {
		m.f.moves.Unlock()
	}
}

// refusal returns why a locked rename may not be, or nil.
func (m *move) refusal() error {
	return cmp.Or(m.check(), m.permitted(), requireUnchanged(m.victim, m.seen))
}

// rehearse returns the refusal that a rename would meet now. The trash must not take a file that then stays.
func (m *move) rehearse(parent uint64, name string, newParent uint64, newName string) error {
	if err := m.f.enter(); err != nil {
		return err
	}
	defer m.f.exit()
	trial := *m
	trial.name, trial.newName = name, newName
	if err := trial.lock(parent, newParent); err != nil {
		return err
	}
	defer trial.unlock()
	return trial.refusal()
}

// check says whether the rename may be.
func (m *move) check() error {
	switch {
	case m.to.gone():
		return ErrNotExist
	case m.empty && !m.in.isDir():
		return ErrNotDir
	case m.empty && m.in.rec.entries > 0:
		return ErrNotEmpty
	case m.victim == nil && m.exchange:
		return ErrNotExist
	case m.victim == nil:
		return nil
	case m.noReplace:
		return ErrExist
	case m.exchange || m.victim == m.in:
		return nil
	case m.in.isDir() && !m.victim.isDir():
		return ErrNotDir
	case !m.in.isDir() && m.victim.isDir():
		return ErrIsDir
	case m.victim.rec.entries > 0:
		return ErrNotEmpty
	}
	return nil
}

// do makes the changes.
func (m *move) do(b *batch) error {
	f := m.f
	b.dropSorted(m.from.ino, m.e)
	if m.victim != nil {
		b.dropSorted(m.to.ino, m.ve)
	}
	if m.victim != nil && !m.exchange {
		if err := f.unname(m.victim, m.to, b); err != nil {
			return err
		}
		m.to.rec.entries--
	}
	f.enterName(b, m.to, m.ve.cookie, m.newName, m.in)
	m.shift(b, m.in, m.from, m.to)
	if m.exchange {
		f.enterName(b, m.from, m.e.cookie, m.name, m.victim)
		m.shift(b, m.victim, m.to, m.from)
		m.victim.touch(false, true)
		m.victim.put(b)
	} else if m.whiteout != nil {
		left, err := f.born(b, m.from, f.newIno(b), *m.whiteout)
		if err != nil {
			return err
		}
		f.enterName(b, m.from, m.e.cookie, m.name, left)
		left.put(b)
		m.to.rec.entries++
	} else {
		f.dropName(b, m.from, m.e.cookie)
		m.from.rec.entries--
		m.to.rec.entries++
	}
	m.in.touch(false, true)
	m.in.put(b)
	m.from.touch(true, true)
	m.from.put(b)
	if m.to != m.from {
		m.to.touch(true, true)
		m.to.put(b)
	}
	return nil
}

// shift tells an inode its new directory, and directories their new links.
func (m *move) shift(b *batch, in, from, to *inode) {
	if in.isDir() && from != to {
		from.rec.nlink--
		to.rec.nlink++
	}
	switch {
	case in.isDir() || in.rec.nlink == 1:
		in.single(b)
	case from != to:
		in.names(b, from.ino, -1)
		in.names(b, to.ino, 1)
	}
	in.rec.parent, in.rec.fixed = to.ino, false
	m.f.noteRename(in)
}
