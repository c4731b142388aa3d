package http

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// diff compares a tree with what it was in an older version.
func (q *request) diff() error {
	version := q.r.URL.Query().Get("diff")
	medium, _, _ := strings.Cut(q.name, "@")
	if atoll.IsCopyName(q.name) || atoll.IsCopyName(medium+"@"+version) { // fs.Compare needs versions of one file system.
		return fmt.Errorf("a copy in a remote cannot be compared with a version: %w", atoll.ErrInvalid)
	}
	stay, err := q.b.VisitFiles(q.ctx, medium+"@"+version, false)
	if err != nil {
		return err
	}
	defer stay.Leave()
	old := *q
	old.name = medium + "@" + version
	old.c = stay.FS.Attach(fs.ClientOptions{Hold: true})
	defer old.c.Close()
	was, err := old.find(q.path, false)
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return old.about(q.path, err)
	}
	is, err := q.find(q.path, false)
	if !is.got && !was.got && err == nil {
		err = fs.ErrNotExist
	}
	if err != nil && !(was.got && errors.Is(err, atoll.ErrNotExist)) {
		return q.about(q.path, err)
	}
	alike, err := fs.Compare(q.ctx, old.c, q.c)
	if err != nil {
		return q.about(q.path, err)
	}
	progress.From(q.ctx).Step("comparing", progress.Files, 0)
	out := q.lines()
	d := differ{now: q, old: &old, alike: alike, send: out.send}
	return out.end(q.about(q.path, d.pair("", was, is)))
}

// differ finds what differs between two trees.
type differ struct {
	now, old *request
	alike    *fs.Comparison
	send     func(any) error
}

// pair compares what a path means in both.
func (d *differ) pair(path string, was, is place) error {
	switch {
	case was.got && is.got && typeOf(was.attr.Mode) != typeOf(is.attr.Mode):
		if err := d.all(d.old, path, &was.attr, files.Removed); err != nil {
			return err
		}
		return d.all(d.now, path, &is.attr, files.Added)
	case !was.got && is.got:
		return d.all(d.now, path, &is.attr, files.Added)
	case was.got && !is.got:
		return d.all(d.old, path, &was.attr, files.Removed)
	}
	a, b := &was.attr, &is.attr
	what, err := d.what(a, b)
	if err == nil && what != "" {
		err = d.tell(path, b, what)
	}
	if err != nil || !a.IsDir() {
		return err
	}
	return d.dirs(path, a.Ino, b.Ino)
}

// what tells how two things of one type differ, "" if they do not. Programs can set the time
// of a file back, but not that of its last change: where only that differs, it has to look.
func (d *differ) what(a, b *fs.Attr) (string, error) {
	if !a.IsDir() && (a.Size != b.Size || a.Mtime != b.Mtime || a.Ino != b.Ino && a.Ctime != b.Ctime && typeOf(a.Mode) != files.TypeFile) {
		return files.Modified, nil
	}
	if a.Ctime != b.Ctime && typeOf(a.Mode) == files.TypeFile {
		if same, err := d.alike.SameData(d.now.ctx, a.Ino, b.Ino, a.Size); err != nil || !same {
			return files.Modified, err
		}
	}
	if a.Mode != b.Mode || a.UID != b.UID || a.GID != b.GID {
		return files.Attributes, nil
	}
	if a.Ctime != b.Ctime {
		if same, err := d.sameXattrs(a.Ino, b.Ino); err != nil || !same {
			return files.Attributes, err
		}
	}
	return "", nil
}

// sameXattrs compares extended attributes, ACLs among them.
func (d *differ) sameXattrs(was, is uint64) (bool, error) {
	before, err := d.old.c.ListXattr(was)
	names, err2 := d.now.c.ListXattr(is)
	if err = cmp.Or(err, err2); err != nil || !slices.Equal(before, names) {
		return false, err
	}
	for _, name := range names {
		a, err := d.old.c.GetXattr(was, name)
		b, err2 := d.now.c.GetXattr(is, name)
		if err = cmp.Or(err, err2); err == fs.ErrNoAttr { // removed meanwhile
			return false, nil
		} else if err != nil || !bytes.Equal(a, b) {
			return false, err
		}
	}
	return true, nil
}

// dirs compares two directories. Where nothing changed it does not look.
func (d *differ) dirs(path string, was, is uint64) error {
	if was == is {
		if same, err := d.alike.Same(is); same || err != nil {
			return err
		}
	}
	if path != "" {
		path += "/"
	}
	err := beside(d.now, is, d.old, was, func(ch child, before place) error {
		return d.pair(path+ch.name, before, place{attr: ch.attr, got: true})
	})
	if err != nil {
		return err
	}
	return beside(d.old, was, d.now, is, func(ch child, now place) error {
		if now.got {
			return nil
		}
		return d.all(d.old, path+ch.name, &ch.attr, files.Removed)
	})
}

// beside calls fn for what a directory has, with what has the same name in another one.
func beside(q *request, dir uint64, other *request, otherDir uint64, fn func(child, place) error) error {
	return q.children(dir, func(ch child) error {
		a, err := other.c.Lookup(otherDir, ch.name)
		if err == nil {
			defer other.c.Forget(a.Ino, 1)
		} else if err != fs.ErrNotExist {
			return err
		}
		return fn(ch, place{attr: a, got: err == nil})
	})
}

// all tells of something that only one side has, with what is below it.
func (d *differ) all(q *request, path string, a *fs.Attr, what string) error {
	if err := d.tell(path, a, what); err != nil || !a.IsDir() {
		return err
	}
	prefix := path
	if prefix != "" {
		prefix += "/"
	}
	return q.walk(a.Ino, prefix, true, func(p string, a *fs.Attr) error { return d.tell(p, a, what) })
}

func (d *differ) tell(path string, a *fs.Attr, what string) (err error) {
	c := files.Change{Path: path, What: what, Type: typeOf(a.Mode), Size: a.Size}
	if what != files.Removed {
		if c.Versioned, err = d.now.isVersioned(path, a); err != nil {
			return err
		}
	}
	c.Pack()
	return d.send(c)
}
