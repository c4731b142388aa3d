package s3

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/medium/fs"
)

const (
	maxKeyLength = 1024
	uploadsDir   = fs.UploadsDir
	// maxRaces bounds how often a change begins again because a directory was pruned under it.
	maxRaces = 100
	emptyMD5 = "d41d8cd98f00b204e9800998ecf8427e"
)

// store maps keys to a file system.
type store struct{ *fs.Client }

// object is a file or directory with its decoded label. The digests and metadata are those of its present content.
type object struct {
	fs.Object
	label
}

func newObject(o fs.Object) (object, error) {
	l, err := decodeLabel(o.Label)
	switch {
	case o.IsDir() && o.Sequence != 0 && l.stamp != 0: // The version may be older than its directory.
		o.Size, o.Mtime, l.etag = 0, int64(l.stamp), emptyMD5
	case o.IsDir():
		o.Size, o.Mtime, l.etag = 0, max(o.Btime, int64(l.stamp)), emptyMD5
	case l.etag == "" || l.stamp != o.Stamp: // Something other than S3 has written the file (OB3).
		identity := fmt.Sprint(o.Ino, o.Btime, o.Stamp)
		if o.Stamp == 0 {
			identity += fmt.Sprint(" ", o.Size, o.Mtime)
		}
		sum := md5.Sum([]byte(identity))
		l.digests = digests{etag: hex.EncodeToString(sum[:]) + "-1"}
		l.headers = slices.DeleteFunc(l.headers, describesContent)
	}
	o.Mtime = cmp.Or(o.Since, o.Mtime)
	return object{o, l}, err
}

// describesContent reports whether a header may hold only for the data that it came with. Clients keep times,
// checksums and keys in metadata, under names of their own.
func describesContent(header pair) bool {
	return header.Key == "Content-Encoding" || strings.HasPrefix(header.Key, metaPrefix)
}

func (o object) quotedETag() string  { return `"` + o.etag + `"` }
func (o object) modified() time.Time { return unixTime(o.Mtime) }

// unixTime returns a file's time in whole seconds, which is all that HTTP's headers can carry.
func unixTime(nanoseconds int64) time.Time { return time.Unix(0, nanoseconds).Truncate(time.Second) }

// isReserved reports whether a name in the root is out of S3's reach.
func isReserved(name string) bool {
	return fs.IsSystemDir(name) || name == ".versions"
}

// missing reports whether an error says that a path leads nowhere.
func missing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrStale) || errors.Is(err, fs.ErrNotDir)
}

// path is a key as names in a file system.
type path struct {
	names []string
	isDir bool // The key ends in a slash.
}

func (p path) parents() []string { return p.names[:len(p.names)-1] }
func (p path) name() string      { return p.names[len(p.names)-1] }

func (p path) key() string {
	if p.isDir {
		return strings.Join(p.names, "/") + "/"
	}
	return strings.Join(p.names, "/")
}

// dirs returns the names that are directories.
func (p path) dirs() []string {
	if p.isDir {
		return p.names
	}
	return p.parents()
}

// parseKey refuses a key that no file can have.
func parseKey(key string) (p path, err error) {
	trimmed, isDir := strings.CutSuffix(key, "/")
	p = path{strings.Split(trimmed, "/"), isDir}
	for _, name := range p.names {
		switch {
		case name == "" || name == "." || name == ".." || strings.ContainsRune(name, 0):
			return p, invalidArgument(`A key is a path: it cannot be only slashes, or have "//", a zero byte, or the element "." or "..".`)
		case len(name) > fs.MaxName:
			return p, refuse(400, "KeyTooLongError", "A key is a path: it can have at most %d bytes between slashes.", fs.MaxName)
		}
	}
	if isReserved(p.names[0]) {
		return p, invalidArgument("The name %s is reserved.", p.names[0])
	}
	return p, nil
}

// parseNewKey is parseKey with S3's own limits, which files from a mount may exceed.
func parseNewKey(key string) (path, error) {
	switch {
	case len(key) > maxKeyLength:
		return path{}, refuse(400, "KeyTooLongError", "A key can have at most %d bytes.", maxKeyLength)
	case !utf8.ValidString(key):
		return path{}, refuse(400, "InvalidURI", "The key is not in UTF-8.")
	}
	return parseKey(key)
}

func keyConflict(names []string, what string) error {
	return refuse(409, "KeyConflict", "A key is a path, and %q is %s.", strings.Join(names, "/"), what)
}

// descend returns the directories along a path as far as they exist, beginning with the root. It follows no link (OB6).
// With fs.ErrNotDir, the next name is something else.
func (s store) descend(names []string) ([]fs.Attr, error) {
	dirs := append(make([]fs.Attr, 0, len(names)+1), fs.Attr{Ino: fs.Root})
	for i, name := range names {
		a, err := s.Lookup(dirs[i].Ino, name)
		if err == nil && !a.IsDir() {
			err = fs.ErrNotDir
		}
		if err != nil {
			return dirs, err
		}
		dirs = append(dirs, a)
	}
	return dirs, nil
}

// find returns an object, which keeps its content until release. It returns errNoSuchKey if there is none.
func (s store) find(p path) (object, error) {
	dirs, err := s.descend(p.parents())
	var found fs.Object
	if err == nil {
		found, err = s.FindObject(dirs[len(dirs)-1].Ino, p.name())
	}
	if missing(err) {
		return object{}, errNoSuchKey
	}
	if err != nil {
		return object{}, err
	}
	o, err := newObject(found)
	if err == nil && (!found.IsKey() || found.IsDir() != p.isDir) {
		err = errNoSuchKey
	}
	if err != nil {
		s.release(found.Ino)
	}
	return o, err
}

func (s store) findKey(key string) (object, error) {
	p, err := parseKey(key)
	if err != nil {
		return object{}, errNoSuchKey
	}
	return s.find(p)
}

func (s store) release(ino uint64) { s.Forget(ino, 1) }

// synced returns the object that a change has stored, once that is durable. err is the result of the change.
func (s store) synced(o fs.Object, err error) (object, error) {
	if err == nil {
		err = s.SyncObjects()
	}
	if err != nil {
		return object{}, err
	}
	return newObject(o)
}

// makeDirs returns the directory of a path, and makes what is missing of it. Each new one belongs to the owner of its parent.
func (s store) makeDirs(names []string) (uint64, error) {
	dirs, err := s.descend(names)
	at := dirs[len(dirs)-1]
	switch {
	case err == nil:
		return at.Ino, nil
	case errors.Is(err, fs.ErrNotDir):
		return 0, keyConflict(names[:len(dirs)], "not a directory")
	case !missing(err):
		return 0, err
	}
	at, err = s.Attr(at.Ino)
	for i := len(dirs) - 1; i < len(names) && err == nil; i++ {
		m := fs.Make{Mode: fs.ImplicitMode, UID: at.UID, GID: at.GID}
		if names[0] == uploadsDir {
			m.Mode = 0o700
		}
		at, err = s.MakeImplicit(at.Ino, names[i], m)
	}
	return at.Ino, err
}

// inDirs calls change with the directory of a path, again if another request has made or pruned part of that meanwhile.
// After a failure it prunes what it has made.
func (s store) inDirs(names []string, change func(dir uint64) error) error {
	for range maxRaces {
		dir, err := s.makeDirs(names)
		if err == nil {
			err = change(dir)
		}
		if missing(err) || errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			s.prune(names)
		}
		return err
	}
	return errContended
}

// prune removes the implicit directories of a path that are empty. One that stays is invisible, so errors do not count.
func (s store) prune(names []string) {
	if len(names) == 0 || s.Trash() > 0 && names[0] != uploadsDir { // What is in the trash needs its directory to come back.
		return
	}
	dirs, _ := s.descend(names)
	for i := len(dirs) - 1; i > 0; i-- {
		if o, err := s.Object(dirs[i].Ino); err != nil || !o.Implicit || o.Entries > 0 || s.Prune(dirs[i-1].Ino, names[i-1]) != nil {
			return
		}
	}
}

// pruneTree removes a directory that has nothing but implicit directories, or returns fs.ErrNotEmpty.
func (s store) pruneTree(parent uint64, name string) error {
	dir, err := s.Lookup(parent, name)
	for err == nil {
		var first []fs.SortedEntry
		if first, err = s.Sorted(dir.Ino, "", 1); err != nil || len(first) == 0 {
			break
		}
		child, isDir := strings.CutSuffix(first[0].Name, "/")
		if err = fs.ErrNotEmpty; isDir {
			err = s.pruneTree(dir.Ino, child)
		}
	}
	if err != nil {
		return err
	}
	return s.Prune(parent, name)
}

// temp makes the file for an upload. It gets the attributes of the file that it will replace, or the owner of its
// directory. So that no body is sent in vain, temp refuses what publish would.
func (s store) temp(p path, c condition) (ino uint64, err error) {
	for range maxRaces {
		if ino, err = s.tryTemp(p, c); !missing(err) {
			return ino, err
		}
	}
	return 0, errContended
}

func (s store) tryTemp(p path, c condition) (uint64, error) {
	dirs, err := s.descend(p.parents())
	dir := dirs[len(dirs)-1].Ino
	var old *fs.Object
	if errors.Is(err, fs.ErrNotDir) {
		return 0, keyConflict(p.names[:len(dirs)], "not a directory")
	}
	if err == nil {
		var found fs.Object
		if found, err = s.FindObject(dir, p.name()); err == nil {
			defer s.release(found.Ino)
			if !found.IsDir() {
				old = &found
			}
		}
	}
	if err != nil && !missing(err) {
		return 0, err
	}
	if err := c.allowWrite(p, old); err != nil {
		return 0, err
	}
	like, err := s.Attr(dir)
	like.Mode = 0o644
	if old != nil {
		like = old.Attr
	}
	if err != nil {
		return 0, err
	}
	a, err := s.Temp(dir, fs.Make{Mode: like.Mode & 0o777, UID: like.UID, GID: like.GID})
	if err == nil && old != nil {
		if err = s.KeepAttributes(old.Ino, a.Ino, false); err != nil {
			s.release(a.Ino)
		}
	}
	return a.Ino, err
}

// stamped returns the label for the present content of a file that only the caller writes.
func (s store) stamped(ino uint64, l label) (string, error) {
	o, err := s.Object(ino)
	l.stamp = o.Stamp
	if l.partSums != "" && len(l.encode()) > fs.MaxLabel/2 { // Only reads of single parts need their checksums and sizes.
		l.partSums = ""
	}
	if l.parts != nil && len(l.encode()) > fs.MaxLabel {
		l.parts = nil
	}
	return l.encode(), err
}

// publish durably makes a file from temp the object at a path, if the condition holds then (OB1).
func (s store) publish(ctx context.Context, ino uint64, p path, l label, c condition) (object, error) {
	text, err := s.stamped(ino, l)
	if err != nil {
		return object{}, err
	}
	var o fs.Object
	err = s.inDirs(p.parents(), func(dir uint64) (err error) {
		allow := func(old *fs.Object) error { return c.allowWrite(p, old) }
		o, err = s.Publish(ctx, ino, text, fs.Target{Dir: dir, Name: p.name(), Allow: allow, Parts: s.partsDir(l.upload)})
		if errors.Is(err, fs.ErrIsDir) {
			return s.freeName(dir, p)
		}
		return err
	})
	return s.synced(o, err)
}

// freeName prunes the directory that has a file's name. It returns fs.ErrStale, for inDirs, if the name is free now.
func (s store) freeName(dir uint64, p path) error {
	err := s.pruneTree(dir, p.name())
	if errors.Is(err, fs.ErrNotEmpty) {
		return keyConflict(p.names, "a directory")
	}
	return cmp.Or(err, fs.ErrStale)
}

// partsDir returns the directory of an upload, or 0 if it finds none.
func (s store) partsDir(id string) uint64 {
	if id == "" {
		return 0
	}
	dirs, err := s.descend(uploadPath(id).names)
	if err != nil {
		return 0
	}
	return dirs[len(dirs)-1].Ino
}

// putDir durably makes a directory an object.
func (s store) putDir(p path, l label, c condition) (object, error) {
	var o fs.Object
	text := l.ofDir()
	err := s.inDirs(p.names, func(dir uint64) error {
		return s.Relabel(dir, true, func(old fs.Object) (string, error) {
			o = old
			o.Label = text
			if old.Sequence != 0 { // Versioning was enabled meanwhile.
				return "", fs.ErrPerm
			}
			if !old.IsKey() {
				return o.Label, c.allowWrite(p, nil)
			}
			return o.Label, c.allowWrite(p, &old)
		})
	})
	return s.synced(o, err)
}

// remove deletes an object if it exists and allow agrees, and prunes its directories. It does not sync.
func (s store) remove(p path, allow func(object) error) error {
	check := func(old *fs.Object) error {
		if !old.IsKey() || old.IsDir() != p.isDir {
			return errNoSuchKey
		}
		o, _ := newObject(*old) // An object with a damaged label can still be deleted.
		return allow(o)
	}
	names := p.dirs()
	dirs, err := s.descend(names)
	switch dir := dirs[len(dirs)-1].Ino; {
	case err != nil:
	case p.isDir:
		err = s.Relabel(dir, false, func(old fs.Object) (string, error) { return "", check(&old) })
	default:
		err = s.RemoveObject(fs.Target{Dir: dir, Name: p.name(), Allow: check})
	}
	if err != nil && err != errNoSuchKey && !missing(err) {
		return err
	}
	s.prune(names)
	return nil
}
