package mimei

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

// in runs fn on a file system that a call names, and makes changes durable.
func (c calls) in(ctx context.Context, sid, mmfsid string, write bool, fn func(*spot) error) error {
	want := uint64(mimei.RightRead)
	if write {
		want |= mimei.RightWrite
	}
	p, err := c.s.locate(ctx, sid, mmfsid, want)
	if err != nil {
		return err
	}
	defer p.leave()
	if err := fn(p); err != nil || !write {
		return err
	}
	return p.durable(ctx)
}

// A file whose name ends so leads into the file system whose mid, or "mid:ver", it has.
const mountSuffix = ".mmfs"

// FSFind follows a path as far as it leads, also into other file systems: a file NAME.mmfs
// on the way has the mid, or "mid:ver", of where it goes on.
func (c calls) FSFind(ctx context.Context, sid, mmfsid, path string) (*mimei.FindResult, error) {
	for range maxLinks {
		out, next, err := c.findIn(ctx, sid, mmfsid, path)
		if err != nil || next == "" {
			return out, err
		}
		mmfsid, path = next, out.Left
	}
	return nil, fail(mimei.ErrArg, "too many file systems on the way to %q", shorten(path))
}

// findIn is FSFind in one file system; next is where the rest of the path leads.
func (c calls) findIn(ctx context.Context, sid, mmfsid, path string) (out *mimei.FindResult, next string, err error) {
	err = c.in(ctx, sid, mmfsid, false, func(p *spot) error {
		names, err := split(path)
		if err != nil {
			return err
		}
		a, left, err := p.follow(names)
		if errors.Is(err, files.ErrNotDir) {
			err = nil
		}
		found := names[:max(0, len(names)-len(left))]
		out = &mimei.FindResult{FSID: p.r.Mid, FullName: "/" + strings.Join(found, "/"), Left: strings.Join(left, "/")}
		if err != nil || len(left) == 0 || len(found) == 0 || a.IsDir() || !strings.HasSuffix(found[len(found)-1], mountSuffix) {
			return err
		}
		where := make([]byte, min(a.Size, 100))
		n, err := p.Read(ctx, a.Ino, where, 0)
		next = strings.TrimSpace(string(where[:n]))
		return err
	})
	return out, next, err
}

// FSStat describes what is at a path.
func (c calls) FSStat(ctx context.Context, sid, mmfsid, path string) (out *mimei.FileInfo, err error) {
	err = c.in(ctx, sid, mmfsid, false, func(p *spot) error {
		a, err := p.find(path)
		out = info(base(path), &a)
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// FSMkDir makes a directory in one that is there.
func (c calls) FSMkDir(ctx context.Context, sid, mmfsid, path string) error {
	return c.in(ctx, sid, mmfsid, true, func(p *spot) error {
		dir, name, err := p.parent(path)
		if err == nil {
			_, err = p.Make(dir.Ino, name, files.Make{Mode: unix.S_IFDIR | 0o755})
		}
		return err
	})
}

// FSMkDirAll makes a directory with those above it; it may be there.
func (c calls) FSMkDirAll(ctx context.Context, sid, mmfsid, path string) error {
	return c.in(ctx, sid, mmfsid, true, func(p *spot) error { return p.mkdirAll(path) })
}

func (p *spot) mkdirAll(path string) error {
	names, err := split(path)
	if err != nil {
		return err
	}
	dir, left, err := p.follow(names)
	for _, name := range left {
		if err != nil {
			return err
		}
		next, merr := p.Make(dir.Ino, name, files.Make{Mode: unix.S_IFDIR | 0o755})
		if errors.Is(merr, files.ErrExist) {
			next, merr = p.Lookup(dir.Ino, name)
		}
		dir, err = next, merr
	}
	if err == nil && !dir.IsDir() {
		err = files.ErrNotDir
	}
	return err
}

// FSReadDir returns entries of a directory that come after a name, at most count.
func (c calls) FSReadDir(ctx context.Context, sid, mmfsid, path, after string, count int) (out []*mimei.FileInfo, err error) {
	out = []*mimei.FileInfo{}
	err = c.in(ctx, sid, mmfsid, false, func(p *spot) error {
		a, err := p.find(path)
		if err != nil {
			return err
		}
		out, err = p.page(ctx, a.Ino, after, count)
		return err
	})
	return out, err
}

// FSRename moves a file or directory, at one moment. What is at the new name is
// replaced if it is a file, or an empty directory for a directory.
func (c calls) FSRename(ctx context.Context, sid, mmfsid, oldpath, newFullName string) error {
	return c.in(ctx, sid, mmfsid, true, func(p *spot) error {
		if strings.Contains(newFullName, "://") {
			return fail(mimei.ErrCrossFS, "%q is in another file system; FSCopy copies there", shorten(newFullName))
		}
		from, name, err := p.parent(oldpath)
		if err != nil {
			return err
		}
		to, newName, err := p.parent(newFullName)
		if err != nil {
			return err
		}
		return p.Rename(from.Ino, name, to.Ino, newName, 0)
	})
}

// FSRemove removes a file or an empty directory.
func (c calls) FSRemove(ctx context.Context, sid, mmfsid, path string) error {
	return c.in(ctx, sid, mmfsid, true, func(p *spot) error {
		dir, name, err := p.parent(path)
		if err != nil {
			return err
		}
		return p.remove(dir.Ino, name)
	})
}

func (t tree) remove(dir uint64, name string) error {
	err := t.Unlink(dir, name)
	if errors.Is(err, files.ErrIsDir) || errors.Is(err, files.ErrPerm) {
		err = t.Rmdir(dir, name)
	}
	return err
}

// FSRemoveAll removes a file or a directory with all in it; it need not be there.
func (c calls) FSRemoveAll(ctx context.Context, sid, mmfsid, path string) error {
	return c.in(ctx, sid, mmfsid, true, func(p *spot) error {
		dir, name, err := p.parent(path)
		if err == nil {
			err = p.removeAll(ctx, dir.Ino, name)
		}
		if e := (*mimei.Error)(nil); errors.Is(err, files.ErrNotExist) || errors.As(err, &e) && e.Code == mimei.ErrNotExist {
			err = nil
		}
		return err
	})
}

// removeAll takes the tree away first, so that nobody sees a part of it.
func (t tree) removeAll(ctx context.Context, dir uint64, name string) error {
	a, err := t.Lookup(dir, name)
	if err != nil || !a.IsDir() {
		if err == nil {
			err = t.remove(dir, name)
		}
		return err
	}
	gone := unused()
	if err := t.Rename(dir, name, dir, gone, 0); err != nil {
		return err
	}
	return t.empty(ctx, dir, gone)
}

func (t tree) empty(ctx context.Context, dir uint64, name string) error {
	a, err := t.Lookup(dir, name)
	if err != nil || ctx.Err() != nil {
		return errors.Join(err, ctx.Err())
	}
	all, err := t.children(a.Ino)
	for _, e := range all {
		if err != nil {
			return err
		}
		if e.Mode&unix.S_IFMT == unix.S_IFDIR {
			err = t.empty(ctx, a.Ino, e.Name)
		} else {
			err = t.Unlink(a.Ino, e.Name)
		}
	}
	if err == nil {
		err = t.Rmdir(dir, name)
	}
	return err
}

// children returns the entries of a directory other than "." and "..".
func (t tree) children(dir uint64) (all []files.Entry, err error) {
	err = t.ReadDir(dir, 0, func(e *files.Entry) bool {
		if e.Name != "." && e.Name != ".." {
			all = append(all, *e)
		}
		return true
	})
	return all, err
}

// FSChmod sets the permission bits that mounts see.
func (c calls) FSChmod(ctx context.Context, sid, mmfsid, path string, mode uint32) error {
	if mode&^0o777 != 0 {
		return fail(mimei.ErrArg, "mode %#o: want at most 0777", mode)
	}
	return c.setAttr(ctx, sid, mmfsid, path, files.Set{Fields: files.SetMode, Mode: mode})
}

// FSUtimes sets when a file was changed.
func (c calls) FSUtimes(ctx context.Context, sid, mmfsid, path string, modified time.Time) error {
	return c.setAttr(ctx, sid, mmfsid, path, files.Set{Fields: files.SetMtime, Mtime: files.Nanoseconds(modified.Unix(), modified.Nanosecond())})
}

func (c calls) setAttr(ctx context.Context, sid, mmfsid, path string, s files.Set) error {
	return c.in(ctx, sid, mmfsid, true, func(p *spot) error {
		a, err := p.find(path)
		if err == nil && s.Fields&files.SetMode != 0 {
			err = p.mayHandle(a)
		}
		if err == nil {
			_, err = p.SetAttr(ctx, a.Ino, s)
		}
		return err
	})
}

// mayHandle refuses device nodes to all but administrators: on a mount, a node's mode decides
// who can use the machine's device.
func (p *spot) mayHandle(a files.Attr) error {
	if a.IsDevice() && !p.x.admin {
		return fail(mimei.ErrRight, "only administrators may copy a device node or change its mode")
	}
	return nil
}

// FSSetMime sets what MFGetMimeType says of a file; "" leaves it to its name.
func (c calls) FSSetMime(ctx context.Context, sid, mmfsid, path, mimeType string) error {
	return c.in(ctx, sid, mmfsid, true, func(p *spot) error {
		a, err := p.find(path)
		if err != nil {
			return err
		}
		if mimeType != "" {
			return p.SetXattr(a.Ino, attrMime, []byte(mimeType), 0)
		}
		if err := p.RemoveXattr(a.Ino, attrMime); err != nil && !errors.Is(err, files.ErrNoAttr) {
			return err
		}
		return nil
	})
}

// FSCopy copies a file or directory to dst in the file system of fsid. src is a path
// there, in version srcVer if that is not empty, "mm://mid[:ver]/path" or a macid. A
// file at dst is replaced at one moment, a directory is not. With a mid for fsid there
// is no session, and the rights are a guest's.
func (c calls) FSCopy(ctx context.Context, fsid, dst, src, srcVer string) error {
	sid := fsid
	if _, err := c.s.session(fsid); err != nil {
		sid = "" // it is a mid, and the caller whoever may write there
	}
	to, err := c.s.locate(ctx, sid, fsid, mimei.RightRead|mimei.RightWrite)
	if err != nil {
		return err
	}
	defer to.leave()
	from, a, path, done, err := c.source(ctx, to, sid, src, srcVer)
	if err != nil {
		return err
	}
	defer done()
	dir, name, err := to.parent(dst)
	if err != nil {
		return err
	}
	if a.IsDir() && from.v == to.v && within(dst, path) {
		return fail(mimei.ErrArg, "%q cannot be copied into itself", shorten(src))
	}
	if old, err := to.Lookup(dir.Ino, name); err == nil && (old.IsDir() || a.IsDir()) {
		return fail(mimei.ErrExist, "%q is there", shorten(dst))
	}
	tmp := unused()
	err = to.copy(ctx, from, a, dir.Ino, tmp)
	if err == nil {
		err = to.Rename(dir.Ino, tmp, dir.Ino, name, 0)
	}
	if err != nil {
		clean := context.WithoutCancel(ctx)
		if rerr := to.removeAll(clean, dir.Ino, tmp); rerr != nil && !errors.Is(rerr, files.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
		return err
	}
	return to.durable(ctx)
}

// within reports whether a path is another or below it.
func within(path, dir string) bool {
	a, _ := split(path)
	b, _ := split(dir)
	return len(a) >= len(b) && strings.Join(a[:len(b)], "/") == strings.Join(b, "/")
}

// origin is where FSCopy copies from.
type origin struct {
	tree
	v   *Visit
	mac *macFile
}

// source finds what FSCopy is to copy.
func (c calls) source(ctx context.Context, to *spot, sid, src, ver string) (from origin, a files.Attr, path string, done func(), err error) {
	where := to.r.Mid
	if src, err = c.s.macidFor(ctx, src); err != nil {
		return from, a, "", nil, err
	}
	path = src
	if rest, ok := strings.CutPrefix(src, "mm://"); ok {
		where, path, _ = strings.Cut(rest, "/")
	} else if isDigest(src) {
		v, m, ino, err := c.s.openMac(ctx, to.x, "", src)
		if err != nil {
			return from, a, "", nil, err
		}
		a, err = v.Files.Attr(ino)
		return origin{tree{v.Files}, v, m}, a, src, v.Leave, err
	}
	if ver != "" && ver != "cur" {
		where += ":" + ver
	} else if where == to.r.Mid {
		a, err = to.find(path)
		return origin{to.tree, to.v, nil}, a, path, func() {}, err
	}
	p, err := c.s.locate(ctx, sid, where, mimei.RightRead)
	if err != nil {
		return from, a, "", nil, err
	}
	if a, err = p.find(path); err != nil {
		p.leave()
		return from, a, "", nil, err
	}
	return origin{p.tree, p.v, nil}, a, path, p.leave, nil
}

// copyPiece is how much of a file is copied at a time.
const copyPiece = 4 << 20

// copy copies an inode with all below it to a new name.
func (to *spot) copy(ctx context.Context, from origin, a files.Attr, dir uint64, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := to.mayHandle(a); err != nil {
		return err
	}
	m := files.Make{Mode: a.Mode &^ (unix.S_ISUID | unix.S_ISGID)} // the copy is root's
	if a.Mode&unix.S_IFMT == unix.S_IFLNK {
		target, err := from.Readlink(a.Ino)
		if err != nil {
			return err
		}
		m.Target = target
	}
	made, err := to.Make(dir, name, m)
	if err == nil {
		err = to.copyAttrs(from.tree, a.Ino, made.Ino)
	}
	if err != nil {
		return err
	}
	switch a.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		if err := to.copyData(ctx, from, a, made.Ino); err != nil {
			return err
		}
		return to.Fsync(ctx, made.Ino)
	case unix.S_IFDIR:
		all, err := from.children(a.Ino)
		for _, e := range all {
			if err != nil {
				return err
			}
			var child files.Attr
			if child, err = from.Attr(e.Ino); err == nil {
				err = to.copy(ctx, from, child, made.Ino, e.Name)
			}
		}
		return err
	}
	return nil
}

func (to *spot) copyData(ctx context.Context, from origin, a files.Attr, ino uint64) error {
	if from.v == to.v {
		_, err := to.Copy(ctx, a.Ino, 0, ino, 0, a.Size)
		return err
	}
	r := &reader{ctx: ctx, t: from.tree, ino: a.Ino, mac: from.mac, size: a.Size}
	if r.mac != nil {
		r.size = r.mac.size
	}
	p := make([]byte, min(copyPiece, r.size))
	for pos, end := int64(0), int64(0); pos < r.size; {
		var err error
		if pos == end {
			if pos, end, err = r.stretch(pos); err != nil {
				return err
			}
		}
		n, err := r.readAt(p[:min(copyPiece, end-pos)], pos)
		if err == nil && n == 0 {
			break // there is no more, or it became shorter meanwhile
		}
		if err == nil && bytes.Count(p[:n], []byte{0}) < n {
			err = to.Write(ctx, ino, p[:n], pos, false)
		}
		if err != nil {
			return err
		}
		pos += int64(n)
	}
	_, err := to.SetAttr(ctx, ino, files.Set{Fields: files.SetSize, Size: r.size})
	return err
}

// stretch returns where the next data from pos on begin and end; the same if there are none.
// Of a Mac file it is the next piece, since its holes have to be verified, too.
func (r *reader) stretch(pos int64) (start, end int64, err error) {
	if r.mac != nil {
		return pos, min(pos+macPiece, r.size), nil
	}
	if start, err = r.t.Seek(r.ino, pos, false); err == nil {
		end, err = r.t.Seek(r.ino, start, true)
	}
	if errors.Is(err, files.ErrNoData) {
		return pos, pos, nil
	}
	return min(start, r.size), min(end, r.size), err
}

// copyAttrs gives an inode the ACLs of another, and the attributes that users have set, but
// for those named.
func (t tree) copyAttrs(from tree, src, dst uint64, but ...string) error {
	names, err := from.ListXattr(src)
	if err != nil {
		return err
	}
	for _, name := range names {
		if name == attrNext || slices.Contains(but, name) || !files.IsUserXattr(name) {
			continue
		}
		v, err := from.GetXattr(src, name)
		if err == nil {
			err = t.SetXattr(dst, name, v, 0)
		}
		if err != nil && !errors.Is(err, files.ErrNoAttr) {
			return err
		}
	}
	return nil
}

// clear removes everything. With content it is a File, whose one file is replaced by an
// empty one: it must never be without.
func (t tree) clear(ctx context.Context, content bool) error {
	all, err := t.list(rootIno)
	for _, i := range all {
		if err != nil {
			return err
		}
		if !content || i.FName != contentName[1:] || i.FIsDir {
			err = t.removeAll(ctx, rootIno, i.FName)
		}
	}
	if err == nil && content {
		tmp := unused()
		if _, err = t.Make(rootIno, tmp, files.Make{Mode: unix.S_IFREG | 0o644}); err == nil {
			err = t.Rename(rootIno, tmp, rootIno, contentName[1:], 0)
		}
	}
	if err != nil {
		return err
	}
	return t.durable(ctx)
}

// trees compares two states of a file system.
type trees struct {
	a, b tree
	fn   func(mimei.Change) bool
	dirs bool // also report directories whose mode, owner or extended attributes differ
	done bool // fn has seen enough
}

// sameDir reports whether two directories have the same mode, owner and extended attributes.
func (t *trees) sameDir(from, to uint64) (bool, error) {
	a, aerr := t.a.Attr(from)
	b, berr := t.b.Attr(to)
	if err := errors.Join(aerr, berr); err != nil || a.Mode != b.Mode || a.UID != b.UID || a.GID != b.GID {
		return false, err
	}
	if a.Ctime == b.Ctime {
		return true, nil
	}
	old, aerr := t.a.xattrs(from)
	now, berr := t.b.xattrs(to)
	return maps.Equal(old, now), errors.Join(aerr, berr)
}

// xattrs returns all extended attributes of an inode.
func (t tree) xattrs(ino uint64) (map[string]string, error) {
	names, err := t.ListXattr(ino)
	all := map[string]string{}
	for _, name := range names {
		v, err := t.GetXattr(ino, name)
		if err != nil && !errors.Is(err, files.ErrNoAttr) {
			return nil, err
		}
		all[name] = string(v)
	}
	return all, err
}

// compare walks over two directories. Inodes that did not change since are skipped.
func (t *trees) compare(ctx context.Context, path string, from, to uint64) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if t.dirs {
		same, err := t.sameDir(from, to)
		if err != nil {
			return err
		}
		if t.done = !same && !t.fn(mimei.Change{Type: "file", Name: cmp.Or(path, "/"), Old: true, New: true}); t.done {
			return nil
		}
	}
	old, err := t.a.entries(from)
	if err != nil {
		return err
	}
	now, err := t.b.entries(to)
	if err != nil {
		return err
	}
	names := slices.Collect(maps.Keys(old))
	for name := range now {
		if _, both := old[name]; !both {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		a, inA := old[name]
		b, inB := now[name]
		full := path + "/" + name
		if inA && inB && a.IsDir() && b.IsDir() {
			err = t.compare(ctx, full, a.Ino, b.Ino)
		} else if inA != inB || a.Ino != b.Ino || a.Ctime != b.Ctime || a.Size != b.Size {
			t.done = t.done || !t.fn(mimei.Change{Type: "file", Name: full, Old: inA, New: inB})
		}
		if err != nil || t.done {
			return err
		}
	}
	return nil
}

func (t tree) entries(ino uint64) (map[string]files.Attr, error) {
	out := map[string]files.Attr{}
	err := t.ReadDirAttr(ino, 0, func(e *files.Entry, a *files.Attr) bool {
		if a != nil {
			out[e.Name] = *a
		}
		return true
	})
	return out, err
}
