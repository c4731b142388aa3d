package mimei

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	files "github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/mimei"
)

const (
	rootIno  = 1
	maxPath  = 4096
	maxLinks = 40
)

// split takes a path apart. "." and ".." are resolved; above the root is nothing.
func split(path string) ([]string, error) {
	if len(path) > maxPath {
		return nil, fail(mimei.ErrTooLarge, "path %q… has %d bytes; %d are allowed", path[:32], len(path), maxPath)
	}
	var out []string
	for _, name := range strings.Split(path, "/") {
		switch {
		case name == "" || name == ".":
		case name == "..":
			if len(out) == 0 {
				return nil, fail(mimei.ErrArg, "path %q leads out of the file system", shorten(path))
			}
			out = out[:len(out)-1]
		case len(name) > files.MaxName:
			return nil, fail(mimei.ErrTooLarge, "name %q has %d bytes; %d are allowed", shorten(name), len(name), files.MaxName)
		case strings.Contains(name, "\x00"):
			return nil, fail(mimei.ErrArg, "name %q has a zero byte", shorten(name))
		default:
			out = append(out, name)
		}
	}
	return out, nil
}

// tree is a file system as its client sees it.
type tree struct{ Files }

// find follows a path, with links inside the file system.
func (t tree) find(path string) (files.Attr, error) {
	names, err := split(path)
	if err != nil {
		return files.Attr{}, err
	}
	a, left, err := t.follow(names)
	if err == nil && len(left) > 0 {
		missing := names
		if len(left) <= len(names) && slices.Equal(left, names[len(names)-len(left):]) { // Otherwise a link's target is missing.
			missing = names[:len(names)-len(left)+1]
		}
		err = fail(mimei.ErrNotExist, "%q is not there", "/"+strings.Join(missing, "/"))
	}
	return a, err
}

// follow goes along names as far as they are there, and returns what it came to and
// the names that are left.
func (t tree) follow(names []string) (a files.Attr, left []string, err error) {
	if a, err = t.Attr(rootIno); err != nil {
		return a, names, err
	}
	done := []string{}
	for links := 0; len(names) > 0; {
		next, err := t.Lookup(a.Ino, names[0])
		if errors.Is(err, files.ErrNotExist) || errors.Is(err, files.ErrStale) {
			return a, names, nil
		}
		if err != nil {
			return a, names, err
		}
		if next.Mode&unix.S_IFMT != unix.S_IFLNK {
			a, done, names = next, append(done, names[0]), names[1:]
			continue
		}
		if links++; links > maxLinks {
			return a, names, fail(mimei.ErrArg, "too many links on the way to %q", names[0])
		}
		target, err := t.Readlink(next.Ino)
		if err != nil {
			return a, names, err
		}
		if !strings.HasPrefix(target, "/") {
			target = strings.Join(done, "/") + "/" + target
		}
		to, err := split(target)
		if err != nil {
			return a, names, err
		}
		names, done = append(slices.Clone(to), names[1:]...), done[:0]
		if a, err = t.Attr(rootIno); err != nil {
			return a, names, err
		}
	}
	return a, nil, nil
}

// parent finds the directory of a path, and the name in it.
func (t tree) parent(path string) (dir files.Attr, name string, err error) {
	names, err := split(path)
	if err != nil {
		return dir, "", err
	}
	if len(names) == 0 {
		return dir, "", fail(mimei.ErrExist, "the root is always there")
	}
	dir, left, err := t.follow(names[:len(names)-1])
	if err == nil && len(left) > 0 {
		err = fail(mimei.ErrNotExist, "directory %q of %q is not there", left[0], shorten(path))
	}
	if err == nil && !dir.IsDir() {
		err = files.ErrNotDir
	}
	return dir, names[len(names)-1], err
}

// unused makes a name that nobody has, for what is to be renamed when it is ready.
func unused() string { return unusedPrefix + newID()[:16] }

const unusedPrefix = ".mimei-"

// hidden reports whether a name is such a one.
func hidden(name string) bool { return strings.HasPrefix(name, unusedPrefix) }

// info describes an inode.
func info(name string, a *files.Attr) *mimei.FileInfo {
	mode := fs.FileMode(a.Mode & 0o777)
	switch a.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		mode |= fs.ModeDir
	case unix.S_IFLNK:
		mode |= fs.ModeSymlink
	case unix.S_IFREG:
	default:
		mode |= fs.ModeIrregular
	}
	out := &mimei.FileInfo{FName: name, FSize: a.Size, FModTime: time.Unix(0, a.Mtime).UTC(), FIsDir: a.IsDir(), FMode: mode}
	if a.IsDir() {
		out.FSize = 0
	}
	return out
}

// base is the last name of a path, "/" of the root.
func base(path string) string {
	names, _ := split(path)
	if len(names) == 0 {
		return "/"
	}
	return names[len(names)-1]
}

// durable makes all changes of names and attributes durable.
func (t tree) durable(ctx context.Context) error { return t.Fsync(ctx, rootIno) }
