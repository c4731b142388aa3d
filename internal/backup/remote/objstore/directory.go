package objstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
)

// directory keeps each object in a file. Subdirectories come and go with their files.
type directory struct {
	root  string
	limit *limiter
	sync  func(*os.File) error // Tests replace sync to observe it.

	identity   atomic.Pointer[fs.FileInfo] // identity identifies the root, once it was seen.
	rootSynced atomic.Bool                 // rootSynced is set once the root's own name is durable.
}

func newDirectory(root string, rate int64) *directory {
	return &directory{root: filepath.Clean(root), limit: &limiter{rate: rate}, sync: (*os.File).Sync}
}

func (d *directory) path(name string) string { return filepath.Join(d.root, filepath.FromSlash(name)) }

func (d *directory) Put(ctx context.Context, name string, data []byte) error {
	if err := checkName(name); err != nil {
		return err
	}
	return fileError("write", name, d.whileMounted(name, func() error { return d.put(ctx, name, data) }))
}

func (d *directory) put(ctx context.Context, name string, data []byte) error {
	temp := TempPrefix + rand.Text()
	err := d.write(ctx, temp, data)
	if err == nil {
		err = d.withParents(name, func() error { return os.Rename(d.path(temp), d.path(name)) })
	}
	if err != nil {
		_ = os.Remove(d.path(temp)) // A leftover file is listed under TempPrefix.
		return err
	}
	// Whoever made a directory on the way may not have synced its parent yet.
	for dir := name; dir != "."; {
		dir = path.Dir(dir)
		if err := d.syncDirectory(d.path(dir)); err != nil {
			return err
		}
	}
	return d.syncRoot()
}

// syncRoot makes the root's name durable, whoever made the root.
func (d *directory) syncRoot() error {
	if d.rootSynced.Load() {
		return nil
	}
	if err := d.syncDirectory(filepath.Dir(d.root)); err != nil && !host.CannotSync(err) {
		return err
	}
	d.rootSynced.Store(true)
	return nil
}

// write makes a new, synced file.
func (d *directory) write(ctx context.Context, name string, data []byte) error {
	var f *os.File
	err := d.withParents(name, func() (err error) {
		f, err = os.OpenFile(d.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		return err
	})
	if err != nil {
		return err
	}
	for err = ctx.Err(); err == nil && len(data) > 0; {
		n := d.limit.piece(len(data))
		if err = d.limit.wait(ctx, n); err == nil {
			_, err = f.Write(data[:n])
		}
		data = data[n:]
	}
	if err == nil {
		err = d.sync(f)
	}
	return errors.Join(err, f.Close())
}

// withParents calls create until the directories of name are there, which Delete may remove at any time.
func (d *directory) withParents(name string, create func() error) error {
	err := create()
	for range 100 {
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err := d.checkMounted(name); err != nil {
			return err
		}
		if err = os.Mkdir(d.root, 0o700); err == nil {
			err = d.syncRoot()
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		// MkdirAll reports a directory that came and went under it as existing.
		if err = os.MkdirAll(d.path(path.Dir(name)), 0o700); err == nil || errors.Is(err, fs.ErrExist) {
			err = create()
		}
	}
	return err
}

// syncDirectory makes the entries of a directory durable, if it still has any.
func (d *directory) syncDirectory(dir string) error {
	f, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) && dir != d.root && dir != filepath.Dir(dir) {
		return d.syncDirectory(filepath.Dir(dir))
	}
	if err != nil {
		return err
	}
	return errors.Join(d.sync(f), f.Close())
}

func (d *directory) Get(ctx context.Context, name string, off int64, p []byte) (n int, size int64, err error) {
	if err := checkName(name); err != nil {
		return 0, 0, err
	}
	err = d.whileMounted(name, func() (err error) {
		n, size, err = d.get(name, off, p)
		return err
	})
	if err == nil {
		err = d.limit.wait(ctx, n)
	}
	if err != nil {
		return 0, 0, fileError("read", name, err)
	}
	return n, size, nil
}

func (d *directory) get(name string, off int64, p []byte) (int, int64, error) {
	f, err := os.Open(d.path(name))
	if err != nil {
		return 0, 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, 0, err
	}
	n, err := f.ReadAt(p, off)
	if err == io.EOF {
		err = nil
	}
	return n, info.Size(), err
}

func (d *directory) List(ctx context.Context, prefix, after string, fn func(Object) bool) error {
	dir := prefix[:strings.LastIndexByte(prefix, '/')+1]
	if dir != "" {
		if err := checkName(dir[:len(dir)-1]); err != nil {
			return err
		}
	}
	return fileError("list", prefix, d.whileMounted(dir, func() error {
		_, err := d.walk(ctx, dir, prefix, after, fn)
		return err
	}))
}

// walk lists below dir, which is empty or ends in a slash, and reports whether fn wants more.
func (d *directory) walk(ctx context.Context, dir, prefix, after string, fn func(Object) bool) (bool, error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	entries, err := os.ReadDir(d.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		err = d.checkMounted(dir)
	}
	if err != nil {
		return false, err
	}
	var names []string
	for _, e := range entries {
		name := dir + e.Name()
		if checkName(name) != nil || !strings.HasPrefix(name, prefix) {
			continue
		}
		// A link to a directory, such as a part of the store on another disk, is followed.
		if e.IsDir() || e.Type() == fs.ModeSymlink && isDirectory(d.path(name)) {
			name += "/"
		}
		if name > after || strings.HasSuffix(name, "/") && strings.HasPrefix(after, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		if strings.HasSuffix(name, "/") {
			if more, err := d.walk(ctx, name, prefix, after, fn); !more {
				return false, err
			}
			continue
		}
		info, err := os.Stat(d.path(name))
		if errors.Is(err, fs.ErrNotExist) {
			if err := d.checkMounted(name + "/"); err != nil {
				return false, err
			}
			continue
		}
		if err != nil || !fn(Object{Name: name, Size: info.Size(), Modified: info.ModTime()}) {
			return false, err
		}
	}
	return true, nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

func (d *directory) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	return fileError("delete", name, d.whileMounted(name, func() error { return d.delete(ctx, name) }))
}

func (d *directory) delete(ctx context.Context, name string) error {
	err := ctx.Err()
	if err == nil {
		err = os.Remove(d.path(name))
	}
	if err == nil {
		err = d.syncDirectory(d.path(path.Dir(name)))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if syscall.Rmdir(d.path(dir)) != nil { // The directory is not empty.
			break
		}
	}
	return nil
}

func (d *directory) Close() error { return nil }

// fileError gives an error of the file system its kind.
func fileError(op, name string, err error) error {
	kind := atoll.ErrIO
	switch {
	case err == nil:
		return nil
	case errors.Is(err, errVanished):
		kind = atoll.ErrUnavailable
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%s %s: %w", op, name, err)
	case errors.Is(err, fs.ErrNotExist):
		kind = atoll.ErrNotExist
	case errors.Is(err, fs.ErrPermission):
		kind = atoll.ErrDenied
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		kind = atoll.ErrNoSpace
	case errors.Is(err, syscall.EROFS):
		kind = atoll.ErrReadOnly
	case errors.Is(err, syscall.ENOTDIR):
		kind = atoll.ErrInvalid
	}
	return fmt.Errorf("%s %s: %v: %w", op, name, err, kind)
}
