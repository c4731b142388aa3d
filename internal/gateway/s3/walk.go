package s3

import (
	"context"
	"errors"
	"strings"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// A walk reads a directory in batches that grow, since it often needs only the first name.
const (
	firstBatch = 8
	lastBatch  = 512
)

// errStop ends a walk.
var errStop = errors.New("the walk has ended")

// walker visits the inodes of a tree in the byte order of their keys (OB4). A trash with files, and what lies deeper than
// the longest key, are each visited as one inode without a type: like a special file, that is content but no object.
type walker struct {
	store
	ctx    context.Context
	prefix string
	// from is the least key that is still wanted. visit may raise it.
	from  string
	visit func(key string, o *fs.Object) error
	// skipTrash saves the look into the trash.
	skipTrash bool

	renamed int64 // A directory above the present one, or that itself, was last renamed then.
}

// run visits the keys that have the prefix, until visit returns an error.
func (w *walker) run() error {
	w.from = max(w.from, w.prefix)
	if err := w.directory(fs.Root, ""); err != errStop {
		return err
	}
	return nil
}

// skip leaves out all further keys with a prefix.
func (w *walker) skip(prefix string) error {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			w.from = prefix[:i] + string([]byte{prefix[i] + 1})
			return nil
		}
	}
	return errStop
}

// position returns the least name in a directory that can lead to a wanted key, and false if none can.
func (w *walker) position(dirKey string) (string, bool) {
	rest, inside := strings.CutPrefix(w.from, dirKey)
	if !inside {
		return "", w.from < dirKey
	}
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		return rest[:i+1], true
	}
	return rest, true
}

func (w *walker) directory(ino uint64, dirKey string) error {
	for next, size := "", firstBatch; ; size = min(4*size, lastBatch) {
		position, wanted := w.position(dirKey)
		if !wanted {
			return nil
		}
		batch, err := w.Sorted(ino, max(next, position), size)
		if err != nil {
			return err
		}
		for _, e := range batch {
			position, wanted = w.position(dirKey)
			if !wanted {
				return nil
			}
			switch name := strings.TrimSuffix(e.Name, "/"); {
			case e.Name < position:
			case dirKey != "" || !isReserved(name):
				err = w.entry(ino, dirKey+e.Name, e)
			case name == fs.TrashDir && !w.skipTrash:
				err = w.trash(e)
			}
			if err != nil {
				return err
			}
		}
		if err := w.ctx.Err(); err != nil || len(batch) < size {
			return err
		}
		next = batch[size-1].Name + "\x00"
	}
}

func (w *walker) entry(dir uint64, key string, e fs.SortedEntry) error {
	if key > w.prefix && !strings.HasPrefix(key, w.prefix) {
		return errStop
	}
	o, err := w.current(dir, e)
	if missing(err) {
		return nil
	}
	if w.versioned() {
		o.DateAsVersion(w.renamed)
	}
	if err == nil && key >= w.from {
		err = w.visit(key, &o)
	}
	if err != nil || !o.IsDir() {
		return err
	}
	if len(key) < maxKeyLength { // Each level holds its key, and a mount can nest directories without end.
		above := w.renamed
		defer func() { w.renamed = above }()
		w.renamed = max(above, int64(o.Stamp))
		return w.directory(o.Ino, key)
	}
	if o.Entries > 0 && key >= w.from {
		return w.visit(key, &fs.Object{})
	}
	return nil
}

// trash visits the trash if it has anything but directories.
func (w *walker) trash(e fs.SortedEntry) error {
	inside := &walker{store: w.store, ctx: w.ctx, visit: func(_ string, o *fs.Object) error {
		if o.IsDir() {
			return nil
		}
		return errStop
	}}
	if err := inside.entry(fs.Root, e.Name, e); err != errStop {
		return err
	}
	return w.visit(e.Name, &fs.Object{})
}

// current returns what an entry stands for now. An object that was replaced since its name was read must not go missing.
func (s store) current(dir uint64, e fs.SortedEntry) (fs.Object, error) {
	o, err := s.Object(e.Ino)
	linked, failed := err == nil && o.Nlink > 0, err != nil && !missing(err)
	if linked || failed {
		return o, err
	}
	name, isDir := strings.CutSuffix(e.Name, "/")
	if o, err = s.FindObject(dir, name); err != nil {
		return o, err
	}
	s.release(o.Ino)
	if o.IsDir() != isDir {
		return o, fs.ErrNotExist
	}
	return o, nil
}
