package http

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/progress"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// place is where a path leads: a name in a directory, and what is there.
type place struct {
	dir  uint64
	name string // empty for the root
	attr fs.Attr
	got  bool // attr is there
}

// maxLinks is how many symbolic links one path may lead through.
const maxLinks = 40

// find follows a path from the root on, through symbolic links, which do not lead out of
// the file system. follow says whether also at its end. That nothing is at the end is no
// error, that something before it is missing is.
func (q *request) find(path string, follow bool) (place, error) {
	root, err := q.c.Attr(fs.Root)
	if err != nil {
		return place{}, err
	}
	dirs, links := []fs.Attr{root}, 0
	todo := elements(path)
	for len(todo) > 0 {
		name, here := todo[0], dirs[len(dirs)-1]
		todo = todo[1:]
		if name == ".." { // of a link: addresses have none
			dirs = dirs[:max(len(dirs)-1, 1)]
			continue
		}
		if isShareState(here.Ino, name) {
			return place{}, errShareState
		}
		p := place{dir: here.Ino, name: name}
		if p.attr, err = q.c.Lookup(here.Ino, name); err == fs.ErrNotExist && len(todo) == 0 {
			return p, nil
		} else if err != nil {
			return place{}, fmt.Errorf("%s: %w", name, err)
		}
		switch {
		case p.attr.Mode&syscall.S_IFMT == syscall.S_IFLNK && (len(todo) > 0 || follow):
			to, err := q.c.Readlink(p.attr.Ino)
			if err != nil {
				return place{}, err
			}
			if links++; links > maxLinks {
				return place{}, fs.ErrLoop
			}
			if strings.HasPrefix(to, "/") {
				dirs = dirs[:1]
			}
			todo = append(elements(to), todo...)
		case p.attr.IsDir():
			dirs = append(dirs, p.attr)
			if len(todo) == 0 {
				p.got = true
				return p, nil
			}
		case len(todo) > 0:
			return place{}, fmt.Errorf("%s: %w", name, fs.ErrNotDir)
		default:
			p.got = true
			return p, nil
		}
	}
	return place{dir: dirs[max(len(dirs)-2, 0)].Ino, attr: dirs[len(dirs)-1], got: true}, nil
}

// elements splits a path and leaves out what means nothing.
func elements(path string) []string {
	var out []string
	for e := range strings.SplitSeq(path, "/") {
		if e != "" && e != "." {
			out = append(out, e)
		}
	}
	return out
}

// there finds what has to be there.
func (q *request) there(path string, follow bool) (place, error) {
	p, err := q.find(path, follow)
	if err == nil && !p.got {
		err = fs.ErrNotExist
	}
	if err != nil {
		return p, q.about(path, err)
	}
	return p, nil
}

// about says of which path an error is.
func (q *request) about(path string, err error) error {
	if err == nil || errors.Is(err, errBegun) {
		return err
	}
	return fmt.Errorf("%s:/%s: %w", q.name, path, err)
}

// entry is how an inode is told of.
func (q *request) entry(path string, a *fs.Attr) (files.Entry, error) {
	e := files.Entry{
		Path: path, Type: typeOf(a.Mode), Size: a.Size, Mode: fmt.Sprintf("%04o", a.Mode&0o7777), UID: a.UID, GID: a.GID,
		Links: a.Nlink, Time: time.Unix(0, a.Mtime).UTC(), Inode: a.Ino,
	}
	var err error
	switch e.Type {
	case files.TypeSymlink:
		e.Target, err = q.c.Readlink(a.Ino)
	case files.TypeFile:
		e.ETag = etag(a)
	}
	if mode := q.modeWithoutACL(a); mode != a.Mode {
		e.ModeWithoutACL = fmt.Sprintf("%04o", mode&0o7777)
	}
	if err == nil {
		e.Versioned, err = q.isVersioned(path, a)
	}
	e.Pack()
	return e, err
}

// modeWithoutACL is files.ModeWithoutACL for an inode. An ACL that cannot be read may keep out all but the owner.
func (q *request) modeWithoutACL(a *fs.Attr) uint32 {
	acl, err := q.c.GetXattr(a.Ino, files.ACLAttribute)
	if err != nil && err != fs.ErrNoAttr {
		return a.Mode &^ 0o77
	}
	return files.ModeWithoutACL(a.Mode, acl)
}

func typeOf(mode uint32) string {
	switch mode & syscall.S_IFMT {
	case syscall.S_IFREG:
		return files.TypeFile
	case syscall.S_IFDIR:
		return files.TypeDir
	case syscall.S_IFLNK:
		return files.TypeSymlink
	}
	return files.TypeOther
}

// etag names a state of a file: every change of its bytes sets the time of change, which
// nobody can set back.
func etag(a *fs.Attr) string {
	return `"` + strconv.FormatUint(a.Ino, 36) + "-" + strconv.FormatInt(a.Ctime, 36) + "-" + strconv.FormatInt(a.Size, 36) + `"`
}

// child is an entry of a directory with its attributes.
type child struct {
	name string
	attr fs.Attr
}

// batch is how many entries are read before they are worked on: the index is not kept
// waiting for a slow client.
const batch = 512

// children calls fn for what a directory has.
func (q *request) children(dir uint64, fn func(child) error) error {
	var list []child
	for cookie := uint64(0); ; {
		list = list[:0]
		err := q.c.ReadDirAttr(dir, cookie, func(e *fs.Entry, a *fs.Attr) bool {
			cookie = e.Cookie
			if a != nil && !isShareState(dir, e.Name) {
				list = append(list, child{e.Name, *a})
			}
			return len(list) < batch
		})
		if err != nil {
			return err
		}
		for _, ch := range list {
			err := q.ctx.Err()
			if err == nil {
				err = fn(ch)
			}
			if err != nil {
				return err
			}
		}
		for _, ch := range list {
			q.c.Forget(ch.attr.Ino, 1)
		}
		progress.From(q.ctx).Add(progress.Files, int64(len(list)))
		if len(list) < batch {
			return nil
		}
	}
}
