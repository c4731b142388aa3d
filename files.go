package atoll

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api/files"
)

// Files gives the files of a file system, or of a version of one, as an fs.FS of the
// standard library, and lets them be changed. Paths are those of io/fs: without a slash
// in front, "." is the root. What is written is durable when the call returns, and a file
// is replaced at one moment.
type Files struct {
	ctx context.Context // of all calls: those of io/fs have none of their own
	t   *files.Tree
}

var (
	_ fs.ReadDirFS  = (*Files)(nil)
	_ fs.ReadFileFS = (*Files)(nil)
	_ fs.StatFS     = (*Files)(nil)
	_ fs.ReadLinkFS = (*Files)(nil)
)

// Files returns the files of a file system NAME, or as they were in NAME@VERSION. ctx
// ends all that is done through it. That the name is there shows with the first call.
func (c *Client) Files(ctx context.Context, name string) *Files {
	return &Files{ctx, files.At(c.api.Do, name)}
}

// fail makes an error of io/fs, which errors.Is knows by its kinds and by ours.
func fail(op, name string, err error) error {
	for _, k := range [...]struct{ ours, theirs error }{
		{ErrNotExist, fs.ErrNotExist}, {ErrExist, fs.ErrExist}, {ErrDenied, fs.ErrPermission}, {ErrReadOnly, fs.ErrPermission},
	} {
		if errors.Is(err, k.ours) {
			err = &both{err, k.theirs}
			break
		}
	}
	return &fs.PathError{Op: op, Path: name, Err: err}
}

// both is an error that is of a kind of io/fs, too.
type both struct {
	error
	kind error
}

// Unwrap returns the error and its other kind.
func (b *both) Unwrap() []error { return []error{b.error, b.kind} }

// check refuses names that io/fs does not know.
func check(op, name string) error {
	if !fs.ValidPath(name) {
		return &fs.PathError{Op: op, Path: name, Err: fs.ErrInvalid}
	}
	return nil
}

// info is an entry as io/fs sees it.
type info struct {
	e    files.Entry
	name string
}

func (i *info) Name() string               { return i.name }
func (i *info) Size() int64                { return i.e.Size }
func (i *info) Mode() fs.FileMode          { return i.e.FileMode() }
func (i *info) ModTime() time.Time         { return i.e.Time }
func (i *info) IsDir() bool                { return i.e.Type == files.TypeDir }
func (i *info) Sys() any                   { return nil }
func (i *info) Type() fs.FileMode          { return i.Mode().Type() }
func (i *info) Info() (fs.FileInfo, error) { return i, nil }
func (i *info) String() string             { return fs.FormatFileInfo(i) }

// Stat implements fs.StatFS.
func (f *Files) Stat(name string) (fs.FileInfo, error) {
	return f.stat("stat", name, f.t.Follow)
}

// Lstat is Stat, but does not follow a symbolic link.
func (f *Files) Lstat(name string) (fs.FileInfo, error) {
	return f.stat("lstat", name, f.t.Stat)
}

func (f *Files) stat(op, name string, ask func(context.Context, string) (files.Entry, error)) (*info, error) {
	if err := check(op, name); err != nil {
		return nil, err
	}
	e, err := ask(f.ctx, name)
	if err != nil {
		return nil, fail(op, name, err)
	}
	return &info{e, path.Base(name)}, nil
}

// ReadLink returns where a symbolic link leads.
func (f *Files) ReadLink(name string) (string, error) {
	i, err := f.stat("readlink", name, f.t.Stat)
	if err == nil && i.e.Type != files.TypeSymlink {
		err = &fs.PathError{Op: "readlink", Path: name, Err: fs.ErrInvalid}
	}
	if err != nil {
		return "", err
	}
	return i.e.Target, nil
}

// ReadDir implements fs.ReadDirFS.
func (f *Files) ReadDir(name string) ([]fs.DirEntry, error) {
	if err := check("readdir", name); err != nil {
		return nil, err
	}
	var out []fs.DirEntry
	for e, err := range f.t.List(f.ctx, name, false) {
		if err != nil {
			return nil, fail("readdir", name, err)
		}
		out = append(out, &info{e, e.Path})
	}
	slices.SortFunc(out, func(a, b fs.DirEntry) int { return cmp.Compare(a.Name(), b.Name()) })
	return out, nil
}

// ReadFile implements fs.ReadFileFS.
func (f *Files) ReadFile(name string) ([]byte, error) {
	o, err := f.Open(name)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(o)
	return b, errors.Join(err, o.Close())
}

// Open implements fs.FS. Files can also be read from any place (io.ReaderAt, io.Seeker).
func (f *Files) Open(name string) (fs.File, error) {
	i, err := f.stat("open", name, f.t.Follow)
	if err != nil {
		return nil, err
	}
	if i.IsDir() {
		list, err := f.ReadDir(name)
		return &openDir{i, list}, err
	}
	return &openFile{info: i, f: f, path: name}, nil
}

// openDir is an open directory.
type openDir struct {
	info *info
	left []fs.DirEntry
}

// Stat implements fs.File.
func (d *openDir) Stat() (fs.FileInfo, error) { return d.info, nil }

// Close implements fs.File.
func (d *openDir) Close() error { return nil }

// Read implements fs.File.
func (d *openDir) Read([]byte) (int, error) {
	return 0, &fs.PathError{Op: "read", Path: d.info.name, Err: fs.ErrInvalid}
}

// ReadDir implements fs.ReadDirFile.
func (d *openDir) ReadDir(n int) ([]fs.DirEntry, error) {
	if n <= 0 {
		n = len(d.left)
	} else if len(d.left) == 0 {
		return nil, io.EOF
	}
	n = min(n, len(d.left))
	out := d.left[:n:n]
	d.left = d.left[n:]
	return out, nil
}

// openFile is an open file. Its bytes come as one stream until it is moved.
type openFile struct {
	info *info
	f    *Files
	path string
	off  int64
	body io.ReadCloser // from off on, nil before the first read
}

// Stat implements fs.File.
func (o *openFile) Stat() (fs.FileInfo, error) { return o.info, nil }

// Read implements fs.File.
func (o *openFile) Read(p []byte) (int, error) {
	if o.off >= o.info.e.Size {
		return 0, io.EOF
	}
	if o.body == nil {
		body, err := o.f.t.Open(o.f.ctx, o.path, o.off, -1)
		if err != nil {
			return 0, fail("read", o.path, err)
		}
		o.body = body
	}
	n, err := o.body.Read(p)
	o.off += int64(n)
	return n, err
}

// ReadAt implements io.ReaderAt.
func (o *openFile) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, &fs.PathError{Op: "read", Path: o.path, Err: fs.ErrInvalid}
	}
	n := min(int64(len(p)), o.info.e.Size-off)
	if n <= 0 {
		return 0, io.EOF
	}
	body, err := o.f.t.Open(o.f.ctx, o.path, off, n)
	if err != nil {
		return 0, fail("read", o.path, err)
	}
	got, err := io.ReadFull(body, p[:n])
	if err = errors.Join(err, body.Close()); err == nil && got < len(p) {
		err = io.EOF
	}
	return got, err
}

// Seek implements io.Seeker.
func (o *openFile) Seek(off int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		off += o.off
	case io.SeekEnd:
		off += o.info.e.Size
	}
	if off < 0 {
		return 0, &fs.PathError{Op: "seek", Path: o.path, Err: fs.ErrInvalid}
	}
	if off == o.off {
		return off, nil
	}
	o.off = off
	return off, o.Close()
}

// Close implements fs.File.
func (o *openFile) Close() error {
	body := o.body
	o.body = nil
	if body == nil {
		return nil
	}
	return body.Close()
}

// WriteFile makes or replaces a file, with the directories above it.
func (f *Files) WriteFile(name string, data []byte, perm fs.FileMode) error {
	return f.put(name, bytes.NewReader(data), int64(len(data)), perm)
}

// WriteFrom is WriteFile with what r gives until its end.
func (f *Files) WriteFrom(name string, r io.Reader, perm fs.FileMode) error {
	return f.put(name, r, -1, perm)
}

func (f *Files) put(name string, r io.Reader, size int64, perm fs.FileMode) error {
	mode := files.PosixMode(perm)
	return f.change("write", name, func() error { return f.t.Put(f.ctx, name, r, size, files.Attrs{Mode: &mode}) })
}

func (f *Files) change(op, name string, fn func() error) error {
	if err := check(op, name); err != nil {
		return err
	}
	if err := fn(); err != nil {
		return fail(op, name, err)
	}
	return nil
}

// MkdirAll makes a directory and those above it; it is no error if it is there.
func (f *Files) MkdirAll(name string) error {
	return f.change("mkdir", name, func() error { return f.t.Mkdir(f.ctx, name, files.Attrs{}, true) })
}

// Symlink makes a symbolic link called name.
func (f *Files) Symlink(target, name string) error {
	return f.change("symlink", name, func() error { return f.t.Symlink(f.ctx, name, target, files.Attrs{}) })
}

// Rename gives a file or directory another name, in the place of a file that has it.
func (f *Files) Rename(from, to string) error {
	if err := check("rename", to); err != nil {
		return err
	}
	return f.change("rename", from, func() error { return f.t.Move(f.ctx, from, to, true, files.Attrs{}) })
}

// Remove removes a file or an empty directory.
func (f *Files) Remove(name string) error {
	return f.change("remove", name, func() error { return f.t.Remove(f.ctx, name, false) })
}

// RemoveAll removes a file, or a directory with what is in it.
func (f *Files) RemoveAll(name string) error {
	return f.change("remove", name, func() error { return f.t.Remove(f.ctx, name, true) })
}
