package files

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

// CopyOptions of a copy. The zero value copies what differs, eight files or pieces at a
// time.
type CopyOptions struct {
	// Workers is how many requests are under way at once (8).
	Workers int
	// All copies also what is there already with the same size, time and checksums.
	All bool
	// Quick skips files with the same size and time without comparing checksums.
	Quick bool
	// Owners keeps users and groups, which needs root where local files are written.
	Owners bool
	// Verify reads back everything that was written, also what was there, and compares
	// checksums.
	Verify bool
	// Begin is called before a file's bytes are copied and Add as they are; both
	// concurrently.
	Begin func(path string, size int64)
	Add   func(n int64)
	// Skip is called, also concurrently, for what a directory has that is neither a file, a
	// directory nor a link, and is left out.
	Skip func(path string)
	// Lost, if it is set, is called, also concurrently, for what cannot be copied. The copy then goes on.
	Lost func(Loss)
}

// Copied is what a copy did.
type Copied struct {
	Files, Same int64 // copied; left out since they were there
	Bytes       int64 // of what was copied
	Resumed     int64 // of these, there already from a copy that was cut short
}

// copier is a copy under way.
type copier struct {
	o     CopyOptions
	tree  *Tree
	slots chan struct{} // for requests
	room  chan struct{} // for pieces in memory
	files, same, bytes,
	resumed atomic.Int64
	unavailable atomic.Bool // Data has stayed unavailable for a whole patience, and was given up.

	mu   sync.Mutex
	dirs []dirTime // whose times are set at the end
}

type dirTime struct {
	path string
	a    Attrs
}

func newCopier(t *Tree, o CopyOptions) *copier {
	if o.Workers <= 0 {
		o.Workers = 8
	}
	if o.Begin == nil {
		o.Begin = func(string, int64) {}
	}
	if o.Add == nil {
		o.Add = func(int64) {}
	}
	if o.Skip == nil {
		o.Skip = func(string) {}
	}
	return &copier{o: o, tree: t, slots: make(chan struct{}, o.Workers), room: make(chan struct{}, o.Workers)}
}

func (c *copier) result() Copied {
	return Copied{c.files.Load(), c.same.Load(), c.bytes.Load(), c.resumed.Load()}
}

// patience is how long a request is repeated while its server cannot be reached or has
// to be found anew.
const patience = 30 * time.Second

// try makes a request, again and again when its failure may pass.
func (c *copier) try(ctx context.Context, fn func() error) error {
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-c.slots }()
	for backoff, begin := retry.NewBackoff(100*time.Millisecond, 3*time.Second), time.Now(); ; {
		err := fn()
		passes := errors.Is(err, atoll.ErrUnreachable) || errors.Is(err, atoll.ErrUnavailable) || errors.Is(err, atoll.ErrClosed) || errors.Is(err, atoll.ErrTimeout)
		hopeless := c.unavailable.Load() && errors.Is(err, atoll.ErrUnavailable)
		if !passes || hopeless || time.Since(begin) > patience || backoff.Wait(ctx) != nil {
			return err
		}
	}
}

// Upload copies a local file, directory or symbolic link to a path of a tree.
func Upload(ctx context.Context, from string, t *Tree, to string, o CopyOptions) (Copied, error) {
	c := newCopier(t, o)
	st, err := os.Stat(from) // a link that is named is followed, as cp -r does not, but people mean
	if err != nil {
		return Copied{}, local(err)
	}
	if !st.IsDir() && !st.Mode().IsRegular() {
		return Copied{}, other(from)
	}
	g, sub := errgroup.WithContext(ctx)
	g.SetLimit(c.o.Workers + 1)
	if st.IsDir() {
		g.Go(func() error { return c.uploadDir(sub, g, from, Clean(to), st) })
	} else {
		g.Go(func() error { return c.goOn(sub, t, from, c.uploadFile(sub, from, Clean(to), st, nil)) })
	}
	err = g.Wait()
	if err == nil {
		err = c.finishDirs(func(d dirTime) error {
			return c.try(ctx, func() error { return t.SetAttrs(ctx, d.path, d.a) })
		})
	}
	return c.result(), err
}

// other is the error of what is named to be copied, and cannot be.
func other(name string) error {
	return fmt.Errorf("%s is neither a file, a directory nor a link: %w", name, atoll.ErrUnsupported)
}

// local gives an error of the local disk its kind.
func local(err error) error {
	for _, k := range [...]struct{ is, kind error }{
		{os.ErrNotExist, atoll.ErrNotExist}, {os.ErrExist, atoll.ErrExist}, {os.ErrPermission, atoll.ErrDenied}, {syscall.ENOSPC, atoll.ErrNoSpace},
	} {
		if errors.Is(err, k.is) {
			return fmt.Errorf("%w: %w", err, k.kind)
		}
	}
	return err
}

// finishDirs sets the times of directories, the deepest first: files that were made in
// them have changed them.
func (c *copier) finishDirs(set func(dirTime) error) error {
	for i := len(c.dirs) - 1; i >= 0; i-- {
		if err := set(c.dirs[i]); err != nil {
			return err
		}
	}
	return nil
}

// attrsOf are the attributes of a local file.
func (c *copier) attrsOf(st os.FileInfo) Attrs {
	mode := PosixMode(st.Mode())
	a := Attrs{Mode: &mode, Time: st.ModTime()}
	if uid, gid, ok := host.Owner(st); ok && c.o.Owners {
		a.Owner = &[2]uint32{uid, gid}
	}
	return a
}

// attrsWithoutACL is attrsOf for a file or a directory, whose ACL stays behind.
func (c *copier) attrsWithoutACL(name string, st os.FileInfo) (Attrs, error) {
	a := c.attrsOf(st)
	acl, err := localACL(name)
	*a.Mode = ModeWithoutACL(*a.Mode, acl)
	return a, local(err)
}

// uploadDir hands what is in a directory to workers.
func (c *copier) uploadDir(ctx context.Context, g *errgroup.Group, from, to string, st os.FileInfo) error {
	a, err := c.attrsWithoutACL(from, st)
	if err != nil {
		return err
	}
	if to != "" {
		if err := c.prepareDir(ctx, to, *a.Mode); err != nil {
			return err
		}
		c.mu.Lock()
		c.dirs = append(c.dirs, dirTime{to, a})
		c.mu.Unlock()
	}
	there := map[string]Entry{}
	for e, err := range c.tree.List(ctx, to, false) {
		if err != nil {
			return err
		}
		there[e.Path] = e
	}
	list, err := os.ReadDir(from)
	if err != nil {
		return local(err)
	}
	for _, d := range list {
		if to == "" && (d.Name() == ".atoll-nfs" || d.Name() == ".atoll-smb") { // A mount lists a share's state, and the server refuses it.
			continue
		}
		st, err := d.Info()
		if errors.Is(err, os.ErrNotExist) {
			continue // removed meanwhile
		}
		if err != nil {
			return local(err)
		}
		var old *Entry
		if e, ok := there[d.Name()]; ok {
			old = &e
		}
		one := func() error {
			name := filepath.Join(from, d.Name())
			return c.goOn(ctx, c.tree, name, c.upload(ctx, g, name, path.Join(to, d.Name()), st, old))
		}
		if st.IsDir() || !g.TryGo(one) { // a directory here, so that nobody waits for a place while holding one
			if err := one(); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

func (c *copier) upload(ctx context.Context, g *errgroup.Group, from, to string, st os.FileInfo, old *Entry) error {
	switch {
	case st.IsDir():
		return c.uploadDir(ctx, g, from, to, st)
	case st.Mode()&os.ModeSymlink != 0:
		target, err := os.Readlink(from)
		if err != nil {
			return local(err)
		}
		if old != nil && old.Target == target {
			c.same.Add(1)
			return nil
		}
		c.files.Add(1)
		a := c.attrsOf(st)
		a.Mode = nil
		return c.try(ctx, func() error { return c.tree.Symlink(ctx, to, target, a) })
	case !st.Mode().IsRegular():
		c.o.Skip(from)
		return nil
	}
	return c.uploadFile(ctx, from, to, st, old)
}

// sameTime compares times as far as file systems keep them.
func sameTime(a, b time.Time) bool { return a.UnixMicro() == b.UnixMicro() }

// uploadFile copies a file; old is what is there, if that is known.
func (c *copier) uploadFile(ctx context.Context, from, to string, st os.FileInfo, old *Entry) (err error) {
	if old == nil {
		if e, err := c.tree.Stat(ctx, to); err == nil {
			old = &e
		}
	}
	f, err := os.Open(from)
	if err != nil {
		return local(err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if old != nil {
		if skip, err := c.skip(ctx, from, st, to, *old); skip || err != nil {
			return err
		}
	}
	a, err := c.attrsWithoutACL(from, st)
	if err != nil {
		return err
	}
	c.o.Begin(to, st.Size())
	if st.Size() <= PieceBytes {
		buf := make([]byte, st.Size())
		if _, err := io.ReadFull(f, buf); err != nil {
			return changed(from, err)
		}
		err = c.try(ctx, func() error { return c.tree.Put(ctx, to, bytes.NewReader(buf), st.Size(), a) })
		c.o.Add(st.Size())
	} else {
		err = c.uploadPieces(ctx, f, from, to, st, a)
	}
	if err != nil {
		return err
	}
	c.files.Add(1)
	c.bytes.Add(st.Size())
	if c.o.Verify {
		return c.verify(ctx, f, to, st.Size())
	}
	return nil
}

func changed(name string, err error) error {
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		return fmt.Errorf("%s became shorter while it was copied: %w", name, atoll.ErrConflict)
	}
	return local(err)
}

// PartPrefix begins the name of a file that is being copied in pieces.
const PartPrefix = ".atoll-part-"

// partName is where a file lies until it is whole. It follows from what the source is, so
// that the next try finds it, and a changed source does not.
func partName(to, source string, size int64, t time.Time) string {
	h := fnv.New64a()
	fmt.Fprintf(h, "%s\x00%d\x00%d\x00%s", source, size, t.UnixNano(), path.Base(to))
	return path.Join(path.Dir(to), fmt.Sprintf("%s%016x", PartPrefix, h.Sum64()))
}

// pieces calls fn for each piece of a file, several at a time. nil means that all
// were done.
func (c *copier) pieces(ctx context.Context, size int64, fn func(ctx context.Context, no int, off, n int64) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(c.o.Workers)
	for no, off := 0, int64(0); off < size; no, off = no+1, off+PieceBytes {
		if err := ctx.Err(); err != nil {
			return cmp.Or(g.Wait(), err)
		}
		g.Go(func() error {
			select {
			case c.room <- struct{}{}:
			case <-ctx.Done():
				return ctx.Err()
			}
			defer func() { <-c.room }()
			return fn(ctx, no, off, min(PieceBytes, size-off))
		})
	}
	return g.Wait()
}

// uploadPieces sends what is missing of a large file, and gives it its name.
func (c *copier) uploadPieces(ctx context.Context, f *os.File, from, to string, st os.FileInfo, a Attrs) error {
	abs, err := filepath.Abs(from)
	if err != nil {
		return local(err)
	}
	part := partName(to, abs, st.Size(), st.ModTime())
	sums, err := c.tree.Sums(ctx, part)
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	err = c.pieces(ctx, st.Size(), func(ctx context.Context, no int, off, n int64) error {
		buf := make([]byte, n)
		if _, err := f.ReadAt(buf, off); err != nil {
			return changed(from, err)
		}
		defer c.o.Add(n)
		if no < len(sums) && sums[no] == Sum(buf) {
			c.resumed.Add(n)
			return nil
		}
		return c.try(ctx, func() error { return c.tree.WritePiece(ctx, part, buf, off) })
	})
	if err != nil {
		return err
	}
	now, err := f.Stat()
	if err != nil || now.Size() != st.Size() || !now.ModTime().Equal(st.ModTime()) {
		return errors.Join(fmt.Errorf("%s was changed while it was copied: %w", from, atoll.ErrConflict), c.tree.Remove(ctx, part, false))
	}
	tries := 0
	err = c.try(ctx, func() error { tries++; return c.tree.Move(ctx, part, to, true, a) })
	if tries == 1 || !errors.Is(err, atoll.ErrNotExist) {
		return err
	}
	// An earlier try may have moved the file and lost its reply, or failed to sync. Setting no attribute only syncs.
	if err := c.try(ctx, func() error { return c.tree.SetAttrs(ctx, to, Attrs{}) }); err != nil {
		return err
	}
	mismatch := c.verify(ctx, f, to, st.Size())
	if errors.Is(mismatch, atoll.ErrCorrupt) { // The part was removed, not moved.
		return err
	}
	return mismatch
}

// verify compares a local file with what is stored.
func (c *copier) verify(ctx context.Context, f io.ReaderAt, to string, size int64) error {
	var sums []uint32
	err := c.try(ctx, func() (err error) { sums, err = c.tree.Sums(ctx, to); return err })
	if err != nil {
		return err
	}
	buf := make([]byte, min(size, PieceBytes))
	for off, no := int64(0), 0; off < size; off, no = off+PieceBytes, no+1 {
		p := buf[:min(PieceBytes, size-off)]
		if _, err := f.ReadAt(p, off); err != nil && err != io.EOF {
			return local(err)
		}
		if no >= len(sums) || sums[no] != Sum(p) {
			return fmt.Errorf("%s:/%s differs from the local file at %d: %w", c.tree.name, to, off, atoll.ErrCorrupt)
		}
	}
	if len(sums) != int((size+PieceBytes-1)/PieceBytes) {
		return fmt.Errorf("%s:/%s is longer than the local file: %w", c.tree.name, to, atoll.ErrCorrupt)
	}
	return nil
}

// Download copies a file or a directory of a tree to a local path.
func Download(ctx context.Context, t *Tree, from, to string, o CopyOptions) (Copied, error) {
	c := newCopier(t, o)
	from = Clean(from)
	e, err := t.Stat(ctx, from)
	if err != nil {
		return Copied{}, err
	}
	g, sub := errgroup.WithContext(ctx)
	g.SetLimit(c.o.Workers)
	switch e.Type {
	case TypeDir:
		err = c.downloadDir(sub, g, from, to, e)
	case TypeOther:
		err = other(t.name + ":/" + from)
	default:
		err = c.goOn(sub, t, t.called(from), c.download(sub, from, to, e))
	}
	if err = errors.Join(g.Wait(), err); err == nil {
		err = c.finishDirs(func(d dirTime) error { return setLocal(d.path, d.a) })
	}
	return c.result(), err
}

// localName checks that a path of a tree stays below the directory it is copied to.
func localName(dir, p string) (string, error) {
	if !filepath.IsLocal(p) || strings.ContainsRune(p, 0) {
		return "", fmt.Errorf("name %q would lead out of %s: %w", p, dir, atoll.ErrInvalid)
	}
	return filepath.Join(dir, p), nil
}

func (c *copier) downloadDir(ctx context.Context, g *errgroup.Group, from, to string, top Entry) error {
	if err := os.MkdirAll(filepath.Dir(filepath.Clean(to)), 0o755); err != nil {
		return local(err)
	}
	if err := prepareLocalDir(to, top.permWithoutACL(), os.Stat); err != nil {
		return err
	}
	c.dirs = append(c.dirs, dirTime{to, c.attrsFrom(top)})
	for e, err := range c.walk(ctx, from) {
		if err != nil {
			return err
		}
		name, err := localName(to, e.Path)
		if err != nil {
			return err
		}
		if e.Type == TypeDir {
			if err := prepareLocalDir(name, e.permWithoutACL(), os.Lstat); err != nil {
				return err
			}
			c.dirs = append(c.dirs, dirTime{name, c.attrsFrom(e)})
			continue
		}
		source := path.Join(from, e.Path)
		g.Go(func() error { return c.goOn(ctx, c.tree, c.tree.called(source), c.download(ctx, source, name, e)) })
	}
	return nil
}

func (c *copier) attrsFrom(e Entry) Attrs {
	mode := e.permWithoutACL()
	a := Attrs{Mode: &mode, Time: e.Time}
	if c.o.Owners {
		a.Owner = &[2]uint32{e.UID, e.GID}
	}
	return a
}

// setLocal gives a local file or directory its attributes.
func setLocal(name string, a Attrs) error {
	if a.Owner != nil && runtime.GOOS != "windows" { // which has no numeric owners
		if err := os.Lchown(name, int(a.Owner[0]), int(a.Owner[1])); err != nil {
			return local(err)
		}
	}
	if a.Mode != nil {
		if err := os.Chmod(name, GoMode(*a.Mode)); err != nil {
			return local(err)
		}
	}
	return local(os.Chtimes(name, time.Time{}, a.Time))
}

func (c *copier) download(ctx context.Context, from, to string, e Entry) error {
	switch e.Type {
	case TypeSymlink:
		return c.downloadLink(to, e)
	case TypeOther:
		c.o.Skip(c.tree.name + ":/" + from)
		return nil
	}
	if st, err := os.Lstat(to); err == nil {
		if skip, err := c.skip(ctx, to, st, from, e); skip || err != nil {
			return err
		}
	}
	c.o.Begin(from, e.Size)
	part := partName(to, c.tree.name+":"+from+e.ETag, e.Size, e.Time)
	lost := &lostRanges{}
	if err := c.fetch(ctx, from, part, e, lost); err != nil {
		return err
	}
	if lost.cause != nil {
		return c.keepDamaged(from, part, to, lost)
	}
	if err := setLocal(part, c.attrsFrom(e)); err != nil {
		return err
	}
	if err := os.Rename(part, to); err != nil {
		return local(err)
	}
	c.files.Add(1)
	c.bytes.Add(e.Size)
	if c.o.Verify {
		return c.verifyLocal(ctx, from, to, e.Size)
	}
	return nil
}

func (c *copier) downloadLink(to string, e Entry) error {
	if old, err := os.Readlink(to); err == nil && old == e.Target {
		c.same.Add(1)
		return nil
	}
	part := partName(to, e.Target, 0, e.Time)
	if err := os.Remove(part); err != nil && !errors.Is(err, os.ErrNotExist) {
		return local(err)
	}
	if err := os.Symlink(e.Target, part); err != nil {
		return local(err)
	}
	c.files.Add(1)
	return local(os.Rename(part, to))
}

// fetch brings a file's bytes into a local one, which may have some already.
func (c *copier) fetch(ctx context.Context, from, part string, e Entry, lost *lostRanges) (err error) {
	f, err := os.OpenFile(part, os.O_RDWR|os.O_CREATE|host.NoFollow, 0o600)
	if err != nil {
		return local(err)
	}
	defer func() { err = errors.Join(err, local(f.Close())) }()
	st, err := f.Stat()
	if err != nil {
		return local(err)
	}
	var sums []uint32
	if st.Size() > 0 {
		if sums, err = c.tree.Sums(ctx, from); err != nil && !c.readsAround(err) {
			return err
		}
	}
	err = c.pieces(ctx, e.Size, func(ctx context.Context, no int, off, n int64) error {
		defer c.o.Add(n)
		buf := make([]byte, n)
		if no < len(sums) && st.Size() >= off+n {
			if _, err := f.ReadAt(buf, off); err == nil && Sum(buf) == sums[no] {
				c.resumed.Add(n)
				return nil
			}
		}
		if err := c.readPiece(ctx, from, buf, off, e.ETag, lost); err != nil {
			return err
		}
		_, err := f.WriteAt(buf, off)
		return local(err)
	})
	if err != nil {
		return err
	}
	return local(f.Truncate(e.Size))
}

func (c *copier) verifyLocal(ctx context.Context, from, to string, size int64) (err error) {
	f, err := os.Open(to)
	if err != nil {
		return local(err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return c.verify(ctx, f, from, size)
}
