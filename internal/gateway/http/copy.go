package http

import (
	"bytes"
	"errors"
	"fmt"
	nethttp "net/http"
	"slices"
	"strings"
	"syscall"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// copy answers COPY: a file or a tree, perhaps of a version, goes to another place, for
// instance back to where it was. Each file is replaced at one moment.
func (q *request) copy() error {
	name, path, err := q.destination()
	if err != nil {
		return err
	}
	from, err := q.findSource(false)
	if err != nil {
		return err
	}
	stay, err := q.b.VisitFiles(q.ctx, name, true)
	if err != nil {
		return err
	}
	defer stay.Leave()
	to := *q
	to.name, to.path, to.f = name, path, stay.FS
	to.c = stay.FS.Attach(fs.ClientOptions{Hold: true})
	defer to.c.Close()
	if err := q.checkLocks(stay.ID, &to); err != nil {
		return to.about(path, err)
	}
	if q.restores(&to) {
		if err := q.confirmReturn(name, path); err != nil {
			return err
		}
		if err := q.restore(&from.attr, &to); err != nil {
			return to.about(path, explain(to.c, err))
		}
		q.w.WriteHeader(nethttp.StatusCreated)
		return nil
	}
	dir, base := parent(path)
	p := place{dir: fs.Root, attr: fs.Attr{Ino: fs.Root, Mode: syscall.S_IFDIR}, got: true}
	if path != "" {
		up, err := to.makeAll(dir)
		if err != nil {
			return to.about(dir, err)
		}
		if p, err = to.find(path, false); err != nil {
			return to.about(path, err)
		}
		p.dir, p.name = up, base
		if stay.FS == q.f && from.attr.IsDir() {
			err = to.outside(from.attr.Ino, up)
		}
		if err != nil {
			return to.about(path, err)
		}
	} else if !from.attr.IsDir() {
		return to.about(path, fs.ErrIsDir)
	}
	t := transfer{from: q, to: &to, within: stay.FS == q.f, labels: stay.Bucket, source: q.source(), made: map[uint64]uint64{}}
	err = t.one(&from.attr, p)
	if err == nil {
		err = to.c.Fsync(q.ctx, fs.Root)
	}
	if err != nil {
		return to.about(path, explain(to.c, err))
	}
	q.w.WriteHeader(nethttp.StatusCreated)
	return nil
}

// outside checks that a directory is not in another, nor the same.
func (q *request) outside(other, dir uint64) error {
	for dir != other {
		up, err := q.c.Lookup(dir, "..")
		if err != nil {
			return err
		}
		if up.Ino == dir {
			return nil
		}
		dir = up.Ino
	}
	return fmt.Errorf("is inside the source of the copy: %w", atoll.ErrInvalid)
}

// transfer copies between two states of file systems.
type transfer struct {
	from, to  *request
	within    bool // both are states of one file system that is open once
	shallow   bool // a directory is copied without its contents
	labels    bool // The copies get their S3 labels.
	exact     bool // The copies have no ACL that their originals lack, as after a move or a restore.
	restoring bool
	public    bool // The restored file replaces an object that is public by its ACL.
	source    source
	made      map[uint64]uint64 // copies of files with several names
}

func (t *transfer) one(original *fs.Attr, p place) error {
	permitted, err := t.permitted(*original, p)
	if err != nil {
		return err
	}
	a := &permitted
	m := fs.Make{Mode: a.Mode, UID: a.UID, GID: a.GID, Rdev: a.Rdev}
	if a.IsDir() {
		return t.dir(a, p, m)
	}
	if p.got && p.attr.IsDir() {
		return directoryInTheWay(p.name)
	}
	defer t.keepPublic(p)()
	name := p.name
	if p.got {
		name = hidden()
	}
	made := t.made[a.Ino]
	switch {
	case made != 0:
		_, err = t.to.c.Link(made, p.dir, name)
	case typeOf(a.Mode) == files.TypeFile:
		made, err = t.fill(a, p.dir, func(ino uint64) error {
			_, err := t.to.c.Link(ino, p.dir, name)
			return err
		})
	default:
		if a.Mode&syscall.S_IFMT == syscall.S_IFLNK {
			if m.Target, err = t.source.target(a); err != nil {
				return err
			}
		}
		var in fs.Attr
		in, err = t.to.c.Make(p.dir, name, m)
		made = in.Ino
	}
	if err != nil {
		return err
	}
	if a.Nlink > 1 {
		t.made[a.Ino] = made
	}
	if !p.got {
		return nil
	}
	if err := t.to.alone(func() error { return t.to.c.Rename(p.dir, name, p.dir, p.name, 0) }, p); err != nil {
		return errors.Join(err, t.to.c.Unlink(p.dir, name))
	}
	return nil
}

// settable returns the attributes of a that a copy gets.
func settable(a *fs.Attr) fs.Set {
	return fs.Set{Fields: fs.SetMode | fs.SetMtime | fs.SetUID | fs.SetGID, Mode: a.Mode & 0o7777, Mtime: a.Mtime, UID: a.UID, GID: a.GID}
}

func directoryInTheWay(name string) error {
	return fmt.Errorf("%s is a directory now; remove it first: %w", name, atoll.ErrExist)
}

// fill copies a file's bytes, without its holes, and has name give it a name when it is whole.
func (t *transfer) fill(a *fs.Attr, dir uint64, name func(ino uint64) error) (uint64, error) {
	ctx, set := t.from.ctx, settable(a)
	in, err := t.to.c.Temp(dir, fs.Make{Mode: a.Mode, UID: a.UID, GID: a.GID})
	if err != nil {
		return 0, err
	}
	defer t.to.c.Forget(in.Ino, 1)
	set.Fields |= fs.SetSize
	set.Size = a.Size
	o, err := t.source.object(a, func() (err error) {
		if t.within { // whole pages are shared
			_, err = t.to.c.Copy(ctx, a.Ino, 0, in.Ino, 0, a.Size)
		} else {
			err = t.source.data(a, func(off int64, p []byte) error { return t.to.c.Write(ctx, in.Ino, p, off, false) })
		}
		if err != nil {
			return err
		}
		return t.attributes(a.Ino, in.Ino, set)
	})
	if err == nil {
		err = t.label(in.Ino, o)
	}
	if err != nil {
		return 0, err
	}
	if err := t.to.c.Barrier(ctx, in.Ino); err != nil {
		return 0, err
	}
	return in.Ino, name(in.Ino)
}

// makeDir returns the directory at p, which it makes in the place of anything else.
func (t *transfer) makeDir(p place, m fs.Make) (uint64, error) {
	if p.got && p.attr.IsDir() {
		return p.attr.Ino, nil
	}
	if p.got {
		if err := t.to.c.Unlink(p.dir, p.name); err != nil {
			return 0, err
		}
	}
	m.Mode &^= 0o77 // The directory gets its mode with its ACL, after its contents.
	made, err := t.to.c.Make(p.dir, p.name, m)
	return made.Ino, err
}

func (t *transfer) dir(a *fs.Attr, p place, m fs.Make) error {
	dir, err := t.makeDir(p, m)
	if err != nil {
		return err
	}
	if t.shallow {
		return t.dirAttributes(a, dir, false)
	}
	err = t.source.children(a.Ino, func(ch child) error {
		if t.restoring && strings.HasPrefix(ch.name, scratchPrefix) { // The version was taken during a restore.
			return nil
		}
		if isShareState(dir, ch.name) {
			return t.to.about(ch.name, errShareState)
		}
		in, err := t.to.c.Lookup(dir, ch.name)
		if err != nil && err != fs.ErrNotExist {
			return err
		}
		return t.one(&ch.attr, place{dir: dir, name: ch.name, attr: in, got: err == nil})
	})
	if err != nil {
		return err
	}
	was, err := t.to.c.Object(dir)
	if err != nil {
		return err
	}
	return t.dirAttributes(a, dir, !p.got || !p.attr.IsDir() || was.Implicit || t.restoring)
}

// attributes gives a copy the extended attributes of its original, ACLs among them, and then the
// others.
func (t *transfer) attributes(from, to uint64, set fs.Set) error {
	var acls []string
	err := t.source.xattrs(from, func(name string, value []byte) error {
		if fs.IsACL(name) {
			acls = append(acls, name)
		}
		has, err := t.to.c.GetXattr(to, name)
		if err == nil && bytes.Equal(has, value) { // Setting it would need free space.
			return nil
		}
		return t.to.c.SetXattr(to, name, value, 0)
	})
	if err != nil {
		return err
	}
	_, err = t.to.c.SetAttr(t.from.ctx, to, set)
	if err != nil || !t.exact {
		return err
	}
	return t.removeOtherACLs(to, acls)
}

// removeOtherACLs removes the ACLs that an inode has inherited or has had before.
func (t *transfer) removeOtherACLs(ino uint64, keep []string) error {
	names, err := t.to.c.ListXattr(ino)
	for _, name := range names {
		if err == nil && fs.IsACL(name) && !slices.Contains(keep, name) {
			err = t.to.c.RemoveXattr(ino, name)
		}
	}
	return err
}
