package catalog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Directory is a directory of the tree of names. The names of media may imply
// directories that have no record, from before there were any: these belong to
// root and have a number that follows from their path.
type Directory struct {
	Number  uint64    `json:"number"` // never given out twice; 0 is the root of the tree
	Path    string    `json:"path"`   // "" is the root of the tree
	Owner   string    `json:"owner"`
	Created time.Time `json:"created"`
	// Leaving is set while someone looks whether the directory is empty, to
	// remove it. Whoever puts something into it takes the mark away.
	Leaving bool  `json:"leaving,omitempty"`
	Rev     int64 `json:"-"` // 0: implied
}

// Entry is what a path stands for: a medium or a directory.
type Entry struct {
	Path   string
	Medium *Medium
	Dir    *Directory
}

const rootOwner = "root"

// impliedBit sets the numbers of implied directories apart from those given out.
const impliedBit = 1 << 52

func impliedDir(path string) *Directory {
	if path == "" {
		return &Directory{Owner: rootOwner}
	}
	h := fnv.New64a()
	h.Write([]byte(path))
	return &Directory{Path: path, Owner: rootOwner, Number: impliedBit | h.Sum64()&(impliedBit-1)}
}

// ParentPath returns the path of the directory that a path lies in, "" for the
// root of the tree.
func ParentPath(path string) string {
	if i := strings.LastIndexByte(path, '/'); i >= 0 {
		return path[:i]
	}
	return ""
}

func decodeDir(kv KeyValue) (*Directory, error) {
	d := &Directory{}
	if kv.Mod == 0 {
		return d, atoll.ErrNotExist
	}
	err := decode(kv, d)
	d.Rev = kv.Mod
	return d, err
}

// decodedDir is a directory together with the value that it was decoded from.
type decodedDir struct {
	value []byte
	dir   Directory
}

// directory is decodeDir that remembers its last result: a burst of calls in one
// directory reads the same record again and again.
func (c *Tree) directory(kv KeyValue) (*Directory, error) {
	if last := c.lastDir.Load(); last != nil && last.dir.Rev == kv.Mod && bytes.Equal(last.value, kv.Value) {
		return new(last.dir), nil
	}
	d, err := decodeDir(kv)
	if err == nil {
		c.lastDir.Store(&decodedDir{kv.Value, *d})
	}
	return d, err
}

// ValidateDirectory checks the path of a directory by the rules of names.
func ValidateDirectory(path string) error { return ValidateName(path + "/x") }

// site returns the conditions under which a new thing may get a name: nothing
// has it, and its directory stands. With parents, directories that are missing
// are made first, for owner. ErrExist when the name is taken, ErrNotExist when
// the directory is missing, ErrInvalid when it is none.
func (c *Tree) site(ctx context.Context, name, owner string, parents bool) ([]Cmp, error) {
	free := []Cmp{{Key: nameKey(name)}, {Key: dirKey(name)}}
	parent := ParentPath(name)
	return retryRacesFor(func() ([]Cmp, error) {
		res, err := c.query(ctx, Txn{Read: []string{nameKey(name), dirKey(name), nameKey(parent), dirKey(parent)}, Scan: firstBelow(name)})
		switch got := res.Got; {
		case err != nil:
			return nil, err
		case got[0].Mod != 0 || got[1].Mod != 0:
			return nil, fmt.Errorf("%q: %w", name, atoll.ErrExist)
		case anyFound(res):
			return nil, fmt.Errorf("%q is a directory: %w", name, atoll.ErrExist)
		case parent == "":
			return free, nil
		case got[3].Mod != 0:
			rev, err := c.stay(ctx, got[3])
			return append(free, Cmp{Key: got[3].Key, Rev: rev}), err
		case got[2].Mod != 0:
			return nil, fmt.Errorf("%q is not a directory: %w", parent, atoll.ErrInvalid)
		}
		return nil, cmp.Or(c.makeParent(ctx, parent, owner, parents), errRaced) // The next attempt finds the directory.
	})
}

// makeParent makes a directory that has no record, if it is implied or wanted.
func (c *Tree) makeParent(ctx context.Context, path, owner string, wanted bool) error {
	implied, err := c.occupied(ctx, path)
	if err != nil {
		return err
	}
	switch {
	case implied:
		owner = rootOwner
	case !wanted:
		return fmt.Errorf("directory %q: %w", path, atoll.ErrNotExist)
	}
	_, err = c.makeDirectory(ctx, path, owner, true, implied)
	if errors.Is(err, atoll.ErrExist) {
		return nil // someone else made it, or something else: look again
	}
	return err
}

// stay takes the mark of a removal from a directory. It returns its revision as it is
// then, or errRaced when somebody was faster.
func (c *Tree) stay(ctx context.Context, kv KeyValue) (int64, error) {
	d, err := c.directory(kv)
	if err != nil || !d.Leaving {
		return kv.Mod, err
	}
	d.Leaving = false
	res, err := c.putAt(ctx, kv.Key, kv.Mod, d)
	return res.Rev, err
}

// occupied reports whether anything lies in the directory path.
func (c *Tree) occupied(ctx context.Context, path string) (bool, error) {
	res, err := c.query(ctx, Txn{Scan: firstBelow(path)})
	return anyFound(res), err
}

// firstBelow asks for the first medium and the first directory in path.
func firstBelow(path string) []Scan {
	names, dirs := nameKey(path)+"/", dirKey(path)
	return []Scan{{Prefix: names, After: names, Limit: 1}, {Prefix: dirs, After: dirs, Limit: 1}}
}

func anyFound(res TxnResult) bool {
	return slices.ContainsFunc(res.Scanned, func(kvs []KeyValue) bool { return len(kvs) > 0 })
}

// MakeDirectory makes a directory. With parents it makes what is missing above
// it too, and one that is there is no error. Else ErrExist when something has
// the path, ErrNotExist when the directory above is missing, ErrInvalid for a
// bad path.
func (c *Tree) MakeDirectory(ctx context.Context, path, owner string, parents bool) (Directory, error) {
	if err := ValidateDirectory(path); err != nil {
		return Directory{}, err
	}
	ctx, done, err := c.begin(ctx)
	if err != nil {
		return Directory{}, fmt.Errorf("make directory %q: %w", path, err)
	}
	defer done()
	d, err := c.makeDirectory(ctx, path, owner, parents, false)
	if errors.Is(err, atoll.ErrExist) && parents {
		e, lerr := c.entry(ctx, path)
		if lerr == nil && e.Dir != nil {
			return *e.Dir, nil
		}
	}
	if err != nil {
		return Directory{}, fmt.Errorf("make directory %q: %w", path, err)
	}
	return d, nil
}

// makeDirectory makes a directory of which it is known whether it is implied.
func (c *Tree) makeDirectory(ctx context.Context, path, owner string, parents, implied bool) (Directory, error) {
	number, err := c.number(ctx)
	if err != nil {
		return Directory{}, err
	}
	d := Directory{Number: number, Path: path, Owner: owner, Created: now()}
	if d.Owner == "" {
		d.Owner = rootOwner
	}
	return retryRacesFor(func() (_ Directory, err error) {
		var cmps []Cmp
		if implied {
			d.Number = impliedDir(path).Number
			cmps, err = c.above(ctx, path)
		} else {
			cmps, err = c.site(ctx, path, owner, parents)
			err = cmp.Or(err, c.admitEntry(owner))
		}
		if err != nil {
			return d, err
		}
		w := c.mark()
		res, err := c.apply(ctx, w, Txn{If: cmps, Then: []Op{{Key: dirKey(path), Value: encode(w, d)}}, Read: []string{dirKey(path)}})
		d.Rev = res.Rev
		return d, err
	})
}

// above is site for a directory that is implied: those above it are, too, or
// have a record.
func (c *Tree) above(ctx context.Context, path string) ([]Cmp, error) {
	cmps := []Cmp{{Key: nameKey(path)}, {Key: dirKey(path)}}
	got, err := c.read(ctx, nameKey(path), dirKey(path))
	if err == nil && (got[0].Mod != 0 || got[1].Mod != 0) {
		err = fmt.Errorf("%q: %w", path, atoll.ErrExist)
	}
	return cmps, err
}

// RemoveDirectory removes an empty directory. ErrBusy when something lies in it,
// ErrNotExist, ErrInvalid for what is no directory.
func (c *Tree) RemoveDirectory(ctx context.Context, path string) error {
	if err := ValidateDirectory(path); err != nil {
		return err
	}
	ctx, done, err := c.begin(ctx)
	if err != nil {
		return fmt.Errorf("remove directory %q: %w", path, err)
	}
	defer done()
	return wrapf(retryRaces(func() error { return c.tryRemove(ctx, path) }), "remove directory %q", path)
}

// tryRemove marks the directory, looks whether it is empty, and removes it if
// nobody touched it since the mark: whoever puts something in has the directory's
// revision as a condition.
func (c *Tree) tryRemove(ctx context.Context, path string) error {
	e, err := c.entry(ctx, path)
	if err != nil {
		return err
	}
	if e.Dir == nil {
		return fmt.Errorf("it is a %s: %w", e.Medium.Kind, atoll.ErrInvalid)
	}
	full := fmt.Errorf("it is not empty: %w", atoll.ErrBusy)
	if e.Dir.Rev == 0 {
		return full // something lies in it, or it would not be there
	}
	if busy, err := c.occupied(ctx, path); err != nil || busy {
		return cmp.Or(err, full)
	}
	d := *e.Dir
	d.Leaving = true
	w := c.mark()
	key := dirKey(path)
	res, err := c.apply(ctx, w, Txn{If: []Cmp{{Key: key, Rev: d.Rev}}, Then: []Op{{Key: key, Value: encode(w, d)}}, Read: []string{key}})
	if err != nil {
		return err
	}
	if busy, err := c.occupied(ctx, path); err != nil || busy {
		_, serr := c.stay(ctx, KeyValue{Key: key, Value: encode(w, d), Mod: res.Rev})
		if serr == errRaced {
			serr = nil
		}
		return errors.Join(cmp.Or(err, full), serr)
	}
	return c.deleteExactly(ctx, key, res.Rev)
}

// Entry returns what a path stands for; "" is the root of the tree. ErrNotExist.
func (c *Tree) Entry(ctx context.Context, path string) (Entry, error) {
	if path != "" {
		if err := ValidateDirectory(path); err != nil {
			return Entry{}, err
		}
	}
	ctx, done := bound(ctx)
	defer done()
	e, err := c.entry(ctx, path)
	if err != nil {
		return Entry{}, fmt.Errorf("find %q: %w", path, err)
	}
	return e, nil
}

func (c *Tree) entry(ctx context.Context, path string) (Entry, error) {
	if path == "" {
		return Entry{Dir: impliedDir("")}, nil
	}
	return retryRacesFor(func() (Entry, error) {
		got, err := c.read(ctx, nameKey(path), dirKey(path))
		if err != nil {
			return Entry{}, err
		}
		switch {
		case got[1].Mod != 0:
			d, err := c.directory(got[1])
			return Entry{Path: path, Dir: d}, err
		case got[0].Mod != 0:
			media, err := c.media.records(ctx, got[:1])
			if err != nil {
				return Entry{}, err
			}
			if len(media) == 1 {
				return Entry{Path: path, Medium: &media[0]}, nil
			}
			return Entry{}, errRaced // renamed or removed between the two reads
		}
		implied, err := c.occupied(ctx, path)
		switch {
		case err != nil:
			return Entry{}, err
		case implied:
			return Entry{Path: path, Dir: impliedDir(path)}, nil
		}
		return Entry{}, atoll.ErrNotExist
	})
}

// SetDirectoryOwner gives a directory to another user. ErrNotExist.
func (c *Tree) SetDirectoryOwner(ctx context.Context, path, owner string) (Directory, error) {
	ctx, done := bound(ctx)
	defer done()
	d, err := retryRacesFor(func() (Directory, error) {
		e, err := c.entry(ctx, path)
		switch {
		case err != nil:
			return Directory{}, err
		case path == "" || e.Dir == nil:
			return Directory{}, fmt.Errorf("it is not a directory whose owner can be changed: %w", atoll.ErrInvalid)
		case e.Dir.Rev == 0: // The next attempt finds its record.
			return Directory{}, cmp.Or(c.makeParent(ctx, path, rootOwner, false), errRaced)
		}
		d := *e.Dir
		d.Owner = owner
		res, err := c.putAt(ctx, dirKey(path), d.Rev, d)
		d.Rev = res.Rev
		return d, err
	})
	return d, wrapf(err, "change owner of %q", path)
}

// RenameOptions say how RenameMedium moves a medium.
type RenameOptions struct {
	NoParents bool   // the new directory must be there
	Replace   *Trash // a medium of the new name goes to the trash; nil: ErrExist
}

// RenameMedium gives a live medium, as it was read at m.Rev, another name, and
// returns its record and that of the medium which was replaced, if any. ErrBusy
// when that one is in use, ErrConflict when m was changed since, else as
// CreateMedium and MakeDirectory.
func (c *Tree) RenameMedium(ctx context.Context, m Medium, to string, o RenameOptions) (Medium, *Medium, error) {
	if err := ValidateName(to); err != nil {
		return Medium{}, nil, err
	}
	ctx, done, err := c.begin(ctx)
	if err != nil {
		return Medium{}, nil, fmt.Errorf("rename %q to %q: %w", m.Name, to, err)
	}
	defer done()
	var old *Medium
	out, err := retryRacesFor(func() (out Medium, err error) {
		out, old, err = c.tryRename(ctx, m, to, o)
		return out, err
	})
	if err != nil {
		return Medium{}, nil, fmt.Errorf("rename %q to %q: %w", m.Name, to, err)
	}
	return out, old, nil
}

func (c *Tree) tryRename(ctx context.Context, m Medium, to string, o RenameOptions) (Medium, *Medium, error) {
	have, kv, err := c.media.medium(ctx, m.ID)
	switch {
	case err != nil:
		return m, nil, err
	case have.Rev != m.Rev || have.State != MediumLive:
		return m, nil, atoll.ErrConflict
	case have.Name == to:
		return m, nil, fmt.Errorf("it has that name: %w", atoll.ErrExist)
	}
	w := c.mark()
	from, refs := m.Name, &references{c: c}
	m.Name = to
	t := Txn{
		If:   []Cmp{{Key: kv.Key, Rev: kv.Mod}},
		Then: []Op{{Key: kv.Key, Value: encode(w, m)}, {Key: nameKey(to), Value: encode(w, m.ID)}, {Key: nameKey(from), Delete: true}},
		Read: []string{kv.Key},
	}
	var old *Medium
	cmps, err := c.site(ctx, to, m.Owner, !o.NoParents)
	if errors.Is(err, atoll.ErrExist) && o.Replace != nil {
		cmps, old, err = c.replaced(ctx, w, refs, to, m.ID, *o.Replace, &t)
		if errors.Is(err, atoll.ErrNotExist) {
			return m, nil, errRaced // it was removed since: the name is free
		}
	}
	if err == nil {
		err = refs.follow(ctx, have, &m)
	}
	if err != nil {
		return m, nil, err
	}
	t.If = append(t.If, cmps...)
	res, err := refs.apply(ctx, w, t)
	m.Rev = res.Rev
	return m, old, err
}

// replaced adds to a transaction what puts the medium of a name into the trash, to make
// room for another one.
func (c *Tree) replaced(ctx context.Context, w string, refs *references, name string, by atoll.MediumID, note Trash, t *Txn) ([]Cmp, *Medium, error) {
	e, err := c.entry(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	if e.Medium == nil {
		return nil, nil, fmt.Errorf("%q is a directory: %w", name, atoll.ErrExist)
	}
	if e.Medium.ID == by {
		return nil, nil, fmt.Errorf("the name was taken concurrently: %w", atoll.ErrConflict)
	}
	cmps, ops, old, err := c.discard(ctx, w, refs, *e.Medium, note)
	t.Then = append(t.Then, ops...)
	return cmps, &old, err
}
