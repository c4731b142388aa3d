package fs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/base/retry"
)

// What is removed may be kept for a while in the directory .trash of the root, as JuiceFS
// does it: in one directory for each hour, under the names of its old directory's inode, of
// its own and of what it was called. There it is removed for good, by hand or by time.

// TrashDir is the directory in the root that has what was removed.
const TrashDir = ".trash"

// trashHour is how its directories are called (UTC).
const trashHour = "2006-01-02-15"

// trash is what is known of it.
type trash struct {
	keep atomic.Int64         // how long, in nanoseconds; 0: nothing is kept
	late host.Overdue[string] // directories past their time; the janitor's
	dir  atomic.Uint64        // its inode
	c    *Client
	mu   sync.Mutex // held while directories are made
	hour string     // the last that was
	at   uint64

	sweeper sweeper
}

// loadTrash reads how long what is removed is kept.
func (f *FS) loadTrash() error {
	f.trash.c = &Client{f: f, holds: new([64]holdShard), changing: new(atomic.Int32)} // holds nothing, and need not hear of anything
	err := f.index.view([]byte{keyTrash}, func(v []byte) error {
		n, err := decodeCount(v)
		f.trash.keep.Store(n)
		return err
	})
	if err == ErrNotExist {
		return nil
	}
	if err != nil {
		return err
	}
	f.trash.sweeper.due.Store(true)
	a, err := f.trash.c.Lookup(Root, TrashDir)
	if err == ErrNotExist {
		return nil
	}
	f.trash.dir.Store(a.Ino)
	return err
}

// Trash tells how long what is removed is kept; 0: not at all.
func (c *Client) Trash() time.Duration { return time.Duration(c.f.trash.keep.Load()) }

// SetTrash has what is removed from now on kept for a time in TrashDir; 0: not at all. What
// is there stays for as long as this says.
func (c *Client) SetTrash(keep time.Duration) error {
	f := c.f
	if keep < 0 || keep > 0 && keep < time.Hour {
		return fmt.Errorf("keep what is removed for %v: want 0, or an hour and more: %w", keep, ErrInvalid)
	}
	if err := f.begin(); err != nil {
		return err
	}
	defer f.end()
	b := f.index.batch()
	b.set([]byte{keyTrash}, count(int64(keep)))
	if err := b.commit(); err != nil {
		return err
	}
	f.trash.keep.Store(int64(keep))
	return f.index.sync()
}

// TrashHours returns the names of the directories in TrashDir that have something and will expire, oldest first.
func (c *Client) TrashHours() (hours []string, err error) {
	t := &c.f.trash
	if t.dir.Load() == 0 {
		return nil, nil
	}
	dirs := map[string]uint64{}
	err = t.c.ReadDir(t.dir.Load(), 2, func(e *Entry) bool {
		if _, err := time.Parse(trashHour, e.Name); err == nil {
			dirs[e.Name] = e.Ino
		}
		return true
	})
	for _, name := range slices.Sorted(maps.Keys(dirs)) {
		err = cmp.Or(failure(err), t.c.ReadDir(dirs[name], 2, func(*Entry) bool {
			hours = append(hours, name)
			return false
		}))
	}
	return hours, failure(err)
}

// keeps tells whether what is removed from a directory is kept.
func (f *FS) keeps(dir uint64) (bool, error) {
	if f.trash.keep.Load() == 0 {
		return false, nil
	}
	if err := f.enter(); err != nil {
		return false, err
	}
	defer f.exit()
	for trash := f.trash.dir.Load(); dir != Root; {
		if dir == trash {
			return false, nil
		}
		in, err := f.get(dir)
		if err != nil {
			return false, failure(err)
		}
		in.mu.Lock()
		up := in.rec.parent
		f.release(in)
		if up == dir {
			return false, nil
		}
		dir = up
	}
	return true, nil
}

// failure returns nil for an answer about a file, such as ErrNotExist, which the removal that
// follows gives too. Any other error must stop that, or it would bypass the trash.
func failure(err error) error {
	if answer := (*Error)(nil); errors.As(err, &answer) {
		return nil
	}
	return err
}

// today returns the directory for what is removed now.
func (t *trash) today() (uint64, error) {
	hour := t.c.f.opts.Clock.Now().UTC().Format(trashHour)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.hour == hour {
		if a, err := t.c.Attr(t.at); err == nil && a.Nlink > 0 {
			return t.at, nil
		}
	}
	at := uint64(Root)
	for _, name := range []string{TrashDir, hour} {
		a, err := t.c.Make(at, name, Make{Mode: modeDir | 0o700})
		if err == ErrExist {
			a, err = t.c.Lookup(at, name)
		}
		if err != nil {
			return 0, err
		}
		if at == Root {
			t.dir.Store(a.Ino)
		}
		at = a.Ino
	}
	t.hour, t.at = hour, at
	return at, nil
}

// buried is how something is called in the trash.
func buried(parent, ino uint64, name string) string {
	s := fmt.Sprintf("%d-%d-%s", parent, ino, name)
	if len(s) > MaxName {
		s = s[:MaxName]
		for i := 0; i < utf8.UTFMax && !utf8.ValidString(s); i++ {
			s = s[:len(s)-1]
		}
	}
	return s
}

// bury gives a file that is about to lose its last name one in the trash.
func (c *Client) bury(parent uint64, name string) error {
	f := c.f
	if c.excluded() {
		return ErrExclusive
	}
	if keep, err := f.keeps(parent); !keep {
		return err
	}
	t := &f.trash
	a, err := t.c.Lookup(parent, name)
	if err != nil || a.Nlink != 1 || a.Mode&typeMask != modeReg && a.Mode&typeMask != modeLink {
		return failure(err)
	}
	if err := f.unprotected(parent); err != nil {
		return err
	}
	at, err := t.today()
	if err == nil {
		_, err = t.c.Link(a.Ino, at, buried(parent, a.Ino, name))
		t.sweeper.keep(parent)
	}
	if err == ErrExist || err == ErrNotExist || err == ErrStale {
		return nil
	}
	return err
}

// buryDir moves an empty directory to the trash, for the files that were in it to find it
// again; false: it is to be removed.
func (c *Client) buryDir(parent uint64, name string) (bool, error) {
	f := c.f
	if keep, err := f.keeps(parent); !keep {
		return false, err
	}
	a, err := f.trash.c.Lookup(parent, name)
	if err != nil || !a.IsDir() || a.Ino == f.trash.dir.Load() {
		return false, failure(err)
	}
	at, err := f.trash.today()
	if err != nil {
		return false, err
	}
	c.RevokeAllLeases(at)
	f.trash.sweeper.keep(parent)
	defer f.trash.sweeper.keep(parent) // A sweep may begin while the rename waits.
	return true, c.rename(parent, name, at, buried(parent, a.Ino, name), move{f: f, empty: true})
}

// PutBack moves what was removed in an hour, named as its directory in TrashDir is, to where
// it was; of several in one place the last. It returns how much that is, and how much stays
// since its place is taken or gone. restrict, unless nil, edits each label first, as in RestrictLabel.
func (c *Client) PutBack(ctx context.Context, hour string, restrict func(string) string) (back, left int, err error) {
	if _, err := time.Parse(trashHour, hour); err != nil {
		return 0, 0, fmt.Errorf("hour %q: want one as %s, a directory in %s: %w", hour, trashHour, TrashDir, ErrInvalid)
	}
	dir, err := c.f.trash.c.Walk(Root, TrashDir+"/"+hour)
	if err != nil {
		return 0, 0, fmt.Errorf("trash of %s: %w", hour, err)
	}
	removed := map[string]int64{} // when
	err = c.f.trash.c.ReadDirAttr(dir.Ino, 2, func(e *Entry, a *Attr) bool { removed[e.Name] = a.Ctime; return true })
	if err != nil {
		return 0, 0, err
	}
	for _, name := range slices.SortedFunc(maps.Keys(removed), func(a, b string) int { return cmp.Compare(removed[b], removed[a]) }) {
		if err := ctx.Err(); err != nil {
			return back, left, err
		}
		up, rest, _ := strings.Cut(name, "-")
		_, old, _ := strings.Cut(rest, "-")
		parent, err := strconv.ParseUint(up, 10, 64)
		if err == nil && restrict != nil {
			err = c.restrictEntry(dir.Ino, name, restrict)
		}
		if err == nil {
			err = c.Rename(dir.Ino, name, parent, old, RenameNoReplace)
		}
		if err == nil {
			back++
			continue
		}
		left++
		var e *Error
		if !errors.As(err, &e) && !errors.Is(err, strconv.ErrSyntax) {
			return back, left, err
		}
	}
	return back, left, nil
}

// restrictEntry is RestrictLabel for a name. It skips what has no label, so it makes no file system a bucket.
func (c *Client) restrictEntry(dir uint64, name string, restrict func(string) string) error {
	a, err := c.f.trash.c.Lookup(dir, name)
	if err != nil {
		return err
	}
	o, err := c.Object(a.Ino)
	if err != nil || o.Label == "" || restrict(o.Label) == o.Label {
		return err
	}
	return c.RestrictLabel(a.Ino, restrict)
}

// janitor removes for good what was kept for long enough.
func (f *FS) janitor() {
	for range retry.Every(f.ctx, time.Minute) {
		if err := errors.Join(f.expire(f.opts.Clock.Now()), f.sweep()); err != nil && f.ctx.Err() == nil {
			f.log.Warn("trash of a file system not emptied; retrying", "err", err)
		}
	}
}

// expire removes what was removed before its time.
func (f *FS) expire(now time.Time) error {
	t := &f.trash
	if t.dir.Load() == 0 {
		return nil
	}
	kept, reading := map[string]host.Span{}, f.opts.Clock.Read()
	err := t.c.ReadDir(t.dir.Load(), 2, func(e *Entry) bool {
		if hour, err := time.Parse(trashHour, e.Name); err == nil {
			kept[e.Name] = host.Span{From: hour, Until: reading.Deadline(hour, hour.Add(time.Duration(t.keep.Load())+time.Hour))}
		}
		return true
	})
	for _, name := range t.late.Pick(kept, now) {
		if err == nil {
			err = f.removeAll(t.dir.Load(), name)
		}
	}
	if errors.Is(err, ErrNotExist) || errors.Is(err, ErrStale) || errors.Is(err, ErrNotEmpty) { // others remove there, too
		return nil
	}
	return err
}

// removeAll removes a directory of the trash with all that is in it.
func (f *FS) removeAll(parent uint64, name string) error {
	dir, err := f.trash.c.Lookup(parent, name)
	if err != nil {
		return err
	}
	for cookie, more := uint64(2), true; more; {
		var list []Entry
		err := f.trash.c.ReadDir(dir.Ino, cookie, func(e *Entry) bool {
			list = append(list, *e)
			return len(list) < 1000
		})
		if err != nil {
			return err
		}
		for _, e := range list {
			if err := f.ctx.Err(); err != nil {
				return err
			}
			if e.Mode == modeDir {
				err = f.removeAll(dir.Ino, e.Name)
			} else {
				err = f.trash.c.Unlink(dir.Ino, e.Name)
			}
			if err != nil {
				return err
			}
			cookie = e.Cookie
		}
		more = len(list) == 1000
	}
	return f.trash.c.Rmdir(parent, name)
}
