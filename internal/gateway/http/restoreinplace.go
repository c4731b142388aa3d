package http

import (
	"cmp"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// inPlace restores a directory file by file, for a quota that cannot hold all drafts beside the files that they
// replace. It changes nothing unless a rehearsal succeeds.
func (r *restorer) inPlace(a *fs.Attr, current place) error {
	if err := r.rehearseAll(a, current); err != nil {
		return err
	}
	clear(r.made)
	return restoredInPart(r.one(a, current))
}

// rehearseAll is rehearse within the quotas of the directory at current, or of the nearest that it knows.
func (r *restorer) rehearseAll(a *fs.Attr, current place) error {
	dir := cmp.Or(current.dir, fs.Root)
	if current.got && current.attr.IsDir() {
		dir = current.attr.Ino
	}
	var free fs.Space
	_, err := r.to.c.Usage(r.to.ctx, dir) // This brings the totals of StatFS up to date.
	if err == nil {
		free, err = r.to.c.StatFS(dir)
	}
	if err == nil {
		err = r.rehearse(a, current, &free)
	}
	if err != nil {
		return fmt.Errorf("nothing was restored: %w", err)
	}
	return nil
}

// rehearse reads what a copy of a over current would read, and counts its effect on the free space.
func (r *restorer) rehearse(a *fs.Attr, current place, free *fs.Space) error {
	const sector = 512
	free.Free, free.FreeNo = free.Free-a.Blocks*sector, free.FreeNo-1
	if free.Free < 0 || free.FreeNo < 0 {
		return fs.ErrQuota
	}
	if current.got {
		free.Free, free.FreeNo = free.Free+current.attr.Blocks*sector, free.FreeNo+1
		if err := r.requireUnflagged(current); err != nil {
			return err
		}
	}
	merges := current.got && current.attr.IsDir()
	switch {
	case merges && !a.IsDir():
		return directoryInTheWay(current.name)
	case a.IsRegular():
		return r.source.data(a, func(int64, []byte) error { return nil })
	case !a.IsDir():
		return nil
	}
	return r.source.children(a.Ino, func(ch child) error {
		below := place{dir: current.attr.Ino, name: ch.name}
		if merges {
			if err := r.to.refresh(&below); err != nil {
				return err
			}
		}
		if below.got {
			defer r.to.c.Forget(below.attr.Ino, 1)
		}
		return r.rehearse(&ch.attr, below, free)
	})
}

// restoredInPart describes an error that comes after the first file may have been replaced.
func restoredInPart(err error) error {
	if err == nil {
		return nil
	}
	return api.WithHint(fmt.Errorf("was restored only in part: %w", err), "repeat the restore")
}
