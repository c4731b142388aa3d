package fuse

import (
	"syscall"
	"time"

	gofuse "github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// status turns an error into what the kernel wants.
func status(err error) gofuse.Status {
	if err == nil {
		return gofuse.OK
	}
	return gofuse.Status(fs.Errno(err))
}

func split(ns int64) (uint64, uint32) {
	sec, rest := ns/int64(time.Second), ns%int64(time.Second)
	if rest < 0 {
		sec, rest = sec-1, rest+int64(time.Second)
	}
	return uint64(sec), uint32(rest)
}

func join(sec uint64, ns uint32) int64 { return fs.Nanoseconds(int64(sec), int(ns)) }

func (r *raw) fill(a *fs.Attr, out *gofuse.Attr) {
	out.Ino, out.Size, out.Blocks = a.Ino, uint64(a.Size), uint64(a.Blocks)
	out.Atime, out.Atimensec = split(a.Atime)
	out.Mtime, out.Mtimensec = split(a.Mtime)
	out.Ctime, out.Ctimensec = split(a.Ctime)
	out.Mode, out.Nlink, out.Uid, out.Gid, out.Rdev = r.shownMode(a), a.Nlink, a.UID, a.GID, a.Rdev
	out.Blksize = 4096
}

func (r *raw) entry(a *fs.Attr, out *gofuse.EntryOut) {
	out.NodeId, out.Generation = a.Ino|r.base, r.generation(a)
	timeout := r.cacheTimeout()
	out.SetEntryTimeout(timeout)
	out.SetAttrTimeout(timeout)
	r.fill(a, &out.Attr)
	out.Ino |= r.base
	if r.slot != nil {
		r.slot.known.Add(1)
	}
}

// String names the file system.
func (r *raw) String() string { return "atoll" }

// Lookup answers LOOKUP. That there is nothing may be believed too.
func (r *raw) Lookup(_ <-chan struct{}, h *gofuse.InHeader, name string, out *gofuse.EntryOut) gofuse.Status {
	if h.NodeId == gofuse.FUSE_ROOT_ID && name == VersionsDir && r.past != nil {
		return lookupHall(out)
	}
	if h.NodeId == hallID {
		return r.lookupVersion(name, out)
	}
	r = r.of(&h.NodeId)
	defer r.done()
	dir, since, begun := r.node(h.NodeId), r.heard(), r.leaseClock()
	a, err := r.c.Lookup(dir, name)
	if err == nil {
		r.entry(&a, out)
	} else if err != fs.ErrNotExist {
		return status(err)
	}
	out.SetEntryTimeout(r.named(dir, name, since))
	if err == nil && !begun.IsZero() {
		forName, forAttr := r.c.LeaseEntry(dir, name, &a, begun)
		out.SetEntryTimeout(forName)
		out.SetAttrTimeout(forAttr)
	}
	return gofuse.OK
}

// Forget answers FORGET.
func (r *raw) Forget(node, n uint64) {
	if node >= hallID && r.past != nil {
		r.past.forgotten(node, n)
		return
	}
	r.c.Forget(r.node(node), n)
}

// GetAttr answers GETATTR.
func (r *raw) GetAttr(_ <-chan struct{}, in *gofuse.GetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	if in.NodeId == hallID {
		out.AttrValid = 1
		hallAttr(&out.Attr)
		return gofuse.OK
	}
	r.awaitMissedPages()
	r = r.of(&in.NodeId)
	defer r.done()
	begun := r.leaseClock()
	a, err := r.c.Attr(r.node(in.NodeId))
	if err != nil {
		return status(err)
	}
	out.SetTimeout(r.cacheTimeout())
	if !begun.IsZero() {
		out.SetTimeout(r.c.LeaseAttr(&a, begun))
	}
	r.fill(&a, &out.Attr)
	out.Ino |= r.base
	return gofuse.OK
}

// SetAttr answers SETATTR.
func (r *raw) SetAttr(_ <-chan struct{}, in *gofuse.SetAttrIn, out *gofuse.AttrOut) gofuse.Status {
	if in.NodeId == hallID {
		return gofuse.EROFS
	}
	r = r.of(&in.NodeId)
	defer r.done()
	var s fs.Set
	now := time.Now().UnixNano()
	for _, x := range [...]struct{ bit, field uint32 }{
		{gofuse.FATTR_MODE, fs.SetMode}, {gofuse.FATTR_UID, fs.SetUID}, {gofuse.FATTR_GID, fs.SetGID},
		{gofuse.FATTR_SIZE, fs.SetSize}, {gofuse.FATTR_ATIME, fs.SetAtime}, {gofuse.FATTR_MTIME, fs.SetMtime},
		{gofuse.FATTR_CTIME, fs.SetCtime}, {gofuse.FATTR_KILL_SUIDGID, fs.KillPriv},
	} {
		if in.Valid&x.bit != 0 {
			s.Fields |= x.field
		}
	}
	s.Mode, s.UID, s.GID, s.Size = in.Mode, in.Uid, in.Gid, int64(in.Size)
	s.Atime, s.Mtime, s.Ctime = join(in.Atime, in.Atimensec), join(in.Mtime, in.Mtimensec), join(in.Ctime, in.Ctimensec)
	if in.Valid&gofuse.FATTR_ATIME_NOW != 0 {
		s.Atime = now
	}
	if in.Valid&gofuse.FATTR_MTIME_NOW != 0 {
		s.Mtime = now
	}
	if in.Valid&gofuse.FATTR_ATIME_NOW != 0 && in.Valid&gofuse.FATTR_MTIME_NOW != 0 {
		s.Fields |= fs.Touch
	}
	a, err := r.once(&in.InHeader).SetAttr(r.ctx(), r.node(in.NodeId), s)
	if err != nil {
		return status(err)
	}
	if r.asks && a.Mode&syscall.S_IFMT == syscall.S_IFREG && r.c.Diverged() {
		r.hint(fs.Change{Ino: a.Ino, Data: true}) // it takes the file's time from this answer without a look
	}
	out.SetTimeout(r.cacheTimeout())
	r.fill(&a, &out.Attr)
	return gofuse.OK
}

// once returns the client for a request that must not be applied twice.
func (r *raw) once(h *gofuse.InHeader) *fs.Client { return r.c.For(h.Unique &^ resentBit) }

func (r *raw) make(h *gofuse.InHeader, name string, m fs.Make, out *gofuse.EntryOut) gofuse.Status {
	if h.NodeId == hallID {
		return gofuse.EROFS
	}
	r = r.of(&h.NodeId)
	defer r.done()
	m.UID, m.GID = h.Uid, h.Gid
	a, err := r.once(h).Make(r.node(h.NodeId), name, m)
	if err != nil {
		return status(err)
	}
	r.entry(&a, out)
	return gofuse.OK
}

// Mknod answers MKNOD.
func (r *raw) Mknod(_ <-chan struct{}, in *gofuse.MknodIn, name string, out *gofuse.EntryOut) gofuse.Status {
	return r.make(&in.InHeader, name, fs.Make{Mode: in.Mode, Rdev: in.Rdev, Umask: in.Umask}, out)
}

// Mkdir answers MKDIR.
func (r *raw) Mkdir(_ <-chan struct{}, in *gofuse.MkdirIn, name string, out *gofuse.EntryOut) gofuse.Status {
	begun := r.leaseClock()
	st := r.make(&in.InHeader, name, fs.Make{Mode: in.Mode&0o7777 | syscall.S_IFDIR, Umask: in.Umask}, out)
	if st.Ok() && r.leasesDirs.Load() && !begun.IsZero() { // The relay keeps this lease; see newdirs.go.
		out.SetAttrTimeout(r.c.LeaseCreated(&fs.Attr{Ino: out.NodeId, Mode: out.Mode}, begun))
	}
	return st
}

// Symlink answers SYMLINK.
func (r *raw) Symlink(_ <-chan struct{}, h *gofuse.InHeader, target, name string, out *gofuse.EntryOut) gofuse.Status {
	return r.make(h, name, fs.Make{Mode: syscall.S_IFLNK | 0o777, Target: target}, out)
}

// Create answers CREATE. There are no handles: see Open.
func (r *raw) Create(_ <-chan struct{}, in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	out.OpenFlags, out.Fh = r.opened(0, in.Flags)
	for range maxCreateTries {
		begun := r.leaseClock()
		st := r.make(&in.InHeader, name, fs.Make{Mode: in.Mode&0o7777 | syscall.S_IFREG, Umask: in.Umask}, &out.EntryOut)
		if st.Ok() && r.relayed && !begun.IsZero() { // The relay keeps this lease; see newfiles.go.
			out.SetAttrTimeout(r.c.LeaseCreated(&fs.Attr{Ino: out.NodeId, Mode: out.Mode}, begun))
		}
		if st != gofuse.Status(syscall.EEXIST) || in.Flags&syscall.O_EXCL != 0 {
			return st
		}
		st = r.openExisting(in, name, out)
		if st == gofuse.EACCES {
			break
		}
		if st != gofuse.ENOENT {
			return st
		}
	}
	return gofuse.Status(syscall.ESTALE) // The kernel looks again, but only once, and checks the rights.
}

// maxCreateTries bounds how often CREATE finds that other clients have made its file and removed it again.
const maxCreateTries = 100

// openExisting answers a CREATE whose file another client has made first.
func (r *raw) openExisting(in *gofuse.CreateIn, name string, out *gofuse.CreateOut) gofuse.Status {
	if !r.asks || r.c.Recovering() { // Only the kernel's own lookup is ordered against its notices.
		return gofuse.EACCES
	}
	var want uint32
	access, truncate := in.Flags&syscall.O_ACCMODE, in.Flags&syscall.O_TRUNC != 0
	if access != syscall.O_WRONLY {
		want |= fs.MayRead
	}
	if access != syscall.O_RDONLY || truncate {
		want |= fs.MayWrite
	}
	a, err := r.once(&in.InHeader).OpenExisting(r.ctx(), r.node(in.NodeId), name, fs.User{UID: in.Uid, GID: in.Gid}, want, truncate)
	if err == nil {
		r.entry(&a, &out.EntryOut)
	}
	return status(err)
}

// Tmpfile answers TMPFILE.
func (r *raw) Tmpfile(_ <-chan struct{}, in *gofuse.CreateIn, out *gofuse.CreateOut) gofuse.Status {
	r = r.of(&in.NodeId)
	defer r.done()
	out.OpenFlags, out.Fh = r.opened(0, 0)
	a, err := r.once(&in.InHeader).Temp(r.node(in.NodeId), fs.Make{Mode: in.Mode & 0o7777, Umask: in.Umask, UID: in.Uid, GID: in.Gid})
	if err != nil {
		return status(err)
	}
	r.entry(&a, &out.EntryOut)
	return gofuse.OK
}

// Readlink answers READLINK.
func (r *raw) Readlink(_ <-chan struct{}, h *gofuse.InHeader) ([]byte, gofuse.Status) {
	r = r.of(&h.NodeId)
	defer r.done()
	s, err := r.c.Readlink(r.node(h.NodeId))
	return []byte(s), status(err)
}

// Link answers LINK.
func (r *raw) Link(_ <-chan struct{}, in *gofuse.LinkIn, name string, out *gofuse.EntryOut) gofuse.Status {
	to := r.of(&in.NodeId)
	defer to.done()
	r = r.of(&in.Oldnodeid)
	defer r.done()
	if r != to {
		return gofuse.EXDEV
	}
	a, err := r.once(&in.InHeader).Link(r.node(in.Oldnodeid), r.node(in.NodeId), name)
	if err != nil {
		return status(err)
	}
	r.entry(&a, out)
	return gofuse.OK
}

// Unlink answers UNLINK.
func (r *raw) Unlink(_ <-chan struct{}, h *gofuse.InHeader, name string) gofuse.Status {
	r = r.of(&h.NodeId)
	defer r.done()
	return r.removeName(r.node(h.NodeId), name, r.once(h).Unlink)
}

// Rmdir answers RMDIR.
func (r *raw) Rmdir(_ <-chan struct{}, h *gofuse.InHeader, name string) gofuse.Status {
	if h.NodeId == hallID {
		return gofuse.EROFS
	}
	r = r.of(&h.NodeId)
	defer r.done()
	return r.removeName(r.node(h.NodeId), name, r.once(h).Rmdir)
}

// Rename answers RENAME and RENAME2.
func (r *raw) Rename(_ <-chan struct{}, in *gofuse.RenameIn, oldName, newName string) gofuse.Status {
	to := r.of(&in.Newdir)
	defer to.done()
	r = r.of(&in.NodeId)
	defer r.done()
	if r != to {
		return gofuse.EXDEV
	}
	r.notices.names.take(r.node(in.NodeId), oldName)
	source, target := fs.LeaseKey{Ino: r.node(in.NodeId), Name: oldName}, fs.LeaseKey{Ino: r.node(in.Newdir), Name: newName}
	return status(r.c.MoveLease(source, target, in.Flags&fs.RenameExchange != 0, func() error {
		if in.Flags&unix.RENAME_WHITEOUT != 0 {
			return r.once(&in.InHeader).RenameWhiteout(source.Ino, oldName, target.Ino, newName, in.Flags&^unix.RENAME_WHITEOUT, in.Uid, in.Gid)
		}
		return r.once(&in.InHeader).Rename(source.Ino, oldName, target.Ino, newName, in.Flags)
	}))
}

// ownerFile marks the numbers of files that were not opened by the relay.
const ownerFile = 1 << 63

// opened returns the flags of an open file, and a number if its end matters: to locks. All
// else a close leaves as it is.
func (r *raw) opened(node uint64, how uint32) (flags uint32, file uint64) {
	if r.bypassesCache(node, how) {
		return gofuse.FOPEN_KEEP_CACHE | gofuse.FOPEN_DIRECT_IO, ownerFile | directFile | r.files.Add(1)
	}
	if r.asks {
		return gofuse.FOPEN_KEEP_CACHE, ownerFile | r.files.Add(1)
	}
	return gofuse.FOPEN_KEEP_CACHE | gofuse.FOPEN_NOFLUSH, 0
}

// Open has the kernel open files by itself from now on: an inode without a name is
// kept until the kernel forgets it, which is after the last close. One without the lease is to
// tell of that, for it ends locks.
func (r *raw) Open(_ <-chan struct{}, in *gofuse.OpenIn, out *gofuse.OpenOut) gofuse.Status {
	if r.asks {
		out.OpenFlags, out.Fh = r.opened(in.NodeId, in.Flags)
		return gofuse.OK
	}
	return gofuse.ENOSYS
}

// OpenDir does the same for directories, whose cursors need no state.
func (r *raw) OpenDir(<-chan struct{}, *gofuse.OpenIn, *gofuse.OpenOut) gofuse.Status {
	return gofuse.ENOSYS
}

// Flush has the kernel stop asking: a close changes nothing. Without the lease it gives
// back the program's locks of bytes.
func (r *raw) Flush(_ <-chan struct{}, in *gofuse.FlushIn) gofuse.Status {
	if r.asks {
		return r.unlock(in.NodeId, in.LockOwner, in.Fh)
	}
	return gofuse.ENOSYS
}

// Read answers READ.
func (r *raw) Read(_ <-chan struct{}, in *gofuse.ReadIn, buf []byte) (gofuse.ReadResult, gofuse.Status) {
	r = r.of(&in.NodeId)
	defer r.done()
	if in.ReadFlags&gofuse.READ_LOCKOWNER == 0 { // Only direct reads name an owner.
		r.pages.cached(in.NodeId)
	}
	read := r.c.Read
	if in.Flags&syscall.O_NOATIME != 0 {
		read = r.c.Peek
	}
	n, err := read(r.ctx(), r.node(in.NodeId), buf, int64(in.Offset))
	if err != nil {
		return nil, status(err)
	}
	return gofuse.ReadResultData(buf[:n]), gofuse.OK
}

// Writev answers WRITE.
func (r *raw) Writev(_ <-chan struct{}, in *gofuse.WriteIn, data [][]byte) (uint32, gofuse.Status) {
	r = r.of(&in.NodeId)
	defer r.done()
	if isDirectIO(in) && !writesDirectly(in) {
		return r.writeDirectIO(in, data)
	}
	if !writesDirectly(in) {
		r.pages.cached(in.NodeId)
		return r.write(in, data)
	}
	// The kernel leaves the file's capabilities, and the pages that are read during the write.
	if err := r.c.DropCapabilities(r.ctx(), r.node(in.NodeId)); err != nil {
		return 0, status(err)
	}
	n, st := r.write(in, data)
	if st.Ok() && r.pages.active() {
		_ = r.pages.dropFrom(in.NodeId, int64(in.Offset)) // After an error, the file's new time makes the kernel drop them.
	}
	return n, st
}

func (r *raw) write(in *gofuse.WriteIn, data [][]byte) (uint32, gofuse.Status) {
	if appends(in) && (r.asks || r.c.Shared()) {
		return r.append(in, data)
	}
	if in.Flags&syscall.O_DIRECT != 0 && r.asks { // The kernel keeps what it reads during an asynchronous write.
		r.c.RevokeAllLeases(r.node(in.NodeId))
	}
	off, n := int64(in.Offset), 0
	for _, p := range data {
		k, err := r.c.WriteSome(r.ctx(), r.node(in.NodeId), p, off+int64(n), in.WriteFlags&gofuse.WRITE_KILL_SUIDGID != 0)
		if n += k; err != nil {
			r.refused(in, n)
			if n > 0 {
				break
			}
			return 0, status(err)
		}
	}
	return uint32(n), gofuse.OK
}

// refused has the kernel drop what it has of a write beyond the n bytes that were taken: it may
// have put all into its cache before it asked.
func (r *raw) refused(in *gofuse.WriteIn, n int) {
	if r.f.Ended() { // The successor applies the write, or the mount ends.
		return
	}
	r.hint(fs.Change{Ino: in.NodeId | r.base, Data: true, Off: int64(in.Offset) + int64(n), Len: int64(in.Size) - int64(n)})
}

// Fsync answers FSYNC.
func (r *raw) Fsync(_ <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	r = r.of(&in.NodeId)
	defer r.done()
	return status(r.c.Fsync(r.ctx(), r.node(in.NodeId)))
}

// FsyncDir answers FSYNCDIR. That of the mount's root stands for syncfs(2), of which we do not
// hear: it makes everything durable.
func (r *raw) FsyncDir(cancel <-chan struct{}, in *gofuse.FsyncIn) gofuse.Status {
	if in.NodeId == gofuse.FUSE_ROOT_ID {
		return status(r.c.Sync(r.ctx()))
	}
	return r.Fsync(cancel, in)
}

// demote takes setuid and setgid bits off a file that someone else than root changes in a
// way of which the kernel does not say whether they are to go.
func (r *raw) demote(ino uint64, who *gofuse.InHeader) error {
	a, err := r.c.Attr(ino)
	if err != nil || who.Uid == 0 || a.Mode&(syscall.S_ISUID|syscall.S_ISGID) == 0 {
		return err
	}
	mode := a.Mode &^ syscall.S_ISUID
	if mode&syscall.S_IXGRP != 0 || who.Gid != a.GID {
		mode &^= syscall.S_ISGID
	}
	if _, err = r.c.SetAttr(r.ctx(), ino, fs.Set{Fields: fs.SetMode, Mode: mode}); err == nil {
		r.demoted(ino)
	}
	return err
}

// Fallocate answers FALLOCATE.
func (r *raw) Fallocate(_ <-chan struct{}, in *gofuse.FallocateIn) gofuse.Status {
	r = r.of(&in.NodeId)
	defer r.done()
	if err := r.demote(r.node(in.NodeId), &in.InHeader); err != nil {
		return status(err)
	}
	return status(r.c.Allocate(r.ctx(), r.node(in.NodeId), in.Mode, int64(in.Offset), int64(in.Length)))
}

// Lseek answers LSEEK, which the kernel sends for data and holes only.
func (r *raw) Lseek(_ <-chan struct{}, in *gofuse.LseekIn, out *gofuse.LseekOut) gofuse.Status {
	const seekData, seekHole = 3, 4
	if in.Whence != seekData && in.Whence != seekHole {
		return gofuse.EINVAL
	}
	r = r.of(&in.NodeId)
	defer r.done()
	at, err := r.c.Seek(r.node(in.NodeId), int64(in.Offset), in.Whence == seekHole)
	out.Offset = uint64(at)
	return status(err)
}

// CopyFileRange answers COPY_FILE_RANGE.
func (r *raw) CopyFileRange(_ <-chan struct{}, in *gofuse.CopyFileRangeIn) (uint32, gofuse.Status) {
	const most = 64 << 20 // at once
	to := r.of(&in.NodeIdOut)
	defer to.done()
	r = r.of(&in.NodeId)
	defer r.done()
	if r != to {
		return 0, gofuse.EXDEV // the kernel reads and writes then
	}
	if err := r.demote(r.node(in.NodeIdOut), &in.InHeader); err != nil {
		return 0, status(err)
	}
	all, n, begun := int64(min(in.Len, 4<<30-4096)), int64(0), time.Now()
	for n < all && time.Since(begun) < time.Second { // the caller comes back for the rest
		part := min(all-n, most)
		k, err := r.c.Copy(r.ctx(), r.node(in.NodeId), int64(in.OffIn)+n, r.node(in.NodeIdOut), int64(in.OffOut)+n, part)
		n += k
		if err != nil && n == 0 {
			return 0, status(err)
		}
		if err != nil || k < part {
			break
		}
	}
	return uint32(n), gofuse.OK
}

// ReadDir answers READDIR.
func (r *raw) ReadDir(_ <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	if in.NodeId == hallID {
		return r.readHall(in.Offset, out.AddDirEntry)
	}
	r = r.of(&in.NodeId)
	defer r.done()
	return status(r.c.ReadDir(r.node(in.NodeId), in.Offset, func(e *fs.Entry) bool {
		return r.unlisted(in.NodeId, e) || out.AddDirEntry(gofuse.DirEntry{Name: e.Name, Ino: e.Ino, Mode: e.Mode, Off: e.Cookie})
	}))
}

// ReadDirPlus answers READDIRPLUS, in which an entry may come without attributes. A kernel with the cache lease always asks
// so, for it guesses worse than we do who wants them.
func (r *raw) ReadDirPlus(_ <-chan struct{}, in *gofuse.ReadIn, out *gofuse.DirEntryList) gofuse.Status {
	if in.NodeId == hallID { // without attributes: nothing is opened for them
		return r.readHall(in.Offset, func(e gofuse.DirEntry) bool { return out.AddDirLookupEntry(e) != nil })
	}
	r = r.of(&in.NodeId)
	defer r.done()
	dir, since, begun := r.node(in.NodeId), r.heard(), r.leaseClock()
	add := func(e *fs.Entry, a *fs.Attr) bool {
		o := out.AddDirLookupEntry(gofuse.DirEntry{Name: e.Name, Ino: e.Ino, Mode: e.Mode, Off: e.Cookie})
		switch {
		case o == nil, a == nil:
		case r.asks:
			r.leaseListed(dir, e.Name, a, begun, o)
		default:
			r.entry(a, o)
			o.SetEntryTimeout(r.named(dir, e.Name, since))
		}
		return o != nil
	}
	if r.asks && begun.IsZero() || !r.c.Browsed(dir) || r.hasShareState(in.NodeId) { // ReadDirAttr would hold an unlisted entry.
		return status(r.c.ReadDir(dir, in.Offset, func(e *fs.Entry) bool { return r.unlisted(in.NodeId, e) || add(e, nil) }))
	}
	return status(r.c.ReadDirAttr(dir, in.Offset, add))
}

// StatFs answers STATFS, only while the kernel's caches are up to date. So programs can wait for
// the end of a pause with it. No other request could wait like this: notices need their locks.
func (r *raw) StatFs(_ <-chan struct{}, h *gofuse.InHeader, out *gofuse.StatfsOut) gofuse.Status {
	select {
	case <-r.notices.caughtUp:
	case <-r.waits.Done():
	}
	if r.waits.Err() != nil {
		return postponed
	}
	ino := r.node(h.NodeId)
	if ino >= hallID { // versions take the room of the present
		ino = r.root
	}
	s, err := r.c.StatFS(ino)
	if err != nil {
		return status(err)
	}
	*out = gofuse.StatfsOut{
		Blocks: uint64(s.Total / 4096), Bfree: uint64(s.Free / 4096), Bavail: uint64(s.Free / 4096),
		Files: uint64(s.Files), Ffree: uint64(s.FreeNo), Bsize: 4096, Frsize: 4096, NameLen: fs.MaxName,
	}
	return gofuse.OK
}

// GetXAttr answers GETXATTR.
func (r *raw) GetXAttr(_ <-chan struct{}, h *gofuse.InHeader, name string, dest []byte) (uint32, gofuse.Status) {
	if h.NodeId == hallID {
		return 0, gofuse.ENODATA
	}
	r = r.of(&h.NodeId)
	defer r.done()
	v, err := r.c.GetXattr(r.node(h.NodeId), name)
	if err != nil {
		return 0, status(err)
	}
	if len(v) > len(dest) {
		return uint32(len(v)), gofuse.ERANGE
	}
	return uint32(copy(dest, v)), gofuse.OK
}

// ListXAttr answers LISTXATTR.
func (r *raw) ListXAttr(_ <-chan struct{}, h *gofuse.InHeader, dest []byte) (uint32, gofuse.Status) {
	if h.NodeId == hallID {
		return 0, gofuse.OK
	}
	r = r.of(&h.NodeId)
	defer r.done()
	names, err := r.c.ListXattr(r.node(h.NodeId))
	if err != nil {
		return 0, status(err)
	}
	var list []byte
	for _, s := range names {
		list = append(append(list, s...), 0)
	}
	if len(list) > len(dest) {
		return uint32(len(list)), gofuse.ERANGE
	}
	return uint32(copy(dest, list)), gofuse.OK
}

// SetXAttr answers SETXATTR.
func (r *raw) SetXAttr(_ <-chan struct{}, in *gofuse.SetXAttrIn, name string, data []byte) gofuse.Status {
	r = r.of(&in.NodeId)
	defer r.done()
	flags := in.Flags
	if r.server.capabilities&gofuse.CAP_SETXATTR_EXT != 0 && in.SetXAttrFlags&gofuse.SETXATTR_ACL_KILL_SGID != 0 {
		flags |= fs.XattrKillGroup
	}
	return status(r.once(&in.InHeader).SetXattr(r.node(in.NodeId), name, data, flags))
}

// RemoveXAttr answers REMOVEXATTR.
func (r *raw) RemoveXAttr(_ <-chan struct{}, h *gofuse.InHeader, name string) gofuse.Status {
	r = r.of(&h.NodeId)
	defer r.done()
	return status(r.once(h).RemoveXattr(r.node(h.NodeId), name))
}
