package http

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"syscall"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A restore is a copy from a version to the same path of the working state. It first copies what differs into a
// scratch directory, which is where damage, quotas and full disks stop it. Then it renames these drafts into place.

// scratchPrefix begins the name of a scratch directory. The rest follows from the restored path, so that a
// retry removes what a crash has left.
const scratchPrefix = ".atoll-restore-"

// restorer holds one restore.
type restorer struct {
	transfer
	compared []byte // This buffer takes the current data of a file.
}

// restores reports whether a copy from q to another request's path is a restore.
func (q *request) restores(to *request) bool {
	return q.f != to.f && q.name != to.name && q.medium() == to.name && q.path == to.path
}

// restore durably brings back the inode a of the request's version.
func (q *request) restore(a *fs.Attr, to *request) error {
	buf := q.streamBuffer(readAhead)
	half := len(buf) / 2
	r := restorer{transfer{from: q, to: to, labels: true, exact: true, restoring: true, source: localSource{q, buf[:half]}, made: map[uint64]uint64{}}, buf[half:]}
	current, err := to.find(to.path, false)
	if to.path == "" { // It is recorded first, because an interrupted restore may have replaced some files.
		q.note("restore all files of file system from version %s", strings.TrimPrefix(q.name, q.medium()+"@"))
	}
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
	case to.c.Versioning().State != fs.Unversioned:
		err = r.asVersions(a, current)
	case err == nil && !a.IsDir():
		err = r.one(a, current) // A file is replaced in one step anyway.
	default:
		err = r.tree(a, current)
	}
	if err != nil {
		return err
	}
	return to.c.Fsync(q.ctx, fs.Root)
}

// tree restores a directory, or anything whose parents are missing. The scratch directory lies in the deepest
// directory of the path that exists, so that its quotas apply.
func (r *restorer) tree(a *fs.Attr, current place) (err error) {
	base, basePath := current, r.to.path
	var missing []string
	for found := base.got && base.attr.IsDir(); !found; found = base.got {
		missing = append([]string{path.Base(basePath)}, missing...)
		basePath, _ = parent(basePath)
		base, err = r.to.find(basePath, true)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := r.requireUnflagged(base); err != nil {
		return err
	}
	scratch := place{dir: base.attr.Ino, name: fmt.Sprintf("%s%08x", scratchPrefix, files.Extend(0, []byte(r.to.path)))}
	target, names := base, []string{"draft"}
	if len(missing) > 0 {
		target, names = place{dir: base.attr.Ino, name: missing[0]}, missing
	}
	if len(missing) > 1 {
		if _, err := r.to.c.Lookup(target.dir, target.name); err == nil {
			return fmt.Errorf("%s is no longer a directory; remove it first: %w", target.name, atoll.ErrExist)
		}
	}
	finishing := *r.to // The renames and the cleanup go on without the client.
	finishing.ctx = context.WithoutCancel(r.to.ctx)
	overQuota := false
	err = r.to.alone(func() error {
		top, err := r.prepare(a, current, scratch, names)
		if err != nil {
			overQuota = errors.Is(err, fs.ErrQuota)
			return errors.Join(fmt.Errorf("nothing was restored: %w", err), finishing.removeScratch(scratch))
		}
		err = errors.Join(finishing.merge(top, target), finishing.removeScratch(scratch))
		if err == nil && len(missing) == 0 { // The removal has changed the directory's time.
			_, err = r.to.c.SetAttr(finishing.ctx, base.attr.Ino, fs.Set{Fields: fs.SetMtime, Mtime: a.Mtime})
		}
		return restoredInPart(err)
	}, scratch)
	if overQuota && len(missing) == 0 {
		return r.inPlace(a, current)
	}
	return err
}

// prepare makes the scratch directory, and in it a durable draft of a at the path names. It returns the first of them.
func (r *restorer) prepare(a *fs.Attr, current, scratch place, names []string) (top place, err error) {
	if err := r.to.removeScratch(scratch); err != nil {
		return top, err
	}
	m, err := r.to.make(scratch.dir, syscall.S_IFDIR|0o700, attrs{})
	if err != nil {
		return top, err
	}
	dir, err := r.to.c.MakeScratch(scratch.dir, scratch.name, m)
	if err != nil {
		return top, err
	}
	top = place{dir: dir.Ino, name: names[0]}
	err = r.draftBelow(a, current, dir.Ino, names)
	if err == nil {
		err = r.to.c.Fsync(r.to.ctx, fs.Root)
	}
	if err == nil {
		top.attr, err = r.to.c.Lookup(top.dir, top.name)
	}
	return top, err
}

// draftBelow makes the draft at the path names in dir. The directories on the way get their attributes from the version.
func (r *restorer) draftBelow(a *fs.Attr, current place, dir uint64, names []string) error {
	if len(names) == 1 {
		return r.draft(a, current, place{dir: dir, name: names[0]})
	}
	original, err := r.from.there(strings.TrimSuffix(r.from.path, path.Join(names[1:]...)), true)
	if err != nil {
		return err
	}
	return r.draftDir(&original.attr, place{dir: dir, name: names[0]}, func(dir uint64) error { return r.draftBelow(a, current, dir, names[1:]) })
}

// draftDir makes a directory like a. It gets its attributes after its contents, which must not inherit its default ACL.
func (r *restorer) draftDir(a *fs.Attr, p place, fill func(dir uint64) error) error {
	dir, err := r.to.c.Make(p.dir, p.name, fs.Make{Mode: syscall.S_IFDIR | 0o700, UID: a.UID, GID: a.GID})
	if err == nil {
		err = fill(dir.Ino)
	}
	if err != nil {
		return err
	}
	return r.dirAttributes(a, dir.Ino, true)
}

// draft copies a to p, except for the files that current has unchanged. It refuses what merge could not replace.
func (r *restorer) draft(a *fs.Attr, current, p place) error {
	if !current.got {
		return r.one(a, p)
	}
	if r.unchanged(a, current.attr) {
		return nil
	}
	if err := r.requireUnflagged(current); err != nil {
		return err
	}
	if !current.attr.IsDir() {
		defer r.keepPublic(current)()
		return r.one(a, p)
	}
	if !a.IsDir() {
		return directoryInTheWay(current.name)
	}
	return r.draftDir(a, p, func(dir uint64) error { return r.draftChildren(a.Ino, current.attr.Ino, dir) })
}

func (r *restorer) draftChildren(original, current, dir uint64) error {
	return r.source.children(original, func(ch child) error {
		if strings.HasPrefix(ch.name, scratchPrefix) { // The version was taken during a restore.
			return nil
		}
		below := place{dir: current, name: ch.name}
		if err := r.to.refresh(&below); err != nil {
			return err
		}
		if below.got {
			defer r.to.c.Forget(below.attr.Ino, 1)
		}
		return r.draft(&ch.attr, below, place{dir: dir, name: ch.name})
	})
}

// unchanged reports whether a file with one name is still as in the version. It compares the data too, because
// neither damage nor a salvage changes a file's times.
func (r *restorer) unchanged(a *fs.Attr, current fs.Attr) bool {
	current.Atime = a.Atime
	if current != *a || !a.IsRegular() || a.Nlink != 1 || !r.sameLabel(a.Ino) {
		return false
	}
	err := r.source.data(a, func(off int64, p []byte) error {
		n, err := r.to.c.Read(r.to.ctx, a.Ino, r.compared[:len(p)], off)
		if err == nil && !bytes.Equal(p, r.compared[:n]) {
			return atoll.ErrConflict
		}
		return err
	})
	return err == nil
}

func (r *restorer) requireUnflagged(p place) error {
	flags, err := r.to.c.StoredFlags(p.attr.Ino)
	if err == nil && flags != 0 {
		return fmt.Errorf("%s is immutable or append-only: %w", cmp.Or(p.name, "/"), fs.ErrPerm)
	}
	return err
}

// merge renames a draft to its place, or its contents into the directory that is there. It goes on after an error.
func (q *request) merge(draft, to place) error {
	if to.name != "" {
		if err := q.refresh(&to); err != nil {
			return err
		}
	}
	if to.got && to.attr.IsDir() && draft.attr.IsDir() {
		var first error
		err := q.children(draft.attr.Ino, func(ch child) error {
			first = cmp.Or(first, q.merge(place{dir: draft.attr.Ino, name: ch.name, attr: ch.attr}, place{dir: to.attr.Ino, name: ch.name}))
			return nil
		})
		t := transfer{from: q, to: q, labels: true, exact: true, source: localSource{request: q}}
		return cmp.Or(first, err, t.dirAttributes(&draft.attr, to.attr.Ino, true))
	}
	if to.got {
		q.c.Forget(to.attr.Ino, 1)
	}
	return q.alone(func() error {
		if to.got && draft.attr.IsDir() {
			if err := q.c.Unlink(to.dir, to.name); err != nil {
				return err
			}
		}
		return q.c.Rename(draft.dir, draft.name, to.dir, to.name, 0)
	}, to)
}

// removeScratch removes the tree at p, if there is one.
func (q *request) removeScratch(p place) error {
	if err := q.refresh(&p); err != nil || !p.got {
		return err
	}
	defer q.c.Forget(p.attr.Ino, 1)
	if p.attr.IsDir() {
		err := q.children(p.attr.Ino, func(ch child) error { return q.removeScratch(place{dir: p.attr.Ino, name: ch.name}) })
		if err != nil {
			return err
		}
	}
	return q.c.RemoveScratch(p.dir, p.name, p.attr.IsDir())
}
