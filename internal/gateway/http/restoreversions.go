package http

import (
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/atollstore/atoll/internal/medium/fs"
)

// In a bucket with versioning, no rename replaces an object. So a restore goes key by key, and gives each object
// its old contents as a new version. Files of mounts stay files.

// asVersions restores a in such a bucket. A directory is rehearsed first, so that damage changes nothing.
func (r *restorer) asVersions(a *fs.Attr, current place) error {
	if !a.IsDir() {
		return r.withParents(a, r.to.path, current)
	}
	if err := r.rehearseAll(a, current); err != nil {
		return err
	}
	return restoredInPart(r.withParents(a, r.to.path, current))
}

// withParents is key after it has brought back the missing directories above, without their other contents.
func (r *restorer) withParents(a *fs.Attr, key string, p place) (err error) {
	if p.dir == 0 {
		var up string
		up, p.name = parent(key)
		if p.dir, err = r.parentDir(up); err != nil {
			return err
		}
	}
	return r.key(a, key, p)
}

func (r *restorer) parentDir(key string) (uint64, error) {
	p, err := r.to.find(key, true)
	if p.got || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return p.attr.Ino, err
	}
	original, err := r.from.there(key, true)
	if err != nil {
		return 0, err
	}
	shallow := *r
	shallow.shallow = true
	if err := shallow.withParents(&original.attr, key, p); err != nil {
		return 0, err
	}
	p, err = r.to.there(key, true)
	return p.attr.Ino, err
}

// key restores a at p, whose path is key.
func (r *restorer) key(a *fs.Attr, key string, p place) error {
	if p.got && r.unchanged(a, p.attr) {
		return nil
	}
	original, err := r.from.c.Object(a.Ino)
	kept := false
	if err == nil && p.got && !p.attr.IsDir() {
		kept, err = r.to.c.Kept(p.attr.Ino)
	}
	if err != nil {
		return err
	}
	if a.IsRegular() && (kept || original.Label != "" || original.Sequence != 0 || r.to.c.Versioning().Mode != 0) {
		return r.newVersion(a, key, p)
	}
	if kept { // What takes its place is no object.
		if _, err := r.to.c.PutMarker(r.to.ctx, fs.KeyTarget{Key: key}); err != nil {
			return err
		}
		p.got = false
	}
	if a.IsDir() {
		return r.keysBelow(original, key, p)
	}
	return r.one(a, p)
}

func (r *restorer) newVersion(original *fs.Attr, key string, p place) error {
	if p.got && p.attr.IsDir() {
		return directoryInTheWay(p.name)
	}
	a, err := r.permitted(*original, p)
	if err != nil {
		return err
	}
	defer r.keepPublic(p)()
	_, err = r.fill(&a, p.dir, func(ino uint64) error {
		o, err := r.to.c.Object(ino)
		if err == nil && p.got && !p.attr.IsRegular() {
			err = r.to.c.Unlink(p.dir, p.name)
		}
		if err != nil {
			return err
		}
		return r.to.alone(func() error { return r.putVersion(ino, o.Label, key) }, p)
	})
	return err
}

// putVersion stores a version as an upload does, with the bucket's default retention.
func (r *restorer) putVersion(ino uint64, label, key string) error {
	var lock fs.ObjectLock
	if r.to.DefaultLock != nil {
		lock = r.to.DefaultLock(r.to.c.Versioning())
	}
	if _, err := r.to.c.PutVersion(r.to.ctx, ino, label, lock, fs.KeyTarget{Key: key, OwnPermissions: true}); err != nil {
		return fmt.Errorf("store a new version of %q: %w", key, err)
	}
	return nil
}

// keysBelow restores a directory's contents, its attributes, and its own key if it has one.
func (r *restorer) keysBelow(original fs.Object, key string, p place) error {
	dir, err := r.makeDir(p, fs.Make{Mode: original.Mode, UID: original.UID, GID: original.GID})
	if err == nil && !r.shallow {
		err = r.source.children(original.Ino, func(ch child) error {
			below := place{dir: dir, name: ch.name}
			if err := r.to.refresh(&below); err != nil || strings.HasPrefix(ch.name, scratchPrefix) {
				return err
			}
			if below.got {
				defer r.to.c.Forget(below.attr.Ino, 1)
			}
			return r.key(&ch.attr, path.Join(key, ch.name), below)
		})
	}
	if err != nil {
		return err
	}
	now, err := r.to.c.Object(dir)
	if err == nil {
		err = r.attributes(original.Ino, dir, settable(&original.Attr))
	}
	if err == nil && original.Label != "" && (dir != p.attr.Ino || now.Implicit) { // Or it would pass for an earlier version of its key.
		err = r.to.c.RestoreObject(dir, fs.Object{Implicit: true})
	}
	switch {
	case err != nil || dir == fs.Root:
		return err
	case original.Label == "" && now.Label == "":
		return r.to.c.RestoreObject(dir, original)
	case original.Label == "" || original.Label == now.Label:
		return nil
	case r.to.RenewDirLabel != nil:
		original.Label = r.to.RenewDirLabel(original.Label)
	}
	return r.putVersion(0, original.Label, key+"/")
}
